//! Removal of the entries that another node's expiry of a key has not observed.
//!
//! A node that is cut off can add to a key until its deadline. The other side's removal erases the
//! deadline but not those entries, which would then never expire. So their author removes them when it
//! applies that removal. It leaves the entries of other running nodes, because they may belong to a new
//! key of the same name.
//!
//! The alternative, a deadline in each write, would arrive at the heal and delete such a new key.

use std::collections::BTreeMap;

use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::format::dot::OriginIx;
use crate::format::encoding;
use crate::format::op::Op;
use crate::replica::Replica;
use crate::replica::store::authors::OriginStatus;
use crate::replica::store::key_state::KeyState;
use crate::replica::writes::observe::Observed;

/// How far this node's timestamps can be ahead of its clock, as after a write of a peer. An
/// entry that is later than a deadline by more was written without knowing of it, to a new key.
const MAX_STAMP_LEAD_MS: u64 = 2_000;

impl Replica {
    /// A key's deadline, even if it has passed.
    pub(crate) fn stored_deadline(&self, key: &[u8]) -> Option<WallMs> {
        Some(self.keyspace.keys.get(key)?.deadline(&self.origins)?.at)
    }

    /// Removes what this node, and nodes that have ended, have written to a key before its deadline, if
    /// that deadline is gone and no other has replaced it.
    pub(crate) fn remove_expired_remains(
        &mut self,
        key: &[u8],
        deadline: WallMs,
        has_crashed: impl Fn(Origin) -> bool,
        now: WallMs,
    ) {
        let has_no_expiry =
            |it: &&KeyState| it.expiry().is_empty() && it.deadline(&self.origins).is_none();
        let Some(key_state) = self.keyspace.keys.get(key).filter(has_no_expiry) else {
            return;
        };
        let mut last_writes = BTreeMap::<OriginIx, WallMs>::new();
        for tag in key_state.tags() {
            let last = last_writes.entry(tag.origin).or_default();
            *last = tag.stamp.wall().max(*last);
        }
        // A removal takes all entries of its author.
        let own = last_writes.remove(&self.me);
        if own.is_some_and(|at| at >= deadline.plus_ms(MAX_STAMP_LEAD_MS)) {
            return;
        }
        let has_ended = |ix| {
            self.origins.status(ix) == OriginStatus::Gone || has_crashed(self.origins.name(ix))
        };
        last_writes.retain(|ix, at| *at < deadline && has_ended(*ix));
        if own.is_some() || !last_writes.is_empty() {
            self.remove_entries_of(key, |ix| last_writes.contains_key(&ix), now);
        }
    }

    /// Removes this node's entries and those of the selected origins, as an expiry, so that a node with
    /// an unseen renewal restores them.
    fn remove_entries_of(
        &mut self,
        key: &[u8],
        is_selected: impl Fn(OriginIx) -> bool,
        now: WallMs,
    ) {
        let mut observed = self.observe_entries_of(key, &is_selected);
        if observed.is_full() {
            self.remove_fields_of(key, &is_selected, now);
            observed = self.observe_entries_of(key, &is_selected);
        }
        if observed.is_full() {
            // Running nodes have entries in the remaining fields.
            observed = Observed::new(self.me);
        }
        self.fence_if_list(key);
        let Op { stamp, action, .. } = encoding::op::expiry(key, observed.seen(&self.origins));
        self.commit_with_stamp(stamp, action, now);
    }

    fn observe_entries_of(&self, key: &[u8], is_selected: impl Fn(OriginIx) -> bool) -> Observed {
        let mut observed = Observed::new(self.me);
        if let Some(key_state) = self.keyspace.keys.get(key) {
            observed.add_entries_of(key_state, is_selected, &self.origins);
        }
        observed
    }

    /// Removes the fields to which only this node and the selected origins have written.
    fn remove_fields_of(
        &mut self,
        key: &[u8],
        is_selected: impl Fn(OriginIx) -> bool,
        now: WallMs,
    ) {
        let hash = self.keyspace.keys.get(key).and_then(KeyState::hash);
        let fields: Vec<Blob> = (hash.into_iter().flat_map(|hash| hash.registers.iter()))
            .filter(|(_, it)| {
                (it.tags()).all(|tag| tag.origin == self.me || is_selected(tag.origin))
            })
            .map(|(field, _)| field.clone())
            .collect();
        let names: Vec<&[u8]> = fields.iter().map(|field| &**field).collect();
        self.in_bulk(key, names.len(), now, |replica| {
            replica.remove_fields(key, &names, now);
        });
    }
}

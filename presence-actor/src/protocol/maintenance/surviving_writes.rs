//! The expiry of a write that survives a concurrent deletion of its key.
//!
//! The deletion erases the key's deadline, but not a write that it has not observed. That write was
//! made to a key that expires, and its caller sets no expiry of its own: a rate limiter does so only if
//! its counter is 1. So the write's author sets the old deadline again.
//!
//! The deleting node may have created the key anew, without an expiry, which the old deadline must
//! not delete. So the author first applies the other operations that it knows that node to have made.
//! Counters are no sign of a new key, because their creator sets its own expiry, and the later wins.

use std::collections::BTreeMap;

use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::format::dot::{OriginIx, Tag};
use crate::protocol::State;
use crate::replica::store::key_state::KeyState;

/// The keys that still have entries after another node's deletion has taken their deadline.
#[derive(Debug, Default)]
pub(crate) struct SurvivingWrites(BTreeMap<Blob, Deletion>);

#[derive(Debug, Clone, Copy)]
struct Deletion {
    deadline: WallMs,
    /// `None` if it came in a snapshot.
    author: Option<Origin>,
}

impl State {
    /// Notes that another node has deleted a key which had this deadline here.
    pub(in crate::protocol) fn record_deletion(
        &mut self,
        key: &[u8],
        deadline: WallMs,
        author: Option<Origin>,
    ) {
        if self.key_without_expiry(key).is_some() {
            let deletion = Deletion { deadline, author };
            self.expiry.surviving_writes.0.insert(key.into(), deletion);
        }
    }

    /// Sets the deadlines of a slice of those keys again.
    pub(super) fn restore_deadlines(&mut self, now: WallMs) {
        if self.expiry.surviving_writes.0.is_empty()
            || self.has_backlog()
            || self.snapshot_loader.is_active()
        {
            return;
        }
        let is_caught_up = |author: Origin| {
            let peer = self.peers.get(&self.past_node_behind(author));
            let reported = peer
                .filter(|it| it.up)
                .and_then(|it| it.vector.get(&author));
            reported.is_none_or(|seq| self.origins.applied(author) >= *seq)
        };
        let waiting = self.expiry.surviving_writes.0.iter();
        let due: Vec<(Blob, Deletion)> = waiting
            .take(self.batch_sizes.slice_entries)
            .filter(|(_, it)| it.author.is_none_or(is_caught_up))
            .map(|(key, deletion)| (key.clone(), *deletion))
            .collect();
        for (key, deletion) in due {
            self.expiry.surviving_writes.0.remove(&key);
            if deletion.deadline <= now {
                self.complete_expiry(&key, deletion.deadline, now);
            } else if self.must_restore_deadline(&key, deletion.author) {
                // This fails only if the node has stopped.
                drop(self.replica.expire_at(&key, deletion.deadline, now));
            }
        }
    }

    fn must_restore_deadline(&self, key: &[u8], deleted_by: Option<Origin>) -> bool {
        let Some(key_state) = self.key_without_expiry(key).filter(|_| !self.is_tool()) else {
            return false;
        };
        let is_own = |ix: OriginIx| self.acts_for(self.origins.name(ix));
        // A deletion takes all earlier entries of its author.
        let is_new = |tag: Tag| match deleted_by {
            Some(author) => self.origins.name(tag.origin) == author,
            None => !is_own(tag.origin),
        };
        let counted = key_state.registers().flat_map(|it| it.entries.iter());
        let counted = counted.filter(|it| it.contribution().is_some() && is_new(it.tag));
        let is_recreated = key_state.tags().filter(|tag| is_new(*tag)).count() > counted.count();
        // A string's value comes with its own expiry, or with the wish for none.
        let values = key_state.string().entries.iter();
        let has_value = values.filter(|it| it.contribution().is_none()).count() > 0;
        !is_recreated && !has_value && key_state.tags().any(|tag| is_own(tag.origin))
    }

    fn key_without_expiry(&self, key: &[u8]) -> Option<&KeyState> {
        let key_state = self.keyspace.keys.get(key)?;
        (key_state.expiry().is_empty() && key_state.deadline(&self.origins).is_none())
            .then_some(key_state)
    }
}

//! Restoration of keys that another node has removed at a stale deadline.
//!
//! A node that does not know of a renewal (`EXPIRE` or `PERSIST`) can remove the key at its old
//! deadline: when the renewing node is Down, or when a client writes to the key. The removal erases
//! the data that it observed, and a renewal adds none. So the renewing node writes that data again
//! before it applies such a removal. The copies keep their timestamps, and therefore lose to
//! anything that was written after the key had expired elsewhere.

use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::crdts::{Erasure, counter, set};
use crate::format::dot::Tag;
use crate::format::encoding;
use crate::format::op::{Action, Op};
use crate::replica::Replica;
use crate::replica::store::containers::register::Register;
use crate::replica::store::key_state::KeyState;
use crate::replica::writes::observe::Observed;

impl Replica {
    /// The author of a renewal that keeps a key alive here, if a removal has not observed it but
    /// would erase some of the key's data.
    pub(crate) fn unobserved_renewal(
        &self,
        key: &[u8],
        removal: &Erasure<'_>,
        now: WallMs,
    ) -> Option<Origin> {
        let (key_state, _) = self.lookup(key, now)?;
        let entries = key_state.expiry().iter();
        let renewal = entries
            .filter(|entry| !set::removes(removal, &entry.tag))
            .max_by_key(|entry| self.origins.write_order(&entry.tag))?;
        let erases_data = key_state.tags().any(|tag| set::removes(removal, &tag));
        erases_data.then(|| self.origins.name(renewal.tag.origin))
    }

    /// Writes the visible entries of a key again, as far as a removal would erase them.
    pub(crate) fn restore_key(&mut self, key: &[u8], removal: &Erasure<'_>, now: WallMs) {
        let Some(deadline) = self.expires_at(key, now) else {
            return;
        };
        self.begin_transaction();
        self.restore_registers(key, removal, deadline, now);
        self.restore_members(key, removal, now);
        self.restore_elements(key, removal, now);
        // The other node may also remove the renewal, which it takes for a deadline without data.
        self.write_expiry(key, deadline, now);
        self.commit_transaction();
    }

    /// Whether this node can write an entry again. Another node's ephemeral entry would get a
    /// different owner.
    fn can_copy(&self, tag: &Tag) -> bool {
        tag.owner.is_shared() || tag.origin == self.me
    }

    fn restore_registers(
        &mut self,
        key: &[u8],
        removal: &Erasure<'_>,
        deadline: Option<WallMs>,
        now: WallMs,
    ) {
        let Some(key_state) = self.keyspace.keys.get(key) else {
            return;
        };
        let copy = |field: Option<&Blob>, register: &Register| {
            let visible = register.tags().filter(|tag| self.origins.is_visible(tag));
            let newest = visible.max_by_key(|tag| self.origins.write_order(tag))?;
            let is_erased = register.entries.iter().any(|entry| {
                let field = field.map(|it| &**it);
                let part = |count| counter::observed_part(removal, field, &entry.tag, count);
                set::removes(removal, &entry.tag) || entry.contribution().and_then(part).is_some()
            });
            if !is_erased || !self.can_copy(&newest) {
                return None;
            }
            let value = Blob::from(&*register.view(&self.origins)?.as_bytes());
            let mut observed = Observed::new(self.me);
            observed.add_register(field.map(|it| &**it), register, &self.origins);
            Some((field.cloned(), value, newest, observed))
        };
        let hashes = key_state.hash().into_iter();
        let copies: Vec<_> = hashes
            .flat_map(|hash| hash.registers.iter())
            .map(|(field, register)| copy(Some(field), register))
            .chain([copy(None, key_state.string())])
            .flatten()
            .collect();
        for (field, value, Tag { owner, stamp, .. }, observed) in copies {
            let observed = observed.seen(&self.origins);
            let action = match &field {
                Some(field) => Action::Hset {
                    key: Raw(key),
                    pairs: RawList([Raw(field), Raw(&value)].into()),
                    owner,
                    observed,
                },
                None => Action::Set {
                    key: Raw(key),
                    value: Raw(&value),
                    deadline,
                    owner,
                    observed,
                },
            };
            self.commit_with_stamp(stamp, action, now);
        }
    }

    fn restore_members(&mut self, key: &[u8], removal: &Erasure<'_>, now: WallMs) {
        let sets = self.keyspace.keys.get(key).and_then(|state| state.set());
        let copies: Vec<(Blob, Tag)> = sets
            .into_iter()
            .flat_map(|set| set.entries.iter())
            .flat_map(|(member, tags)| tags.iter().map(|tag| (member.clone(), *tag)))
            .filter(|(_, tag)| set::removes(removal, tag) && self.can_copy(tag))
            .collect();
        for (member, tag) in copies {
            let action = Action::Sadd {
                key: Raw(key),
                members: RawList([Raw(&member)].as_slice().into()),
                owner: tag.owner,
            };
            self.commit_with_stamp(tag.stamp, action, now);
        }
    }

    fn restore_elements(&mut self, key: &[u8], removal: &Erasure<'_>, now: WallMs) {
        let lists = self.keyspace.keys.get(key).and_then(|state| state.list());
        let copies: Vec<_> = lists
            .into_iter()
            .flat_map(|list| &list.elements)
            .map(|(name, element)| (*name, element.tag(name), element.value.clone()))
            .filter(|(_, tag, _)| set::removes(removal, tag) && self.can_copy(tag))
            .collect();
        self.in_bulk(key, copies.len(), now, |replica| {
            for (name, tag, value) in &copies {
                let action = Action::Push {
                    key: Raw(key),
                    position: name.position,
                    values: RawList([Raw(value)].as_slice().into()),
                    owner: tag.owner,
                };
                replica.commit_with_stamp(tag.stamp, action, now);
            }
        });
        // A node that receives the copies before the removal must not have each element twice.
        if !copies.is_empty() {
            let originals: Vec<_> = copies.iter().map(|(name, ..)| *name).collect();
            self.remove_elements_in_bulk(key, &originals, now);
        }
    }

    /// Removes a key whose deadline has passed, with an operation that says so.
    pub(crate) fn remove_expired(&mut self, key: &[u8], now: WallMs) {
        self.fence_if_list(key);
        let observed = self.observe_key(key, now);
        let Op { stamp, action, .. } = encoding::op::expiry(key, observed.seen(&self.origins));
        self.commit_with_stamp(stamp, action, now);
    }

    /// Precedes an expiry: a node that restores a list must not bring back elements that were popped
    /// before.
    pub(super) fn fence_if_list(&mut self, key: &[u8]) {
        let is_list = |state: &KeyState| state.list().is_some();
        if !self.others.is_empty() && self.keyspace.keys.get(key).is_some_and(is_list) {
            self.fence_on_applied();
        }
    }
}

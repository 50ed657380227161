//! The sweep of a snapshot merge: removes local entries that the snapshot lacks although its
//! version vector covers them.
//!
//! Each scanned item is checked first and modified only if it contains such an entry, which is
//! rare.

use headcount_cluster::Origin;

use super::conflicting_claims::put_successor_first;
use super::merge::{EntryId, SnapshotMerge};
use crate::collections::blob::Blob;
use crate::crdts::deadline::ExpiryEntry;
use crate::crdts::register::{Content, Entry};
use crate::crdts::{register, set};
use crate::format::dot::{OriginIx, Tag};
use crate::format::element::ElementKey;
use crate::format::op::{Action, Op};
use crate::replica::origin::Origins;
use crate::replica::store::containers::register::{Register, RegisterContext};
use crate::replica::store::keyspace::Keyspace;
use crate::replica::store::scan::{ScanItem, ScanPosition};
use crate::replica::store::watching::before_image::WatchedSlot;

/// The context for deciding which entries to remove.
#[derive(Debug)]
pub(in crate::replica) struct Sweep<'a> {
    pub(in crate::replica) merge: &'a SnapshotMerge,
    pub(in crate::replica) origins: &'a Origins,
}

impl Sweep<'_> {
    /// Whether any entry of an item must be removed.
    pub(super) fn should_remove(&self, key: &[u8], item: ScanItem<'_>) -> bool {
        match item {
            ScanItem::String(entry) => self.should_remove_entry(key, None, entry),
            ScanItem::Field(field, entry) => self.should_remove_entry(key, Some(field), entry),
            ScanItem::Expiry(entries) => entries
                .iter()
                .any(|entry| self.should_remove_expiry(key, entry)),
            ScanItem::Member(member, tags) => tags
                .iter()
                .any(|tag| self.should_remove_member(key, member, tag)),
            ScanItem::Element(name, element) => {
                self.should_remove_element(key, name, &element.tag(name))
            }
        }
    }

    /// Removes those entries of an item that must be removed, if any.
    pub(in crate::replica) fn remove(
        &self,
        keyspace: &mut Keyspace,
        key: &Blob,
        position: &ScanPosition,
    ) {
        let slot = match position {
            ScanPosition::String(_) => Some(WatchedSlot::String),
            ScanPosition::Expiry => None,
            ScanPosition::Member(member) => Some(WatchedSlot::Member(member.clone())),
            ScanPosition::Element(name) => Some(WatchedSlot::Element(*name)),
            ScanPosition::Field(field, _) => Some(WatchedSlot::Field(field.clone())),
        };
        if !keyspace.watches.is_empty() {
            keyspace
                .watches
                .touch(&keyspace.keys, key, slot, self.origins);
        }
        keyspace.update(key, self.origins, |key_state, ledger, _| match position {
            ScanPosition::String(_) => {
                self.sweep_register(
                    key_state.string_mut(),
                    &mut RegisterContext {
                        key,
                        field: None,
                        ledger,
                        tombstones: None,
                    },
                );
            }
            ScanPosition::Field(field, _) => {
                if let Some(hash) = key_state.hash_mut() {
                    hash.update(field, |field, register| {
                        let mut ctx = RegisterContext {
                            key,
                            field: Some(field),
                            ledger,
                            tombstones: None,
                        };
                        self.sweep_register(register, &mut ctx);
                    });
                }
            }
            ScanPosition::Expiry => {
                key_state.drop_expiry(key, |entry| self.should_remove_expiry(key, entry), ledger);
            }
            ScanPosition::Member(member) => {
                if let Some(set) = key_state.set_mut() {
                    set.drop_member(
                        key,
                        member,
                        |tag| self.should_remove_member(key, member, tag),
                        ledger,
                    );
                }
            }
            ScanPosition::Element(name) => {
                if let Some(list) = key_state.list_mut() {
                    list.drop_entry(
                        key,
                        name,
                        |tag| self.should_remove_element(key, name, tag),
                        ledger,
                    );
                }
            }
        });
    }

    fn sweep_register(&self, register: &mut Register, ctx: &mut RegisterContext<'_>) {
        let (key, field) = (ctx.key, ctx.field_bytes());
        let replaced = match &*register.entries {
            [first, _, _, ..] if self.should_remove_entry(key, field, first) => Some(first.clone()),
            _ => None,
        };
        let should_remove = |entry: &Entry| self.should_remove_entry(key, field, entry);
        register::drop_entries(&mut register.entries, should_remove, ctx);
        if let Some(replaced) = replaced {
            put_successor_first(key, &replaced, &mut register.entries);
        }
    }

    fn should_remove_entry(&self, key: &[u8], field: Option<&[u8]>, entry: &Entry) -> bool {
        let origin = self.origin(&entry.tag);
        let id = match entry.content() {
            Content::Value { .. } => EntryId::Value(field, origin, entry.tag.seq),
            Content::Count(_) => EntryId::Count(field, origin, entry.tag.owner.0),
        };
        self.was_removed(key, &entry.tag, &id)
    }

    fn should_remove_member(&self, key: &[u8], member: &[u8], tag: &Tag) -> bool {
        let id = EntryId::Member(member, self.origin(tag), tag.seq, tag.owner.0);
        self.was_removed(key, tag, &id)
    }

    fn should_remove_expiry(&self, key: &[u8], entry: &ExpiryEntry) -> bool {
        let id = EntryId::Expiry(self.origin(&entry.tag), entry.tag.seq);
        self.was_removed(key, &entry.tag, &id)
    }

    fn should_remove_element(&self, key: &[u8], name: &ElementKey, tag: &Tag) -> bool {
        let id = EntryId::Element(name.origin.0, name.seq, name.index);
        self.was_removed(key, tag, &id)
    }

    #[inline]
    fn was_removed(&self, key: &[u8], tag: &Tag, id: &EntryId<'_>) -> bool {
        set::merge_removes(self.covers(tag), || !self.merge.is_missing(key, id))
    }

    /// Whether the snapshot's lack of an entry means that it was removed. Each node drops the
    /// entries of a Gone origin's clients when its own grace period ends.
    fn covers(&self, tag: &Tag) -> bool {
        let origin = self.origins.name(tag.origin);
        let is_kept = tag.owner.is_client()
            && self.origins.is_in_client_grace(tag.origin)
            && self.origins.is_gone(origin);
        !is_kept && self.merge.covers(origin, tag.seq)
    }

    fn origin(&self, tag: &Tag) -> u64 {
        self.origins.name(tag.origin).0
    }
}

/// Positions to which operations have added entries since the sweep began.
#[derive(Debug, Default)]
pub(in crate::replica) struct ResweepQueue {
    positions: Vec<(Blob, ScanPosition)>,
    /// The memory that `positions` uses.
    bytes: usize,
}

impl ResweepQueue {
    pub(in crate::replica) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    pub(in crate::replica) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes and returns up to `limit` positions.
    pub(in crate::replica) fn take(&mut self, limit: usize) -> Vec<(Blob, ScanPosition)> {
        let left = self.positions.len().saturating_sub(limit);
        let taken = self.positions.split_off(left);
        if self.positions.is_empty() {
            self.bytes = 0;
        }
        taken
    }

    /// Records the positions to which an operation adds entries.
    pub(super) fn record_op(&mut self, op: &Op<'_>, dot: (OriginIx, u64), origin: Origin) {
        match &op.action {
            Action::Set { key, .. }
            | Action::Incr {
                key, field: None, ..
            } => self.add(key.0, ScanPosition::String(dot)),
            Action::Incr {
                key,
                field: Some(field),
                ..
            } => self.add(key.0, ScanPosition::Field(field.0.into(), dot)),
            Action::Sadd { key, members, .. } => {
                members
                    .0
                    .iter()
                    .for_each(|member| self.add(key.0, ScanPosition::Member(member.0.into())));
            }
            Action::Hset { key, pairs, .. } => {
                pairs
                    .0
                    .as_chunks::<2>()
                    .0
                    .iter()
                    .for_each(|pair| self.add(key.0, ScanPosition::Field(pair[0].0.into(), dot)));
            }
            Action::Expire { key, .. } => self.add(key.0, ScanPosition::Expiry),
            Action::Push {
                key,
                position,
                values,
                ..
            } => {
                let (seq, stamp, position) = (dot.1, op.stamp, *position);
                for (index, _) in (0..).zip(&values.0) {
                    self.add(
                        key.0,
                        ScanPosition::Element(ElementKey {
                            position,
                            stamp,
                            origin,
                            seq,
                            index,
                        }),
                    );
                }
            }
            Action::Del { .. }
            | Action::Srem { .. }
            | Action::Hdel { .. }
            | Action::EndSession { .. }
            | Action::ResultsAcked { .. }
            | Action::Pop { .. } => {}
        }
    }

    fn add(&mut self, key: &[u8], position: ScanPosition) {
        let name = match &position {
            ScanPosition::Member(name) | ScanPosition::Field(name, _) => name.len(),
            ScanPosition::String(_) | ScanPosition::Expiry | ScanPosition::Element(_) => 0,
        };
        self.bytes += size_of::<(Blob, ScanPosition)>() + key.len() + name;
        self.positions.push((key.into(), position));
    }
}

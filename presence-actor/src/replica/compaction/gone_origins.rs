//! Cleanup of ephemeral entries whose origin is Gone. When this node takes a new incarnation, it
//! writes its own ephemeral entries again under the new origin, except those of clients, which may
//! have moved to another node. The copies keep their timestamps, so they lose to whatever was written
//! while this node was away.

use headcount_cluster::{Origin, WallMs};

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::crdts::deadline::ValueExpiry;
use crate::crdts::register::{Content, Entry};
use crate::format::dot::{OriginIx, Owner};
use crate::format::journal::JournalRecord;
use crate::format::op::{Action, CounterStep};
use crate::replica::Replica;
use crate::replica::store::accounting::owner_index::OwnedSlot;
use crate::replica::store::authors::OriginStatus;
use crate::replica::writes::observe::Observed;

impl Replica {
    /// Marks an origin Gone. Its ephemeral entries are hidden immediately and dropped
    /// incrementally, except while they have a grace period or a reconnect window.
    pub(crate) fn schedule_purge(&mut self, ix: OriginIx, now: WallMs) {
        self.change_status(ix, OriginStatus::Gone, now);
        self.pending_purge.push_back(ix);
        self.record(&JournalRecord::Gone(self.origins.name(ix)));
    }

    /// Drops about `budget` ephemeral entries of Gone origins.
    pub(crate) fn purge_gone_entries(&mut self, mut budget: usize) {
        while let Some(origin) = self.pending_purge.front().copied() {
            let ledger = &self.keyspace.ledger;
            let is_due = |owner: &Owner| !self.origins.retains(origin, *owner);
            let Some(owner) = ledger.owned().owners(origin).find(is_due) else {
                // An origin with retained entries is scheduled again when they are due.
                self.pending_purge.pop_front();
                if ledger.any_owner(origin).is_none() && !self.origins.is_in_client_grace(origin) {
                    self.origins.mark_purged(origin);
                }
                continue;
            };
            while let Some((slot, entries)) = self.keyspace.ledger.any_location(origin, owner) {
                if budget == 0 {
                    return;
                }
                budget = budget.saturating_sub(entries);
                self.keyspace
                    .drop_location(&slot, origin, owner, &self.origins);
            }
        }
    }

    /// Switches this node to a new origin and writes its ephemeral entries again, unless it is
    /// leaving, in which case they would reappear only briefly.
    pub(crate) fn reincarnate(&mut self, new: Origin, now: WallMs) {
        let old = self.switch_origin(new);
        self.record(&JournalRecord::OwnOrigin(new));
        let owners = if self.closed {
            Vec::new()
        } else {
            self.keyspace.ledger.owners(old)
        };
        for owner in owners.into_iter().filter(|owner| !owner.is_client()) {
            for (key, slot) in self.keyspace.ledger.locations(old, owner) {
                self.rewrite_owned(old, owner, &key, &slot, now);
            }
        }
        self.schedule_purge(old, now);
    }

    /// Rewrites the entries that `old` owned in one slot under this node's current origin.
    fn rewrite_owned(
        &mut self,
        old: OriginIx,
        owner: Owner,
        key: &Blob,
        slot: &OwnedSlot,
        now: WallMs,
    ) {
        let key: &[u8] = key;
        let entries: Vec<Entry> = match (slot, self.keyspace.keys.get(key)) {
            (_, None) => return,
            (OwnedSlot::Member(member), Some(key_state)) => {
                let tags = key_state.set().and_then(|set| set.entries.get(member));
                let mut tags = tags.into_iter().flat_map(|tags| tags.iter());
                let Some(tag) = tags.find(|tag| tag.origin == old && tag.owner == owner) else {
                    return;
                };
                let action = Action::Sadd {
                    key: Raw(key),
                    members: RawList([Raw(member)].into_iter().collect()),
                    owner,
                };
                return self.commit_with_stamp(tag.stamp, action, now);
            }
            (OwnedSlot::Element(name), Some(key_state)) => {
                let Some(element) = key_state.list().and_then(|list| list.elements.get(name))
                else {
                    return;
                };
                let value = element.value.clone();
                let action = Action::Push {
                    key: Raw(key),
                    position: name.position,
                    values: RawList([Raw(&value)].into_iter().collect()),
                    owner,
                };
                return self.commit_with_stamp(name.stamp, action, now);
            }
            (OwnedSlot::String, Some(key_state)) => key_state.string().entries.to_vec(),
            (OwnedSlot::Field(field), Some(key_state)) => {
                let register = key_state.hash().and_then(|hash| hash.registers.get(field));
                register.map_or_default(|register| register.entries.to_vec())
            }
        };
        let field = match slot {
            OwnedSlot::Field(field) => Some(Raw(field)),
            OwnedSlot::String | OwnedSlot::Member(_) | OwnedSlot::Element(_) => None,
        };
        for entry in entries
            .iter()
            .filter(|entry| entry.tag.origin == old && entry.tag.owner == owner)
        {
            self.rewrite_owned_entry(entry, owner, key, field, now);
        }
    }

    fn rewrite_owned_entry(
        &mut self,
        entry: &Entry,
        owner: Owner,
        key: &[u8],
        field: Option<Raw<'_>>,
        now: WallMs,
    ) {
        let mut observed = Observed::new(self.me);
        observed.add(&entry.tag);
        let seen = observed.seen(&self.origins);
        let action = match (entry.content(), field) {
            (Content::Value { value, .. }, Some(field)) => Action::Hset {
                key: Raw(key),
                pairs: RawList([field, Raw(value)].into_iter().collect()),
                owner,
                observed: seen,
            },
            (Content::Value { value, expiry }, None) => Action::Set {
                key: Raw(key),
                value: Raw(value),
                deadline: match expiry {
                    ValueExpiry::At(at) => Some(at),
                    ValueExpiry::Never => None,
                    ValueExpiry::Superseded => self.stored_deadline(key),
                },
                owner,
                observed: seen,
            },
            (Content::Count(count), field) => {
                let amount = count.total.wrapping_sub(count.erased);
                self.fence();
                let step = CounterStep {
                    delta: amount,
                    total: amount,
                    epoch: self.last_seq() + 1,
                };
                Action::Incr {
                    key: Raw(key),
                    field,
                    owner,
                    step,
                }
            }
        };
        self.commit_with_stamp(entry.tag.stamp, action, now);
    }
}

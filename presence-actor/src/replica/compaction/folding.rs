//! Folding: compaction that keeps a counter or set member from gaining an entry with every restart.
//!
//! A *dormant* origin is a past run of a node that has been dropped from the version vectors but
//! still has entries. Before a node adds its first entry to a counter or set member, it folds the
//! entries of dormant origins into the latest of those entries.
//!
//! A fold is an ordinary removal, which erases the other entries completely. For a counter, it also
//! subtracts their negated sum from the latest entry, so the total stays the same: entries of 100
//! and 11 become one entry of 111. A fold adds no entry. So a concurrent `DEL` or `SET` that has
//! observed all dormant entries leaves nothing behind.
//!
//! Two nodes may fold concurrently. Each folds a prefix of the same sequence of entries, so one
//! fold contains the other and both orders give the same result. `docs/internals/replication.md`
//! explains each condition.

use headcount_cluster::WallMs;
use headcount_cluster::primitives::knobs::Knob;

use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::crdts::counter::Contribution;
use crate::crdts::register::contributions;
use crate::format::dot::Tag;
use crate::format::encoding::op::fold_dependency;
use crate::format::op::{Action, ObservedContribution, ObservedEntries};
use crate::replica::store::authors::OriginStatus;
use crate::replica::store::containers::register::Register;
use crate::replica::writes::observe::Observed;
use crate::replica::{Freshness, Replica};

/// The maximum number of contributions in one fold. Each repeats its field name, and an operation
/// must fit into a frame.
const MAX_FOLDED_CONTRIBUTIONS: usize = 32;

impl Replica {
    fn can_fold(&self) -> bool {
        self.origins.has_dormant() && self.freshness == Freshness::Current
    }

    /// Removes the entries of dormant origins from each member, except the latest one.
    pub(in crate::replica) fn fold_members(&mut self, key: &[u8], members: &[&[u8]], now: WallMs) {
        if !self.can_fold() {
            return;
        }
        for member in members {
            let tags = self
                .keyspace
                .keys
                .get(key)
                .and_then(|key_state| key_state.set()?.entries.get(member));
            // A removal also removes all of its author's entries.
            let Some(tags) = tags.filter(|tags| tags.iter().all(|tag| tag.origin != self.me))
            else {
                continue;
            };
            let dormant = || {
                tags.iter()
                    .filter(|tag| self.origins.is_dormant(tag.origin))
            };
            let latest = dormant().max_by_key(|tag| self.origins.write_order(tag));
            let mut observed = Observed::new(self.me);
            dormant()
                .filter(|tag| Some(*tag) != latest)
                .for_each(|tag| observed.add(tag));
            let seen = observed.seen(&self.origins);
            if !seen.dots.is_empty() {
                let members = RawList([Raw(member)].as_slice().into());
                self.commit(
                    now,
                    Action::Srem {
                        key: Raw(key),
                        members,
                        observed: seen,
                    },
                );
            }
        }
    }

    /// Folds the contributions of dormant origins to a string or a field.
    pub(in crate::replica) fn fold_counter(
        &mut self,
        key: &[u8],
        field: Option<&[u8]>,
        now: WallMs,
    ) {
        while self.can_fold()
            && let Some(observed) = self.next_fold(key, field, now)
        {
            let action = match field {
                None => Action::Del {
                    key: Raw(key),
                    observed,
                },
                Some(field) => Action::Hdel {
                    key: Raw(key),
                    fields: RawList([Raw(field)].as_slice().into()),
                    observed,
                },
            };
            self.commit(now, action);
        }
    }

    fn next_fold<'a>(
        &self,
        key: &[u8],
        field: Option<&'a [u8]>,
        now: WallMs,
    ) -> Option<ObservedEntries<'a>> {
        let key_state = self.keyspace.keys.get(key)?;
        // A removal also removes all of its author's entries, and a `Del` affects more than the
        // string.
        let register = key_state
            .register(field)
            .filter(|it| it.entries.iter().all(|entry| entry.tag.origin != self.me))?;
        if field.is_none() && (key_state.is_mixed() || !key_state.expiry().is_empty()) {
            return None;
        }
        let entries = self.foldable(register, now);
        // A partial erasure must come after the previous one and before the last increment. Nodes
        // number an erasure of real increments differently, so no fold can follow one.
        let has_room = |tag: &Tag, count: &Contribution| {
            count.erased_through < count.epoch.min(tag.seq.saturating_sub(1))
        };
        let last = entries
            .iter()
            .rposition(|(tag, count)| has_room(tag, count))
            .filter(|last| *last > 0)?;
        let (folded, target) = (&entries[..last], entries[last]);
        let sum: i128 = folded.iter().map(|(_, count)| count.amount()).sum();
        let erased = i64::try_from(i128::from(target.1.erased) - sum).ok()?;

        let erasure = |(tag, count): (&Tag, &Contribution), seq, total| {
            let origin = self.origins.name(tag.origin);
            ObservedContribution {
                field: field.map(Raw),
                origin,
                owner: tag.owner,
                epoch: count.epoch,
                seq,
                total,
            }
        };
        let mut counts: Vec<_> = folded
            .iter()
            .map(|entry| erasure(*entry, entry.0.seq, entry.1.total))
            .collect();
        let dots = counts
            .iter()
            .map(|count| (count.origin, count.seq))
            .collect();
        counts.push(erasure(target, target.1.erased_through + 1, erased));
        // Peers must wait for the folds that this one builds on.
        let recent = contributions(&register.entries)
            .filter(|(tag, _)| !self.origins.is_dormant(tag.origin));
        counts.extend(recent.map(|(tag, count)| {
            fold_dependency(self.origins.name(tag.origin), tag.owner, count.epoch)
        }));
        Some(ObservedEntries { dots, counts })
    }

    /// The earliest contributions of dormant origins, up to the first whose origin may be dormant
    /// elsewhere but is not here, or that a lost node may continue or fold.
    fn foldable<'a>(
        &self,
        register: &'a Register,
        now: WallMs,
    ) -> Vec<(&'a Tag, &'a Contribution)> {
        // A removal cannot erase a contribution and keep a value that the same origin wrote
        // earlier.
        let values = register
            .entries
            .iter()
            .filter(|entry| entry.contribution().is_none());
        let setters: Vec<_> = values.map(|entry| entry.tag.origin).collect();
        // The file of a node removed with `FORGET` may still return, with a different fold of these
        // entries or more increments.
        let floor = self.last_forget_stamp();
        let is_eligible = |tag: &Tag| {
            self.origins.status(tag.origin) != OriginStatus::Up
                && !setters.contains(&tag.origin)
                && Some(tag.stamp) > floor
        };
        let mut entries: Vec<_> = contributions(&register.entries)
            .filter(|(tag, _)| is_eligible(tag))
            .collect();
        entries.sort_unstable_by_key(|(tag, _)| self.origins.write_order(tag));
        let is_settled = |tag: &Tag| {
            let origin = self.origins.name(tag.origin);
            self.origins.is_dormant(tag.origin)
                && !self.lost_origins.delays_fold(origin, tag.stamp, now)
        };
        entries
            .into_iter()
            .take_while(|(tag, _)| is_settled(tag))
            .take(Knob::FoldedContributions.cap(MAX_FOLDED_CONTRIBUTIONS))
            .collect()
    }
}

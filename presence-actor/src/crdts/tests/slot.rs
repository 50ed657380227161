//! The model of a string or hash field, which the tests of registers and of counters share.

use std::collections::BTreeMap;

use headcount_cluster::WallMs;
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::{Model, Op, Replica, name, sorted};
use crate::collections::inline_vec::InlineVec;
use crate::crdts::counter::{self, Contribution, ErasedContribution, ErasedCount};
use crate::crdts::deadline::ValueExpiry;
use crate::crdts::register::{self, Context, Entry};
use crate::crdts::{Erasure, set};
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::format::op::CounterStep;
use crate::format::wire::WireContent;

pub(in crate::crdts) type Counter = Slot<false>;
pub(in crate::crdts) type Register = Slot<true>;

#[derive(Debug, Clone, Default)]
pub(in crate::crdts) struct Slot<const HAS_VALUES: bool> {
    pub(in crate::crdts) entries: InlineVec<Entry>,
    tombstones: Tombstones,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::crdts) enum Write {
    Increment(CounterStep),
    Remove,
    Set(i64, ValueExpiry),
    Expire,
}

impl<const HAS_VALUES: bool> Slot<HAS_VALUES> {
    /// What readers see.
    pub(in crate::crdts) fn number(&self) -> Option<i64> {
        let value = register::read(&self.entries, name, |_| true);
        if let [entry] = &*self.entries {
            assert_eq!(Some(entry.read_alone()), value);
        }
        value.map(|value| value.integer().unwrap())
    }
}

impl<const HAS_VALUES: bool> Model for Slot<HAS_VALUES> {
    type Write = Write;
    type State = Vec<Entry>;

    fn prepare(&self, removal: &mut Erasure<'_>, tag: Tag, rng: &mut SmallRng) -> Write {
        let number = rng.random_range(-1000..1000);
        let write = match rng.random_range(0..if HAS_VALUES { 7 } else { 4 }) {
            0..3 => {
                let mut counts = register::contributions(&self.entries);
                let own = counts.find(|(known, _)| known.has_same_writer(&tag));
                let step = counter::next_step(own.map(|it| it.1), tag.seq, number).unwrap();
                let mut fast = self.entries.clone();
                if let Some(result) = register::increment_own(&mut fast, tag, number) {
                    let mut general = self.clone();
                    register::increment(&mut general.entries, tag, step, &mut general.tombstones);
                    assert_eq!(result, (general.number().unwrap(), step));
                    assert_eq!(fast, general.entries);
                }
                return Write::Increment(step);
            }
            3 => Write::Remove,
            4 => Write::Set(number, ValueExpiry::Never),
            5 => Write::Set(number, ValueExpiry::At(WallMs(tag.seq))),
            _ => Write::Expire,
        };
        register::observe(&mut removal.dots, tag.origin, &self.entries, |tag, part| {
            removal.counts.push(ErasedCount {
                field: None,
                origin: tag.origin,
                owner: tag.owner,
                part,
            });
        });
        write
    }

    fn apply(&mut self, op: &Op<Write>) {
        let (entries, context) = (&mut self.entries, &mut self.tombstones);
        match op.write {
            Write::Increment(step) => register::increment(entries, op.tag, step, context),
            Write::Remove => register::erase(entries, &op.removal, context),
            Write::Set(number, expiry) => {
                let value = number.to_string().into_bytes();
                register::write(entries, &op.removal, (op.tag, &value, expiry), context);
            }
            Write::Expire => {
                register::supersede_expiry(entries, |it| set::removes(&op.removal, it), context);
            }
        }
    }

    fn merge(here: &mut Replica<Self>, there: &Replica<Self>) {
        let (entries, tombstones) = (&mut here.item.entries, &mut here.item.tombstones);
        let erased = there.item.tombstones.0.values();
        let erased = erased.map(|(tag, ErasedContribution { epoch, total, .. })| {
            let (epoch, total) = (*epoch, *total);
            (tag, WireContent::Tombstone { epoch, total })
        });
        let present = (there.item.entries.iter()).map(|it| (&it.tag, it.wire_content()));
        for (tag, content) in erased.chain(present) {
            let (tombstone, applied) = (tombstones.get(tag), here.vector.get(&tag.origin));
            if let Some(change) = register::plan_merge(entries, tombstone, applied, (tag, content))
            {
                change.apply(entries, *tag, tombstones);
            }
            if let WireContent::Tombstone { epoch, total } = content {
                let seq = tag.seq;
                tombstones.record_tombstone(tag, ErasedContribution { epoch, seq, total });
            }
        }
        let is_removed = |entry: &Entry| {
            let is_same = |it: &Entry| match (entry.contribution(), it.contribution()) {
                (Some(_), Some(_)) => it.tag.has_same_writer(&entry.tag),
                _ => it.tag == entry.tag,
            };
            let is_present = || there.item.entries.iter().any(is_same);
            set::merge_removes(there.covers(&entry.tag), is_present)
        };
        register::drop_entries(entries, is_removed, tombstones);
    }

    /// Without `erased_through`, which may be any number between an erased step and the next.
    fn state(&self) -> Vec<Entry> {
        let comparable = |entry: &Entry| match entry.contribution() {
            Some(count) => {
                let count = Contribution {
                    erased_through: 0,
                    ..*count
                };
                Entry::count(entry.tag, count)
            }
            None => entry.clone(),
        };
        sorted(self.entries.iter().map(comparable), |entry| entry.tag)
    }
}

/// A context that keeps all tombstones, and accounts for nothing.
#[derive(Debug, Clone, Default)]
pub(in crate::crdts) struct Tombstones(BTreeMap<(OriginIx, Owner), (Tag, ErasedContribution)>);

impl Tombstones {
    fn get(&self, tag: &Tag) -> Option<ErasedContribution> {
        self.0.get(&(tag.origin, tag.owner)).map(|it| it.1)
    }
}

impl Context for Tombstones {
    fn field(&self) -> Option<&[u8]> {
        None
    }

    fn entry_added(&mut self, _: &Entry, _: bool) {}

    fn entry_removed(&mut self, _: &Entry) {}

    fn value_resized(&mut self, _: usize, _: usize) {}

    fn change_entry(&mut self, entry: &mut Entry, change: impl FnOnce(&mut Entry)) {
        change(entry);
    }

    fn record_tombstone(&mut self, tag: &Tag, erased: ErasedContribution) {
        if (self.get(tag)).is_none_or(|known| counter::replaces_tombstone(erased, known)) {
            self.0.insert((tag.origin, tag.owner), (*tag, erased));
        }
    }
}

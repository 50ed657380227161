//! Counts of ephemeral items (members, fields or elements) by owner, so that the length of a large key is known without
//! a scan.
//!
//! A member, field or element is hidden when none of its entries is shared and none of their origins is Up. The counts
//! are kept by the set of those origins, so they stay valid when a node goes Down or returns.

use std::collections::BTreeMap;

use headcount_cluster::knobs::Knob;
use smallvec::SmallVec;

use super::authors::{Authors, Standing};
use crate::dot::{OriginIx, Tag};

/// Keys with at most this many items have no counts, because a scan is as cheap. Small in tests, so that all
/// simulations exercise the counts.
const FEW_ENTRIES: usize = if cfg!(test) { 1 } else { 64 };

/// The sorted origins of an item's entries. Empty when one of the entries is shared, or there is none.
pub(crate) type Owners = SmallVec<[OriginIx; 4]>;

/// How many items of a key have each set of [`Owners`]; `None` until the key is large.
#[derive(Debug, Default)]
#[allow(clippy::box_collection)] // most keys are small, and pay for one pointer
pub(crate) struct OwnerCounts(Option<Box<BTreeMap<Owners, usize>>>);

impl OwnerCounts {
    /// The owners of an item with these entries, for [`replace`](Self::replace).
    pub(crate) fn owners(&self, tags: impl IntoIterator<Item = Tag>) -> Owners {
        if self.0.is_some() { owners(tags) } else { Owners::new() }
    }

    /// Updates the counts after an item's owners have changed.
    pub(crate) fn replace(&mut self, before: &Owners, after: Owners) {
        let Some(counts) = self.0.as_mut().filter(|_| *before != after) else { return };
        if let Some(count) = counts.get_mut(before) {
            *count -= 1;
            if *count == 0 {
                counts.remove(before);
            }
        }
        if !after.is_empty() {
            *counts.entry(after).or_default() += 1;
        }
    }

    /// Whether a key of this size needs counts and has none yet.
    pub(crate) fn is_due(&self, entries: usize) -> bool {
        self.0.is_none() && entries > Knob::UncountedEntries.cap(FEW_ENTRIES)
    }

    /// The counts of a key with these items.
    pub(crate) fn of<T: IntoIterator<Item = Tag>>(len: usize, entries: impl Iterator<Item = T>) -> Self {
        if len <= Knob::UncountedEntries.cap(FEW_ENTRIES) {
            return Self(None);
        }
        let mut counts = Self(Some(Box::default()));
        entries.for_each(|tags| counts.replace(&Owners::new(), owners(tags)));
        counts
    }

    /// How many of a key's `stored` items readers see. Calls `scan` only for a small key.
    pub(crate) fn visible(&self, stored: usize, authors: &Authors, walk: impl FnOnce() -> usize) -> usize {
        if !authors.any_veiled() {
            return stored;
        }
        let Some(counts) = &self.0 else {
            debug_assert!(stored <= Knob::UncountedEntries.cap(FEW_ENTRIES), "a key of {stored} entries has no counts");
            return walk();
        };
        let is_hidden = |owners: &Owners| owners.iter().all(|origin| authors.standing(*origin) != Standing::Up);
        stored - counts.iter().filter(|(owners, _)| is_hidden(owners)).map(|(_, count)| count).sum::<usize>()
    }
}

fn owners(tags: impl IntoIterator<Item = Tag>) -> Owners {
    let mut owners = Owners::new();
    for tag in tags {
        if tag.owner.is_shared() {
            return Owners::new();
        }
        if let Err(place) = owners.binary_search(&tag.origin) {
            owners.insert(place, tag.origin);
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use headcount_cluster::{Hlc, Origin};

    use super::*;
    use crate::dot::Owner;
    use crate::life::Age;

    #[test]
    fn a_large_key_is_not_scanned_while_a_node_is_down() {
        let [up, down] = [0, 1].map(OriginIx::new);
        let mut authors = Authors::default();
        for ix in [up, down] {
            authors.enter(ix, Origin(ix.index() as u64), Standing::Hidden { since: Age::default() });
        }
        authors.set_standing(up, Standing::Up);
        let tag = |origin, owner| Tag { origin, owner, seq: 1, stamp: Hlc(1) };
        let entries = [
            vec![tag(down, Owner::NODE), tag(down, Owner::session(0))],
            vec![tag(down, Owner::NODE), tag(up, Owner::NODE)],
            vec![tag(down, Owner::NODE), tag(down, Owner::SHARED)],
        ];
        let counts = OwnerCounts::of(3, entries.into_iter());
        assert_eq!(counts.visible(3, &authors, || panic!("the key was scanned")), 2);
    }
}

//! Counts of ephemeral items (members, fields or elements) by owner, so that the length of a large
//! key is known without a scan.
//!
//! A member, field or element is hidden when none of its entries is shared and none of their
//! origins is Up. Items are grouped by the set of origins that own their entries, with one count
//! for each set, so the counts stay valid when a node goes Down or returns. An origin's clients
//! count as a separate owner, and so does each reconnect window, because their entries are hidden later.

use std::collections::BTreeMap;

use headcount_cluster::primitives::knobs::Knob;
use smallvec::SmallVec;

use crate::format::dot::{OriginIx, Owner, Tag};
use crate::replica::store::authors::Authors;

/// Keys with at most this many items have no counts, because a scan is as cheap. Small in tests, so
/// that all simulations exercise the counts.
const MAX_UNCOUNTED_ITEMS: usize = if cfg!(test) { 1 } else { 64 };

/// The sorted origins of an item's entries, each with its owner's visibility class. Empty when
/// one of the entries is shared, or there is none.
pub(crate) type Owners = SmallVec<(OriginIx, Owner), 2>;

/// How many items of a key have each set of [`Owners`]; `None` until the key is large.
#[derive(Debug, Default)]
#[allow(clippy::box_collection)] // most keys are small, and pay for one pointer
pub(crate) struct OwnerCounts(Option<Box<BTreeMap<Owners, usize>>>);

impl OwnerCounts {
    /// The owners of an item with these entries, for [`replace`](Self::replace).
    pub(crate) fn owners(&self, tags: impl IntoIterator<Item = Tag>) -> Owners {
        if self.0.is_some() {
            owners(tags)
        } else {
            Owners::new()
        }
    }

    /// Updates the counts after an item's owners have changed.
    pub(crate) fn replace(&mut self, before: &Owners, after: Owners) {
        let Some(counts) = self.0.as_mut().filter(|_| *before != after) else {
            return;
        };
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
    pub(crate) fn needs_recount(&self, items: usize) -> bool {
        self.0.is_none() && items > Knob::UncountedItems.cap(MAX_UNCOUNTED_ITEMS)
    }

    /// The counts of a key with these items.
    pub(crate) fn of<T: IntoIterator<Item = Tag>>(
        len: usize,
        items: impl Iterator<Item = T>,
    ) -> Self {
        if len <= Knob::UncountedItems.cap(MAX_UNCOUNTED_ITEMS) {
            return Self(None);
        }
        let mut counts = Self(Some(Box::default()));
        items.for_each(|tags| counts.replace(&Owners::new(), owners(tags)));
        counts
    }

    /// Whether [`visible_count`](Self::visible_count) would scan the key.
    pub(crate) fn needs_scan(&self, authors: &Authors) -> bool {
        self.0.is_none() && authors.may_hide_entries()
    }

    /// How many of a key's `stored` items readers see. Calls `scan` only for a small key.
    pub(crate) fn visible_count(
        &self,
        stored: usize,
        authors: &Authors,
        scan: impl FnOnce() -> usize,
    ) -> usize {
        if !authors.may_hide_entries() {
            return stored;
        }
        let Some(counts) = &self.0 else {
            debug_assert!(
                stored <= Knob::UncountedItems.cap(MAX_UNCOUNTED_ITEMS),
                "a key of {stored} entries has no counts"
            );
            return scan();
        };
        let is_hidden = |owners: &Owners| !owners.iter().any(|it| authors.shows(it.0, it.1));
        stored
            - counts
                .iter()
                .filter(|(owners, _)| is_hidden(owners))
                .map(|(_, count)| count)
                .sum::<usize>()
    }
}

fn owners(tags: impl IntoIterator<Item = Tag>) -> Owners {
    let mut owners = Owners::new();
    for tag in tags {
        if tag.owner.is_shared() {
            return Owners::new();
        }
        let owner = (tag.origin, tag.owner.visibility_class());
        if let Err(index) = owners.binary_search(&owner) {
            owners.insert(index, owner);
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use headcount_cluster::{Hlc, Origin};

    use super::*;
    use crate::replica::store::authors::OriginStatus;
    use crate::telemetry::uptime::Uptime;

    #[test]
    fn a_large_key_is_not_scanned_while_a_node_is_down() {
        let [up, down] = [0, 1].map(OriginIx::new);
        let mut authors = Authors::default();
        for ix in [up, down] {
            authors.register(
                ix,
                Origin(ix.index() as u64),
                OriginStatus::Hidden {
                    since: Uptime::default(),
                },
            );
        }
        authors.set_status(up, OriginStatus::Up);
        let tag = |origin, owner| Tag {
            origin,
            owner,
            seq: 1,
            stamp: Hlc(1),
        };
        let items = [
            vec![tag(down, Owner::NODE), tag(down, Owner::session(0))],
            vec![tag(down, Owner::NODE), tag(up, Owner::NODE)],
            vec![tag(down, Owner::NODE), tag(down, Owner::SHARED)],
        ];
        let counts = OwnerCounts::of(3, items.into_iter());
        assert_eq!(
            counts.visible_count(3, &authors, || panic!("the key was scanned")),
            2
        );
    }
}

//! The storage of a [`set`]: a table of members, with their counts.
//!
//! The member list is cached so that repeated reads copy nothing; adding or removing an entry
//! invalidates the cache.

use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Hlc, Origin};
use parking_lot::Mutex;

use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;
use crate::crdts::set::{self, Tags};
use crate::format::dot::Tag;
use crate::replica::store::accounting::ledger::{Ledger, Slot};
use crate::replica::store::accounting::owner_counts::OwnerCounts;
use crate::replica::store::authors::Authors;
use crate::types::limits::MAX_CACHED_MEMBERS;
use crate::types::values::Values;

#[derive(Debug)]
pub(crate) struct Members {
    pub(crate) entries: SegmentedMap<Tags>,
    counts: OwnerCounts,
    /// Has its own lock, because readers hold the state lock in shared mode.
    cache: Mutex<MemberCache>,
}

/// The cached member list.
#[derive(Debug, Default)]
struct MemberCache {
    list: Option<Values>,
    /// [`Authors::visibility_version`](crate::replica::store::authors::Authors::visibility_version) when it was
    /// made.
    visibility_version: u32,
}

impl Members {
    /// Creates an empty set that hashes members with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            entries: SegmentedMap::new(seed),
            counts: OwnerCounts::default(),
            cache: Mutex::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether readers see the member.
    pub(crate) fn contains(&self, member: &[u8], authors: &Authors) -> bool {
        self.entries
            .get(member)
            .is_some_and(|tags| any_visible(tags, authors))
    }

    /// As [`contains`](Self::contains), of a member that is about to be added.
    pub(crate) fn contains_for_write(&mut self, member: &[u8], authors: &Authors) -> bool {
        self.entries
            .lookup_for_write(member)
            .is_some_and(|tags| any_visible(tags, authors))
    }

    /// How many members readers see.
    pub(crate) fn len(&self, authors: &Authors) -> usize {
        self.counts
            .visible_count(self.entries.len(), authors, || self.iter(authors).count())
    }

    /// The members that readers see.
    pub(crate) fn iter<'a>(
        &'a self,
        authors: &'a Authors,
    ) -> impl Iterator<Item = &'a Blob> + Clone {
        self.entries
            .iter()
            .filter(|(_, tags)| any_visible(tags, authors))
            .map(|(member, _)| member)
    }

    /// The members that readers see, as a list to share.
    pub(crate) fn list(&self, authors: &Authors) -> Values {
        let copy = || Values::copies(self.iter(authors).map(|member| &**member));
        if self.entries.len() > Knob::CachedMembers.cap(MAX_CACHED_MEMBERS) {
            return copy();
        }
        let mut cache = self.cache.lock();
        if cache.visibility_version != authors.visibility_version() {
            *cache = MemberCache {
                list: None,
                visibility_version: authors.visibility_version(),
            };
        }
        cache.list.get_or_insert_with(copy).clone()
    }

    /// The latest write that readers see; decides between types.
    pub(crate) fn newest(&self, authors: &Authors) -> Option<(Hlc, Origin)> {
        self.entries
            .values()
            .flat_map(|tags| tags.iter())
            .filter(|tag| authors.is_visible(tag))
            .map(|tag| authors.write_order(tag))
            .max()
    }

    /// Adds a member; an earlier entry of the same origin and owner is replaced.
    pub(crate) fn add(&mut self, key: &[u8], member: &[u8], tag: Tag, ledger: &mut Ledger) {
        let (member, tags) = self.entries.entry_or_insert_with(member, Tags::default);
        let known = tags.len();
        if !set::add(tags, tag) {
            return;
        }
        let before = self.counts.owners(tags[..known].iter().copied());
        self.counts
            .replace(&before, self.counts.owners(tags.iter().copied()));
        // Even if the member is not new, an entry of another owner may show it again.
        self.cache.get_mut().list = None;
        ledger.entry_added(key, Slot::Member(member), &tag, 0);
        if self.counts.needs_recount(self.entries.len()) {
            self.recount();
        }
    }

    /// Puts an entry in place of an earlier one of the same origin and owner. Returns whether there
    /// is one.
    pub(crate) fn overwrite(&mut self, member: &[u8], tag: Tag) -> bool {
        let tags = self.entries.get_mut(member);
        tags.is_some_and(|tags| set::overwrite(tags, tag))
    }

    /// Removes a member's entries that match `should_remove`.
    pub(crate) fn drop_member(
        &mut self,
        key: &[u8],
        member: &[u8],
        should_remove: impl Fn(&Tag) -> bool,
        ledger: &mut Ledger,
    ) {
        let Some((name, tags)) = self.entries.entry_mut(member) else {
            return;
        };
        self.cache.get_mut().list = None;
        let before = self.counts.owners(tags.iter().copied());
        tags.retain(|tag| {
            let keep = !should_remove(tag);
            if !keep {
                ledger.entry_removed(key, Slot::Member(name), tag, 0);
            }
            keep
        });
        self.counts
            .replace(&before, self.counts.owners(tags.iter().copied()));
        if tags.is_empty() {
            self.entries.remove(member);
        }
    }

    /// Removes all entries that match `should_remove`.
    pub(crate) fn drop_entries(
        &mut self,
        key: &[u8],
        should_remove: impl Fn(&[u8], &Tag) -> bool,
        ledger: &mut Ledger,
    ) {
        self.cache.get_mut().list = None;
        self.entries.retain(|member, tags| {
            tags.retain(|tag| {
                let keep = !should_remove(member, tag);
                if !keep {
                    ledger.entry_removed(key, Slot::Member(member), tag, 0);
                }
                keep
            });
            !tags.is_empty()
        });
        self.recount();
    }

    fn recount(&mut self) {
        self.counts = OwnerCounts::of(
            self.entries.len(),
            self.entries.values().map(|tags| tags.iter().copied()),
        );
    }
}

pub(crate) fn any_visible(tags: &Tags, authors: &Authors) -> bool {
    set::contains(tags, |tag| authors.is_visible(tag))
}

//! The add-wins set CRDT: each member has one entry for each origin and owner whose addition has not been removed.
//!
//! A member is in the set while any of its entries is visible. Entries of different owners do not replace each other: a
//! player whom two servers add to a lobby stays until both are gone. The member list is cached so that repeated reads
//! copy nothing; adding or removing an entry invalidates the cache.

use headcount_cluster::knobs::Knob;
use headcount_cluster::{Hlc, Origin};
use parking_lot::Mutex;

use super::authors::Authors;
use super::ledger::{Ledger, Slot};
use super::owner_counts::{OwnerCounts, Owners};
use super::register::rank;
use crate::blob::Blob;
use crate::dot::Tag;
use crate::few::Few;
use crate::limits::MAX_KEPT_LIST;
use crate::rows::Rows;
use crate::values::Values;

/// The entries of one member.
pub(crate) type Tags = Few<Tag>;

#[derive(Debug)]
pub(crate) struct Members {
    pub(crate) rows: Rows<Tags>,
    counts: OwnerCounts,
    /// Has its own lock, because readers hold the state lock in shared mode.
    kept: Mutex<Kept>,
}

/// The cached member list.
#[derive(Debug, Default)]
struct Kept {
    list: Option<Values>,
    /// [`Authors::sight`](super::authors::Authors::sight) when it was made.
    sight: u32,
}

impl Members {
    /// Creates an empty set that hashes members with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self { rows: Rows::new(seed), counts: OwnerCounts::default(), kept: Mutex::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether readers see the member.
    pub(crate) fn contains(&self, member: &[u8], authors: &Authors) -> bool {
        self.rows.get(member).is_some_and(|tags| visible(tags, authors))
    }

    /// As [`contains`](Self::contains), of a member that is about to be added.
    pub(crate) fn aim(&mut self, member: &[u8], authors: &Authors) -> bool {
        self.rows.aim(member).is_some_and(|tags| visible(tags, authors))
    }

    /// How many members readers see.
    pub(crate) fn len(&self, authors: &Authors) -> usize {
        self.counts.visible(self.rows.len(), authors, || self.iter(authors).count())
    }

    /// The members that readers see.
    pub(crate) fn iter<'a>(&'a self, authors: &'a Authors) -> impl Iterator<Item = &'a Blob> + Clone {
        self.rows.iter().filter(|(_, tags)| visible(tags, authors)).map(|(member, _)| member)
    }

    /// The members that readers see, as a list to share.
    pub(crate) fn list(&self, authors: &Authors) -> Values {
        let copy = || Values::copies(self.iter(authors).map(|member| &**member));
        if self.rows.len() > Knob::KeptListMembers.cap(MAX_KEPT_LIST) {
            return copy();
        }
        let mut kept = self.kept.lock();
        if kept.sight != authors.sight() {
            *kept = Kept { list: None, sight: authors.sight() };
        }
        kept.list.get_or_insert_with(copy).clone()
    }

    /// The latest write that readers see; decides between types.
    pub(crate) fn newest(&self, authors: &Authors) -> Option<(Hlc, Origin)> {
        self.rows
            .values()
            .flat_map(|tags| tags.iter())
            .filter(|tag| authors.sees(tag))
            .map(|tag| rank(tag, authors))
            .max()
    }

    /// Adds a member; an earlier entry of the same origin and owner is replaced.
    pub(crate) fn add(&mut self, key: &[u8], member: &[u8], tag: Tag, ledger: &mut Ledger) {
        if let Some(tags) = self.rows.get_mut(member) {
            if let Some(known) = tags.iter_mut().find(|known| known.origin == tag.origin && known.owner == tag.owner) {
                if tag.succeeds(known) {
                    *known = tag;
                }
                return;
            }
            let before = self.counts.owners(tags.iter().copied());
            tags.push(tag);
            self.counts.replace(&before, self.counts.owners(tags.iter().copied()));
            // An entry of another owner may show a member that was hidden.
            self.kept.get_mut().list = None;
        } else {
            self.kept.get_mut().list = None;
            self.rows.insert(member, Few::One(tag));
            self.counts.replace(&Owners::new(), self.counts.owners([tag]));
            if self.counts.is_due(self.rows.len()) {
                self.recount();
            }
        }
        ledger.added(key, Slot::Member(member), &tag, 0);
    }

    /// Puts an entry in place of an earlier one of the same origin and owner. Returns whether there is one.
    pub(crate) fn renew(&mut self, member: &[u8], tag: Tag) -> bool {
        let tags = self.rows.get_mut(member);
        let known = tags.and_then(|tags| tags.iter_mut().find(|known| tag.succeeds(known)));
        known.map(|known| *known = tag).is_some()
    }

    /// Removes a member's entries that match `should_remove`.
    pub(crate) fn drop_member(
        &mut self,
        key: &[u8],
        member: &[u8],
        doomed: impl Fn(&Tag) -> bool,
        ledger: &mut Ledger,
    ) {
        let Some(tags) = self.rows.get_mut(member) else { return };
        self.kept.get_mut().list = None;
        let before = self.counts.owners(tags.iter().copied());
        tags.retain(|tag| {
            let keep = !doomed(tag);
            if !keep {
                ledger.removed(key, Slot::Member(member), tag, 0);
            }
            keep
        });
        self.counts.replace(&before, self.counts.owners(tags.iter().copied()));
        if tags.is_empty() {
            self.rows.remove(member);
        }
    }

    /// Removes all entries that match `should_remove`.
    pub(crate) fn drop_rows(&mut self, key: &[u8], doomed: impl Fn(&[u8], &Tag) -> bool, ledger: &mut Ledger) {
        self.kept.get_mut().list = None;
        self.rows.retain(|member, tags| {
            tags.retain(|tag| {
                let keep = !doomed(member, tag);
                if !keep {
                    ledger.removed(key, Slot::Member(member), tag, 0);
                }
                keep
            });
            !tags.is_empty()
        });
        self.recount();
    }

    fn recount(&mut self) {
        self.counts = OwnerCounts::of(self.rows.len(), self.rows.values().map(|tags| tags.iter().copied()));
    }
}

pub(crate) fn visible(tags: &Tags, authors: &Authors) -> bool {
    tags.iter().any(|tag| authors.sees(tag))
}

//! Entry authors and visibility.
//!
//! Entries refer to their authors by index. Shared entries are always visible. An ephemeral entry is visible only while
//! its author is Up.

use headcount_cluster::Origin;

use crate::dot::{OriginIx, Owner, Tag};
use crate::life::Age;

/// The visibility of an author's ephemeral entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// They are shown.
    Up,
    /// They are hidden. This is also the state of an author that the membership layer has not reported yet.
    Hidden {
        /// Since when.
        since: Age,
    },
    /// They are dropped and never accepted again.
    Gone,
}

#[derive(Debug)]
struct Author {
    origin: Origin,
    standing: Standing,
    /// Whether it is Gone and all that it owned is dropped.
    is_bare: bool,
}

/// All authors, by their indices.
#[derive(Debug, Default)]
pub(crate) struct Authors {
    list: Vec<Author>,
    /// The number of authors that may own hidden entries. Zero enables the fast path in which every entry is visible.
    veiled: usize,
    /// Visibility version: increases whenever entries become visible or hidden, which invalidates cached reads.
    sight: u32,
}

impl Authors {
    /// Assigns a new or reused index to an author. An author that is already Gone owns nothing here.
    pub(crate) fn enter(&mut self, ix: OriginIx, origin: Origin, standing: Standing) {
        let is_bare = standing == Standing::Gone;
        let author = Author { origin, standing, is_bare };
        match self.list.get_mut(ix.index()) {
            Some(place) => *place = author,
            None => self.list.push(author),
        }
        self.veiled += usize::from(!is_bare);
    }

    /// Records that all of a Gone author's ephemeral entries have been dropped. It can add no more.
    pub(crate) fn set_bare(&mut self, ix: OriginIx) {
        if !std::mem::replace(&mut self.list[ix.index()].is_bare, true) {
            self.veiled -= 1;
        }
    }

    pub(crate) fn set_standing(&mut self, ix: OriginIx, standing: Standing) {
        let author = &mut self.list[ix.index()];
        let (was_up, is_up) = (author.standing == Standing::Up, standing == Standing::Up);
        author.standing = standing;
        self.veiled = self.veiled + usize::from(was_up) - usize::from(is_up);
        self.sight = self.sight.wrapping_add(u32::from(was_up != is_up));
    }

    /// The cluster-wide identifier of the author with this index.
    pub(crate) fn name(&self, ix: OriginIx) -> Origin {
        self.list[ix.index()].origin
    }

    pub(crate) fn standing(&self, ix: OriginIx) -> Standing {
        self.list[ix.index()].standing
    }

    /// Whether some entries may be invisible.
    pub(crate) fn any_veiled(&self) -> bool {
        self.veiled > 0
    }

    /// The visibility version, which changes whenever entries become visible or hidden.
    pub(crate) fn sight(&self) -> u32 {
        self.sight
    }

    /// Whether readers see an entry: it is shared, or its owner is Up.
    pub(crate) fn sees(&self, tag: &Tag) -> bool {
        tag.owner.is_shared() || self.standing(tag.origin) == Standing::Up
    }

    /// Whether entries of this owner may still be added.
    pub(crate) fn admits(&self, author: OriginIx, owner: Owner) -> bool {
        owner.is_shared() || self.standing(author) != Standing::Gone
    }
}

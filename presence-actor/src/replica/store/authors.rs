//! Entry authors and visibility.
//!
//! Entries refer to their authors by index. Shared entries are always visible. An ephemeral entry
//! is visible only while its author is Up or, if a client owns it or it has a reconnect window, for a
//! grace period afterwards.

use std::time::Duration;

use headcount_cluster::{Hlc, Origin};

use crate::format::dot::{OriginIx, Owner, Tag};
use crate::telemetry::uptime::Uptime;

/// How long a Gone author's entry is kept after its reconnect window. An offline event takes its
/// metadata from there, also after a failover of the handler.
pub(crate) const RETENTION_AFTER_WINDOW: Duration = Duration::from_mins(1);

/// The visibility of an author's ephemeral entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OriginStatus {
    /// They are shown.
    Up,
    /// They are hidden. This is also the state of an author that the membership layer has not
    /// reported yet.
    Hidden {
        /// Since when.
        since: Uptime,
    },
    /// They are dropped and never accepted again.
    Gone,
}

#[derive(Debug)]
struct AuthorState {
    origin: Origin,
    status: OriginStatus,
    /// Whether it is Gone and all that it owned is dropped.
    is_purged: bool,
    /// Whether its clients' entries are shown although it is not Up.
    is_in_client_grace: bool,
    /// For how long it has not been Up, as far as reconnect windows have been advanced.
    lost_for: Duration,
}

/// All authors, by their indices.
#[derive(Debug, Default)]
pub(crate) struct Authors {
    list: Vec<AuthorState>,
    /// The number of authors that may own hidden entries. Zero enables the fast path in which every
    /// entry is visible.
    maybe_hidden: usize,
    /// Visibility version: increases whenever entries become visible or hidden, which invalidates
    /// cached reads.
    visibility_version: u32,
}

impl Authors {
    /// Assigns a new or reused index to an author. An author that is already Gone owns nothing
    /// here yet.
    pub(crate) fn register(&mut self, ix: OriginIx, origin: Origin, status: OriginStatus) {
        let is_purged = status == OriginStatus::Gone;
        let author = AuthorState {
            origin,
            status,
            is_purged,
            is_in_client_grace: false,
            lost_for: Duration::ZERO,
        };
        match self.list.get_mut(ix.index()) {
            Some(slot) => *slot = author,
            None => self.list.push(author),
        }
        self.maybe_hidden += usize::from(!is_purged);
    }

    /// Records that all of a Gone author's ephemeral entries have been dropped. It can add no more,
    /// except within their reconnect window.
    pub(crate) fn mark_purged(&mut self, ix: OriginIx) {
        if !std::mem::replace(&mut self.list[ix.index()].is_purged, true) {
            self.maybe_hidden -= 1;
        }
    }

    pub(crate) fn set_status(&mut self, ix: OriginIx, status: OriginStatus) {
        let author = &mut self.list[ix.index()];
        let (was_up, is_up) = (
            author.status == OriginStatus::Up,
            status == OriginStatus::Up,
        );
        author.status = status;
        if is_up {
            author.lost_for = Duration::ZERO;
        }
        self.maybe_hidden = self.maybe_hidden + usize::from(was_up) - usize::from(is_up);
        self.visibility_version = self
            .visibility_version
            .wrapping_add(u32::from(was_up != is_up));
    }

    pub(crate) fn set_client_grace(&mut self, ix: OriginIx, is_running: bool) {
        let was_running =
            std::mem::replace(&mut self.list[ix.index()].is_in_client_grace, is_running);
        self.visibility_version = self
            .visibility_version
            .wrapping_add(u32::from(was_running != is_running));
    }

    /// Advances an author's reconnect windows. `hides_entries` says whether one ends that has any.
    pub(crate) fn set_lost_for(&mut self, ix: OriginIx, lost_for: Duration, hides_entries: bool) {
        let author = &mut self.list[ix.index()];
        author.lost_for = lost_for;
        if hides_entries {
            // They may have arrived after the purge.
            self.maybe_hidden += usize::from(std::mem::take(&mut author.is_purged));
            self.visibility_version = self.visibility_version.wrapping_add(1);
        }
    }

    pub(crate) fn is_purged(&self, ix: OriginIx) -> bool {
        self.list[ix.index()].is_purged
    }

    pub(crate) fn lost_for(&self, ix: OriginIx) -> Duration {
        self.list[ix.index()].lost_for
    }

    /// Whether an author's client entries are shown although it is not Up.
    pub(crate) fn is_in_client_grace(&self, ix: OriginIx) -> bool {
        self.list[ix.index()].is_in_client_grace
    }

    /// Whether an owner's entries are shown although its node is not Up.
    fn has_grace(&self, author: OriginIx, owner: Owner) -> bool {
        match owner.window() {
            Some(window) => self.lost_for(author) < window,
            None => owner.is_client() && self.is_in_client_grace(author),
        }
    }

    /// Whether an owner's entries are kept although its node is Gone.
    pub(crate) fn retains(&self, author: OriginIx, owner: Owner) -> bool {
        match owner.window() {
            Some(window) => self.lost_for(author) < window + RETENTION_AFTER_WINDOW,
            None => self.has_grace(author, owner),
        }
    }

    /// The cluster-wide identifier of the author with this index.
    pub(crate) fn name(&self, ix: OriginIx) -> Origin {
        self.list[ix.index()].origin
    }

    /// An entry's [rank among concurrent writes](Tag::write_order).
    pub(crate) fn write_order(&self, tag: &Tag) -> (Hlc, Origin) {
        tag.write_order(|ix| self.name(ix))
    }

    pub(crate) fn status(&self, ix: OriginIx) -> OriginStatus {
        self.list[ix.index()].status
    }

    /// Whether some entries may be invisible.
    pub(crate) fn may_hide_entries(&self) -> bool {
        self.maybe_hidden > 0
    }

    /// The visibility version, which changes whenever entries become visible or hidden.
    pub(crate) fn visibility_version(&self) -> u32 {
        self.visibility_version
    }

    /// Whether readers see an entry: it is shared, or its owner is Up or in its grace period.
    #[inline]
    pub(crate) fn is_visible(&self, tag: &Tag) -> bool {
        self.shows(tag.origin, tag.owner)
    }

    /// The same for all entries of an owner.
    #[inline]
    pub(crate) fn shows(&self, author: OriginIx, owner: Owner) -> bool {
        owner.is_shared()
            || self.status(author) == OriginStatus::Up
            || self.has_grace(author, owner)
    }

    /// Whether the session with this entry has lost its connection or its node.
    #[inline]
    pub(crate) fn is_away(&self, author: OriginIx, owner: Owner) -> bool {
        owner.is_shared() || owner.window().is_some() && self.status(author) != OriginStatus::Up
    }

    /// Whether entries of this owner may still be added.
    pub(crate) fn can_add(&self, author: OriginIx, owner: Owner) -> bool {
        owner.is_shared()
            || self.status(author) != OriginStatus::Gone
            || self.has_grace(author, owner)
    }
}

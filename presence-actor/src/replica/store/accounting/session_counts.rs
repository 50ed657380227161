//! Counts of tracked sessions and of their topics, so that metrics need neither a scan nor an index.
//!
//! A session is an ephemeral field of a topic's hash. Sessions are counted by their origin, so the
//! counts stay valid when a node goes Down or returns. An origin's clients are counted separately,
//! because their entries are hidden later.

use std::collections::BTreeMap;

use crate::format::dot::{OriginIx, Tag};
use crate::replica::presences::keys::KEY_PREFIX;
use crate::replica::store::authors::{Authors, OriginStatus};

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionCounts {
    /// By origin, and by whether clients own them. No count is zero.
    sessions: BTreeMap<(OriginIx, bool), usize>,
    topics: usize,
}

impl SessionCounts {
    pub(super) fn key_added(&mut self, key: &[u8]) {
        self.topics += usize::from(key.starts_with(KEY_PREFIX));
    }

    pub(super) fn key_removed(&mut self, key: &[u8]) {
        self.topics -= usize::from(key.starts_with(KEY_PREFIX));
    }

    /// Records a new ephemeral field of any key.
    pub(super) fn field_added(&mut self, key: &[u8], tag: &Tag) {
        if key.starts_with(KEY_PREFIX) {
            let owner = (tag.origin, tag.owner.is_client());
            *self.sessions.entry(owner).or_default() += 1;
        }
    }

    /// Records the removal of an ephemeral field of any key.
    pub(super) fn field_removed(&mut self, key: &[u8], tag: &Tag) {
        if key.starts_with(KEY_PREFIX) {
            let owner = (tag.origin, tag.owner.is_client());
            let count = self.sessions.entry(owner).or_default();
            *count -= 1;
            if *count == 0 {
                self.sessions.remove(&owner);
            }
        }
    }

    /// The stored topics, including those whose sessions are all hidden.
    pub(crate) fn topics(&self) -> usize {
        self.topics
    }

    /// The stored sessions, including hidden ones.
    pub(crate) fn stored(&self) -> usize {
        self.sessions.values().sum()
    }

    /// The numbers of sessions that readers see. An origin may be listed twice.
    pub(crate) fn visible(&self, authors: &Authors) -> impl Iterator<Item = (OriginIx, usize)> {
        (self.sessions.iter()).filter_map(|(&(origin, is_client), &count)| {
            let is_visible = authors.status(origin) == OriginStatus::Up
                || (is_client && authors.is_in_client_grace(origin));
            is_visible.then_some((origin, count))
        })
    }
}

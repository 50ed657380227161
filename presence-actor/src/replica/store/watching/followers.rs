//! The followers of a presence topic's players, so that a change wakes only those who follow it.

use std::collections::{BTreeMap, BTreeSet};

use super::presence_watches::{Invalidation, Invalidations};
use crate::collections::blob::Blob;
use crate::replica::presences::keys::parse_field;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FollowerId(pub(super) u64);

#[derive(Debug, Default)]
pub(crate) struct Followers {
    pub(super) queues: BTreeMap<FollowerId, Invalidations>,
    /// By tracking key. One set for all keys takes less memory than a collection for each.
    follows: BTreeSet<(Blob, FollowerId)>,
}

impl Followers {
    /// Returns the key as it is stored, which all of its followers share.
    pub(crate) fn follow(&mut self, key: &Blob, follower: FollowerId) -> Blob {
        let known = self.follows_of(key).next().map(|(key, _)| key);
        let key = known.unwrap_or(key).clone();
        self.follows.insert((key.clone(), follower));
        key
    }

    pub(crate) fn unfollow(&mut self, key: Blob, follower: FollowerId) {
        self.follows.remove(&(key, follower));
    }

    /// Notifies the followers of a field's player, or with `None` all. Returns how many
    /// invalidations were dropped from full queues.
    pub(super) fn invalidate(&self, field: Option<&Blob>) -> usize {
        let Some(field) = field else {
            let queues = self.queues.values();
            return queues.map(|queue| queue.push(Invalidation::All)).sum();
        };
        let Some((_, key)) = parse_field(field) else {
            return 0;
        };
        (self.follows_of(&key.into()))
            .map(|(key, follower)| self.queues[follower].push(Invalidation::One(key.clone())))
            .sum()
    }

    fn follows_of(&self, key: &Blob) -> impl Iterator<Item = &(Blob, FollowerId)> + use<'_> {
        let with = |id| (key.clone(), FollowerId(id));
        self.follows.range(with(0)..=with(u64::MAX))
    }
}

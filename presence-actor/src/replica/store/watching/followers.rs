//! The followers of a presence topic's players, so that a change wakes only those who follow it.

use slab::Slab;
use smallvec::SmallVec;

use super::presence_watches::{Invalidation, Invalidations};
use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;
use crate::collections::work;
use crate::replica::presences::keys::parse_field;

/// Unique among a topic's current followers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FollowerId(u32);

#[derive(Debug)]
pub(crate) struct Followers {
    queues: Slab<Invalidations>,
    /// By tracking key, in ascending order.
    follows: SegmentedMap<SmallVec<FollowerId, 4>>,
}

impl Followers {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            queues: Slab::new(),
            follows: SegmentedMap::new(seed),
        }
    }

    pub(super) fn add(&mut self, queue: Invalidations) -> FollowerId {
        FollowerId(self.queues.insert(queue) as u32)
    }

    /// Returns whether it was listed.
    pub(super) fn remove(&mut self, follower: FollowerId) -> bool {
        self.queues.try_remove(follower.0 as usize).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(super) fn queues(&self) -> impl Iterator<Item = &Invalidations> {
        self.queues.iter().map(|(_, queue)| queue)
    }

    /// Returns the key as it is stored, which all of its followers share.
    pub(crate) fn follow(&mut self, key: &[u8], follower: FollowerId) -> Blob {
        let (key, followers) = self.follows.entry_or_insert_with(key, SmallVec::new);
        if let Err(index) = followers.binary_search(&follower) {
            followers.insert(index, follower);
        }
        key.clone()
    }

    pub(crate) fn unfollow(&mut self, key: &[u8], follower: FollowerId) {
        let Some(followers) = self.follows.get_mut(key) else {
            return;
        };
        if let Ok(index) = followers.binary_search(&follower) {
            followers.remove(index);
        }
        if followers.is_empty() {
            self.follows.remove(key);
        }
    }

    /// Notifies the followers of a field's player, or with `None` all. Returns their number, and
    /// how many invalidations were dropped from full queues.
    pub(super) fn invalidate(&self, field: Option<&Blob>) -> (usize, usize) {
        let Some(field) = field else {
            let dropped = self.queues().map(|queue| queue.push(Invalidation::All));
            return (self.queues.len(), dropped.sum());
        };
        let followed = parse_field(field).and_then(|(_, key)| self.follows.get_key_value(key));
        let Some((key, followers)) = followed else {
            return (0, 0);
        };
        let queues = work::counted(followers.iter()).map(|it| &self.queues[it.0 as usize]);
        let dropped = queues.map(|queue| queue.push(Invalidation::One(key.clone())));
        (followers.len(), dropped.sum())
    }
}

//! A reader of some players of a topic.
//!
//! The core tells it which of its players may have changed, and it reads those from the index. It
//! keeps a digest of each player's sessions, not a copy, so that a friends list takes little memory.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};

use headcount_cluster::primitives::knobs::Knob;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::copies::Source;
use super::player_changes::PlayerChanges;
use super::player_stream::LocalTopic;
use super::queries::{query, query_built};
use crate::api::handle::Shared;
use crate::collections::blob::Blob;
use crate::replica::presences::Present;
use crate::replica::presences::keys::{KEY_PREFIX, topic_key};
use crate::replica::store::accounting::index_memory::IndexMemory;
use crate::replica::store::watching::followers::FollowerId;
use crate::replica::store::watching::presence_watches::{Invalidation, Invalidations};
use crate::types::error::{Error, Result};

/// How many players are added, read or removed in one lock acquisition.
const PLAYERS_PER_SLICE: usize = 1024;

/// The memory of a followed key in a follower and in the core, without a long key's allocation.
const FOLLOW_BYTES: usize = 80;

/// `T` is what its owner stores with each key.
pub(super) struct Follower<T = ()> {
    shared: Weak<Shared>,
    hash_key: Blob,
    id: FollowerId,
    invalidations: Invalidations,
    reported: BTreeMap<Blob, Followed<T>>,
    has_reported: bool,
    key_bytes: usize,
    memory: IndexMemory,
    source: Source,
    /// The added players whom the source may still be reading. The next update must have them.
    unread: Vec<Blob>,
}

#[derive(Default)]
pub(super) struct Followed<T> {
    /// The digest of the sessions last reported, if there were any.
    digest: Option<NonZeroU64>,
    pub(super) data: T,
}

impl<T: Default> Follower<T> {
    /// It queues `watcher_queue` invalidations, or `min_queue` if that is more.
    pub(super) async fn open(local: &LocalTopic, keys: &[Blob], min_queue: usize) -> Result<Self> {
        let shared = local.presence.shared();
        let hash_key = Blob::from(&topic_key(&local.topic)[..]);
        let (added, memory) = shared.write(|state, _| {
            let replica = &mut state.replica;
            (
                replica.add_follower(&hash_key, min_queue),
                replica.index_memory(),
            )
        });
        let (id, invalidations) = added?;
        let mut follower = Self {
            shared: Arc::downgrade(shared),
            hash_key,
            id,
            invalidations,
            reported: BTreeMap::new(),
            has_reported: false,
            key_bytes: 0,
            memory,
            source: local.source.clone(),
            unread: Vec::new(),
        };
        query(shared, |_| ()).await?;
        for slice in slices(keys) {
            follower.register(slice)?;
        }
        // A map that is built from a list has full nodes.
        follower.reported = std::mem::take(&mut follower.reported).into_iter().collect();
        Ok(follower)
    }

    /// Follows one more key. The next item has its sessions, if there are any.
    pub(super) fn add(&mut self, key: Blob) -> Result<()> {
        if !self.reported.contains_key(&key) {
            self.register(std::slice::from_ref(&key))?;
            self.invalidations.push(Invalidation::One(key));
        }
        Ok(())
    }

    /// Stops following a key, and wakes the stream. Returns whether it was reported as present.
    pub(super) fn remove(&mut self, key: Blob) -> bool {
        let Some(was_present) = self.reported.get(&key).map(Followed::is_present) else {
            return false;
        };
        self.forget(std::slice::from_ref(&key));
        self.invalidations.push(Invalidation::One(key));
        was_present
    }

    /// Stops following these keys, all of which it must follow.
    pub(super) fn forget(&mut self, keys: &[Blob]) {
        for key in keys {
            self.reported.remove(key);
            self.key_bytes -= memory_of(key);
        }
        self.memory.set(self.key_bytes);
        self.unregister(keys);
    }

    /// Also returns the key as it is stored.
    pub(super) fn followed_mut(&mut self, key: &Blob) -> Option<(&Blob, &mut Followed<T>)> {
        self.reported.range_mut::<Blob, _>(key..=key).next()
    }

    pub(super) fn register(&mut self, keys: &[Blob]) -> Result<()> {
        let shared = self.shared.upgrade().ok_or(Error::Closed)?;
        let mut added = Vec::new();
        shared.write(|state, _| {
            state.replica.check_follows(keys)?;
            let followers = state.replica.followers_mut(&self.hash_key);
            for key in keys {
                if !self.reported.contains_key(key) {
                    self.key_bytes += memory_of(key);
                    let stored = followers.follow(key, self.id);
                    added.extend(self.source.is_some().then(|| stored.clone()));
                    self.reported.insert(stored, Followed::default());
                }
            }
            self.memory.set(self.key_bytes);
            Ok::<_, Error>(())
        })?;
        self.source.as_ref().inspect(|it| it.follow(&added));
        self.unread.append(&mut added);
        Ok(())
    }

    /// Ready once the source has read the added players.
    pub(super) fn poll_added(&mut self, waker: &Waker) -> Poll<()> {
        while let Some((source, player)) = self.source.as_ref().zip(self.unread.last()) {
            ready!(source.poll_read(player, waker));
            self.unread.pop();
        }
        self.unread.shrink_to_fit();
        Poll::Ready(())
    }

    pub(super) fn poll_next(&mut self, waker: &Waker) -> Poll<Option<PlayerChanges>> {
        ready!(self.poll_added(waker));
        let mut changes = PlayerChanges {
            is_snapshot: !std::mem::replace(&mut self.has_reported, true),
            ..PlayerChanges::default()
        };
        let (mut keys, mut is_all_outdated) = (Vec::new(), changes.is_snapshot);
        let mut context = Context::from_waker(waker);
        let has_ended = loop {
            match self.invalidations.poll_next(&mut context) {
                Poll::Ready(Some(Invalidation::One(key))) => keys.push(key),
                Poll::Ready(Some(Invalidation::All)) => is_all_outdated = true,
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            }
        };
        if is_all_outdated {
            keys = self.reported.keys().cloned().collect();
        }
        keys.sort_unstable();
        keys.dedup();
        for slice in slices(&keys) {
            // A node that has stopped reports no more changes.
            for (key, sessions) in slice.iter().zip(self.read(slice).unwrap_or_default()) {
                self.compare(key, sessions, &mut changes);
            }
        }
        if changes.is_reported() {
            Poll::Ready(Some(changes))
        } else if has_ended {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    }

    pub(super) fn read(&self, keys: &[Blob]) -> Result<Vec<Vec<Present>>> {
        let shared = self.shared.upgrade().ok_or(Error::Closed)?;
        let topic = &self.hash_key[KEY_PREFIX.len()..];
        query_built(&shared, |queries| {
            let read = queries.player_reader(topic);
            keys.iter().map(|key| read(key)).collect()
        })
    }

    pub(super) fn compare(
        &mut self,
        key: &Blob,
        sessions: Vec<Present>,
        changes: &mut PlayerChanges,
    ) {
        let Some(reported) = self.reported.get_mut(key) else {
            return;
        };
        let current = digest(&sessions);
        let before = std::mem::replace(&mut reported.digest, current);
        if before == current {
            return;
        }
        let key = key.to_bytes();
        if current.is_none() {
            return changes.gone.push(key);
        }
        if before.is_none() {
            changes.arrived.push(key.clone());
        }
        changes.players.insert(key, sessions);
    }
}

impl<T> Follower<T> {
    fn unregister(&self, keys: &[Blob]) {
        self.source.as_ref().inspect(|it| it.unfollow(keys));
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        for slice in slices(keys) {
            shared.write(|state, _| {
                let followers = state.replica.followers_mut(&self.hash_key);
                for key in slice {
                    followers.unfollow(key, self.id);
                }
            });
        }
    }
}

impl<T> Drop for Follower<T> {
    fn drop(&mut self) {
        let keys: Vec<Blob> = std::mem::take(&mut self.reported).into_keys().collect();
        self.unregister(&keys);
        if let Some(shared) = self.shared.upgrade() {
            shared.write(|state, _| state.replica.remove_follower(&self.hash_key, self.id));
        }
    }
}

impl<T> Followed<T> {
    pub(super) fn is_present(&self) -> bool {
        self.digest.is_some()
    }
}

/// Divides keys into those of each lock acquisition.
pub(super) fn slices(keys: &[Blob]) -> impl Iterator<Item = &[Blob]> {
    keys.chunks(Knob::SliceEntries.cap(PLAYERS_PER_SLICE))
}

/// Counts a long key for each follower, although they share it.
fn memory_of(key: &Blob) -> usize {
    FOLLOW_BYTES + Blob::heap_bytes(key.len())
}

/// `None` for no sessions.
fn digest(sessions: &[Present]) -> Option<NonZeroU64> {
    let hash = sessions.iter().fold(0, |seed, session| {
        let seed = seed ^ u64::from(session.is_away);
        let seed = xxh3_64_with_seed(&session.reference.stored().digits(), seed);
        xxh3_64_with_seed(&session.meta, seed)
    });
    (!sessions.is_empty()).then(|| NonZeroU64::new(hash).unwrap_or(NonZeroU64::MIN))
}

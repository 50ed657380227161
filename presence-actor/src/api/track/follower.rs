//! A stream of some players of a topic, such as a friends list.
//!
//! It is told which of its players may have changed, and reads those from the table that the topic's followers
//! share. It keeps a digest of each, not a copy, so that it takes little memory.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use foldhash::fast::FixedState;
use smallvec::SmallVec;

use super::followed_topic::{FollowedTopic, slices};
use super::player_changes::PlayerChanges;
use super::player_stream::LocalTopic;
use super::queries::query;
use crate::collections::blob::Blob;
use crate::replica::presences::player::Digest;
use crate::replica::store::watching::follow_table::SlotId;
use crate::replica::store::watching::followers::{FollowerId, Followers, Signal};
use crate::types::error::Result;

/// The followed players of a topic.
#[allow(missing_debug_implementations)] // its wrapper has one
pub struct FollowedPlayers {
    topic: FollowedTopic,
    followers: Arc<Followers>,
    id: FollowerId,
    signal: Arc<Signal>,
    /// Each followed player as last reported, if they had a session.
    reported: HashMap<SlotId, Option<Digest>, FixedState>,
    has_reported: bool,
    /// The players who were listed when they were removed, and have not been reported as gone.
    unfollowed: BTreeSet<Blob>,
    count: usize,
}

// A roster's `Follower` documents the methods.
#[allow(missing_docs, clippy::missing_errors_doc)]
impl FollowedPlayers {
    pub async fn open(local: LocalTopic, keys: &[Blob]) -> Result<Self> {
        let (shared, topic) = (local.presence.shared(), FollowedTopic::new(&local));
        let followers = shared.write_topics(|state| state.replica.add_follower(&topic.hash_key))?;
        let (id, signal) = followers.lock().add();
        let mut follower = Self {
            topic,
            followers,
            id,
            signal,
            reported: HashMap::with_capacity_and_hasher(keys.len(), FixedState::default()),
            has_reported: false,
            unfollowed: BTreeSet::new(),
            count: 0,
        };
        query(shared, |_| ()).await?;
        slices(keys).try_for_each(|slice| follower.follow(slice))?;
        Ok(follower)
    }

    pub fn add(&mut self, key: &[u8]) -> Result<()> {
        self.follow(&[key.into()])
    }

    pub fn remove(&mut self, key: &[u8]) {
        let slot = self.followers.lock().table.find(key);
        let Some((slot, digest)) = slot.and_then(|it| self.reported.remove_entry(&it)) else {
            return;
        };
        self.unfollowed.extend(digest.map(|_| key.into()));
        self.followers.lock().notify(self.id, slot);
        self.unfollow(&[slot]);
    }

    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<PlayerChanges>> {
        ready!(self.topic.poll_added(context.waker()));
        self.followers.dispatch();
        if self.signal.poll(context.waker()) || !self.has_reported {
            let changes = self.read_changes();
            if changes.is_reported() {
                return Poll::Ready(Some(changes.counted(&mut self.count)));
            }
        }
        if self.followers.is_closed() {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    }

    fn follow(&mut self, keys: &[Blob]) -> Result<()> {
        self.topic.check(keys)?;
        let (mut directory, mut added) = (self.followers.lock(), Vec::new());
        for key in keys {
            if let Some(slot) = directory.table.follow(key, self.id) {
                self.reported.insert(slot, None);
                added.extend(self.topic.has_source().then(|| key.clone()));
                if self.has_reported {
                    directory.notify(self.id, slot);
                }
            }
        }
        directory.table.account();
        drop(directory);
        self.topic.add(added);
        Ok(())
    }

    fn unfollow(&self, slots: &[SlotId]) {
        let (mut directory, mut removed) = (self.followers.lock(), Vec::new());
        for &slot in slots {
            let key = || directory.table.slot(slot).key.clone();
            removed.extend(self.topic.has_source().then(key));
            directory.table.unfollow(slot, self.id);
        }
        directory.table.account();
        drop(directory);
        self.topic.remove(&removed);
    }

    fn read_changes(&mut self) -> PlayerChanges {
        let mut changes = PlayerChanges {
            is_snapshot: !std::mem::replace(&mut self.has_reported, true),
            ..PlayerChanges::default()
        };
        let mut slots: SmallVec<SlotId, 8> = self.followers.lock().take_changed(self.id);
        if changes.is_snapshot {
            slots = self.reported.keys().copied().collect();
        } else {
            slots.retain(|it| self.reported.contains_key(it));
            slots.sort_unstable();
            slots.dedup();
        }
        for slice in slices(&slots) {
            let table = &mut self.followers.lock().table;
            // A node that has stopped reports no more changes.
            if self.topic.refresh(table, slice).is_err() {
                break;
            }
            for id in slice {
                let slot = table.slot(*id);
                let digest = slot.player.as_ref().map(|it| it.digest);
                let before = self.reported.insert(*id, digest).flatten();
                if before != digest {
                    // A player who is followed again has stayed in the reader's list.
                    let was_listed = before.is_some() || self.unfollowed.remove(&slot.key);
                    changes.push(&slot.key, was_listed, slot.player.as_ref());
                }
            }
        }
        changes.gone.extend(std::mem::take(&mut self.unfollowed));
        changes.gone.sort_unstable();
        (changes.players).sort_unstable_by(|a, b| a.player.key.cmp(&b.player.key));
        changes
    }
}

impl Drop for FollowedPlayers {
    fn drop(&mut self) {
        let slots: Vec<SlotId> = self.reported.keys().copied().collect();
        slices(&slots).for_each(|slice| self.unfollow(slice));
        self.followers.lock().remove(self.id);
        if let Some(shared) = self.topic.shared.upgrade() {
            shared.write_topics(|state| state.replica.remove_follower(&self.topic.hash_key));
        }
    }
}

//! Followers of one topic that share a stream, so that a change crosses into JavaScript once for all.
//!
//! The group has a table of its own, and is woken under the state lock, so no later message overtakes a change.
//! Invariant: after the updates so far, all members that follow a player know the table's sessions of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use super::followed_topic::{FollowedTopic, slices};
use super::player_stream::LocalTopic;
use super::queries::query;
use crate::collections::blob::Blob;
use crate::replica::presences::Player;
use crate::replica::store::watching::follow_table::{FollowTable, SlotId};
use crate::replica::store::watching::presence_watches::{Invalidation, Invalidations};
use crate::types::error::Result;

/// The caller's number for a follower in a group.
type MemberId = u64;

/// Followers that share a stream of [`GroupUpdate`]s, and count as one watch.
#[allow(missing_debug_implementations)] // its contents are players' data
pub struct FollowerGroup {
    topic: FollowedTopic,
    invalidations: Invalidations,
    table: FollowTable<MemberId>,
    slots_of: BTreeMap<MemberId, BTreeSet<SlotId>>,
    updates: VecDeque<GroupUpdate>,
    /// The stream's waker, which must stay registered when a call reads the invalidations.
    waker: Waker,
}

/// One update for each member that it names.
#[derive(Debug)]
pub struct GroupUpdate {
    /// The member whose first update this is.
    pub snapshot_of: Option<MemberId>,
    /// Sorted by key, with at most one for each.
    pub changes: Vec<GroupChange>,
}

/// A change of one player.
#[derive(Debug)]
pub struct GroupChange {
    /// The player's key.
    pub key: Blob,
    /// `None` if they have gone, or are no longer followed.
    pub player: Option<Arc<Player>>,
    /// Whether these members did not list the player before.
    pub has_arrived: bool,
    /// The members that get the change.
    pub members: Vec<MemberId>,
}

impl FollowerGroup {
    /// Opens a group without members. It may wait for the presence index.
    pub async fn open(local: LocalTopic) -> Result<Self> {
        let (shared, topic) = (local.presence.shared(), FollowedTopic::new(&local));
        query(shared, |_| ()).await?;
        let (invalidations, memory) = shared.write_topics(|state| {
            let replica = &mut state.replica;
            (
                replica.add_follower_group(&topic.hash_key),
                replica.index_memory(),
            )
        });
        Ok(Self {
            topic,
            invalidations: invalidations?,
            table: FollowTable::new(memory),
            slots_of: BTreeMap::new(),
            updates: VecDeque::new(),
            waker: Waker::noop().clone(),
        })
    }

    /// Makes a member follow more keys. A new member gets a snapshot. After an error, the group
    /// follows what it did before.
    pub fn add(&mut self, member: MemberId, keys: &[impl AsRef<[u8]>]) -> Result<()> {
        self.distribute_changes();
        let keys: Vec<Blob> = keys.iter().map(|key| key.as_ref().into()).collect();
        let mut added = Vec::with_capacity(keys.len());
        let followed = slices(&keys).try_for_each(|slice| self.follow(member, slice, &mut added));
        followed.inspect_err(|_| self.release(member, &added))?;
        let arrivals = added.iter().filter_map(|it| {
            let slot = self.table.slot(*it);
            let player = Some(slot.player.clone()?);
            Some(GroupChange::for_member(member, &slot.key, player))
        });
        let snapshot_of = (!self.slots_of.contains_key(&member)).then_some(member);
        self.push(snapshot_of, arrivals.collect());
        match self.slots_of.get_mut(&member) {
            Some(known) => known.extend(added),
            None => drop(self.slots_of.insert(member, added.into_iter().collect())),
        }
        Ok(())
    }

    /// Appends the slots that the member did not follow yet to `added`, and reads those that are new.
    fn follow(&mut self, member: MemberId, keys: &[Blob], added: &mut Vec<SlotId>) -> Result<()> {
        self.topic.check(keys)?;
        let first = added.len();
        added.extend(keys.iter().filter_map(|key| self.table.follow(key, member)));
        self.table.account();
        self.topic.add(self.exclusive_keys(&added[first..]));
        self.topic.refresh(&mut self.table, &added[first..])
    }

    /// Makes a member stop following a key. If it lists that player, they are reported as gone.
    pub fn remove(&mut self, member: MemberId, key: &[u8]) {
        let found = self.table.find(key).zip(self.slots_of.get_mut(&member));
        let Some(id) = found.and_then(|(id, known)| known.take(&id)) else {
            return;
        };
        let slot = self.table.slot(id);
        if slot.player.is_some() {
            self.push(None, vec![GroupChange::for_member(member, &slot.key, None)]);
        }
        self.release(member, &[id]);
    }

    /// Removes a member with all its keys.
    pub fn leave(&mut self, member: MemberId) {
        let slots = self.slots_of.remove(&member).unwrap_or_default();
        self.release(member, &Vec::from_iter(slots));
    }

    /// Takes an update that [`add`](Self::add) or [`remove`](Self::remove) has caused. They do not
    /// wake the stream.
    pub fn take_update(&mut self) -> Option<GroupUpdate> {
        self.updates.pop_front()
    }

    /// Polls the stream, which ends with the node.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<GroupUpdate>> {
        self.waker.clone_from(context.waker());
        if self.updates.is_empty() {
            ready!(self.topic.poll_added(&self.waker));
            let has_ended = self.distribute_changes();
            if self.updates.is_empty() && !has_ended {
                return Poll::Pending;
            }
        }
        Poll::Ready(self.take_update())
    }

    /// Queues the changes for the members that follow them. Returns whether the stream has ended.
    fn distribute_changes(&mut self) -> bool {
        let (mut stale, mut context) = (Vec::new(), Context::from_waker(&self.waker));
        let has_ended = loop {
            let field = match self.invalidations.poll_next(&mut context) {
                Poll::Ready(Some(Invalidation::One(field))) => Some(field),
                Poll::Ready(Some(Invalidation::All)) => None,
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            };
            self.table
                .invalidate(field.as_deref(), |id, _| stale.push(id));
        };
        let mut changes = Vec::new();
        for slice in slices(&stale) {
            let before = slice.iter().map(|it| self.table.slot(*it).player.clone());
            let before: Vec<_> = before.collect();
            // A node that has stopped reports no more changes.
            drop(self.topic.refresh(&mut self.table, slice));
            let slots = slice.iter().map(|it| self.table.slot(*it)).zip(before);
            let different = slots.filter(|(slot, before)| slot.player != *before);
            changes.extend(different.map(|(slot, before)| GroupChange {
                key: slot.key.clone(),
                player: slot.player.clone(),
                has_arrived: before.is_none(),
                members: slot.followers.to_vec(),
            }));
        }
        self.push(None, changes);
        has_ended
    }

    fn push(&mut self, snapshot_of: Option<MemberId>, mut changes: Vec<GroupChange>) {
        if snapshot_of.is_some() || !changes.is_empty() {
            changes.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            self.updates.push_back(GroupUpdate {
                snapshot_of,
                changes,
            });
        }
    }

    fn release(&mut self, member: MemberId, slots: &[SlotId]) {
        self.topic.remove(&self.exclusive_keys(slots));
        for slot in slots {
            self.table.unfollow(*slot, member);
        }
        self.table.account();
    }

    /// The keys of those slots that have one member. The group is one follower of its source.
    fn exclusive_keys(&self, slots: &[SlotId]) -> Vec<Blob> {
        let slots = slots.iter().map(|it| self.table.slot(*it));
        let exclusive = slots.filter(|it| self.topic.has_source() && it.followers.len() == 1);
        exclusive.map(|it| it.key.clone()).collect()
    }
}

impl Drop for FollowerGroup {
    fn drop(&mut self) {
        while let Some(&member) = self.slots_of.keys().next() {
            self.leave(member);
        }
        if let Some(shared) = self.topic.shared.upgrade() {
            let (hash_key, queue) = (&self.topic.hash_key, &self.invalidations);
            shared.write_topics(|state| state.replica.remove_follower_group(hash_key, queue));
        }
    }
}

impl GroupChange {
    fn for_member(member: MemberId, key: &Blob, player: Option<Arc<Player>>) -> Self {
        Self {
            key: key.clone(),
            has_arrived: player.is_some(),
            player,
            members: vec![member],
        }
    }
}

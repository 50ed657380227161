//! Followers of one topic that share a stream, so that a change is read and encoded once for all.
//!
//! The group follows the union of its members' keys. Invariant: after the updates so far, all members
//! that follow a key know the same sessions of it, namely those that the union has last reported.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use smallvec::SmallVec;

use super::follower::{Follower, slices};
use super::player_changes::PlayerChanges;
use super::player_stream::LocalTopic;
use crate::collections::blob::Blob;
use crate::replica::presences::Present;
use crate::replica::store::accounting::index_memory::IndexMemory;
use crate::types::error::Result;

/// The memory of one member's key, in addition to that of the union's.
const MEMBERSHIP_BYTES: usize = 48;

/// A queue that overflows makes the group read all its keys again, which a burst of logins must not
/// cause. A full one takes about 8 MB.
const QUEUED_INVALIDATIONS: usize = 1 << 18;

/// The caller's number for a follower in a group.
type MemberId = u64;

/// In ascending order.
type Members = SmallVec<MemberId, 2>;

/// Followers that share a stream of [`GroupUpdate`]s, and count as one watch.
#[allow(missing_debug_implementations)] // its contents are players' data
pub struct FollowerGroup {
    union: Follower<Members>,
    keys_of: BTreeMap<MemberId, BTreeSet<Blob>>,
    memberships: usize,
    memory: IndexMemory,
    updates: VecDeque<GroupUpdate>,
    /// The stream's waker, which must stay registered when a call polls the union.
    waker: Waker,
}

/// One update for each member that it names.
#[derive(Debug)]
pub struct GroupUpdate {
    /// The member whose first update this is.
    pub snapshot_of: Option<MemberId>,
    /// At most one for each key.
    pub changes: Vec<GroupChange>,
}

/// A change of one player.
#[derive(Debug)]
pub struct GroupChange {
    /// The player.
    pub key: Bytes,
    /// Empty if the player has gone, or is no longer followed.
    pub sessions: Vec<Present>,
    /// Whether these members did not list the player before.
    pub has_arrived: bool,
    /// The members that get the change.
    pub members: Vec<MemberId>,
}

impl FollowerGroup {
    /// Opens a group without members. It may wait for the presence index.
    pub async fn open(local: LocalTopic) -> Result<Self> {
        let shared = local.presence.shared();
        Ok(Self {
            union: Follower::open(&local, &[], QUEUED_INVALIDATIONS).await?,
            keys_of: BTreeMap::new(),
            memberships: 0,
            memory: shared.write(|state, _| state.replica.index_memory()),
            updates: VecDeque::new(),
            waker: Waker::noop().clone(),
        })
    }

    /// Makes a member follow more keys. A new member gets a snapshot. After an error, the group
    /// follows what it did before.
    pub fn add(&mut self, member: MemberId, keys: &[impl AsRef<[u8]>]) -> Result<()> {
        let known = self.keys_of.get(&member);
        let snapshot_of = known.is_none().then_some(member);
        let mut keys: Vec<Blob> = keys.iter().map(|key| key.as_ref().into()).collect();
        keys.retain(|key| known.is_none_or(|known| !known.contains(key)));
        keys.sort_unstable();
        keys.dedup();
        let changes = self.read_arrivals(member, &keys);
        let changes = changes.inspect_err(|_| self.release(member, &keys))?;
        for key in &mut keys {
            if let Some((stored, followed)) = self.union.followed_mut(key) {
                let index = followed.data.partition_point(|it| *it < member);
                followed.data.insert(index, member);
                key.clone_from(stored);
            }
        }
        self.set_memberships(self.memberships + keys.len());
        match self.keys_of.get_mut(&member) {
            Some(known) => known.extend(keys),
            None => drop(self.keys_of.insert(member, keys.into_iter().collect())),
        }
        self.push(snapshot_of, changes);
        Ok(())
    }

    /// Reads these players for a member, and brings the other members to the same state.
    fn read_arrivals(&mut self, member: MemberId, keys: &[Blob]) -> Result<Vec<GroupChange>> {
        if let Poll::Ready(Some(earlier)) = self.union.poll_next(&self.waker) {
            self.distribute(earlier);
        }
        let mut arrivals = Vec::new();
        for slice in slices(keys) {
            self.union.register(slice)?;
            let mut concurrent = PlayerChanges::default();
            for (key, sessions) in slice.iter().zip(self.union.read(slice)?) {
                self.union.compare(key, sessions.clone(), &mut concurrent);
                if !sessions.is_empty() {
                    arrivals.push(GroupChange::for_member(member, key, sessions));
                }
            }
            self.distribute(concurrent);
        }
        Ok(arrivals)
    }

    /// Makes a member stop following a key. If it lists that player, they are reported as gone.
    pub fn remove(&mut self, member: MemberId, key: &[u8]) {
        let Some(key) = self.keys_of.get_mut(&member).and_then(|it| it.take(key)) else {
            return;
        };
        if (self.union.followed_mut(&key)).is_some_and(|(_, it)| it.is_present()) {
            let gone = GroupChange::for_member(member, &key, Vec::new());
            self.push(None, vec![gone]);
        }
        self.set_memberships(self.memberships - 1);
        self.release(member, [&key]);
    }

    /// Removes a member with all its keys.
    pub fn leave(&mut self, member: MemberId) {
        let keys = self.keys_of.remove(&member).unwrap_or_default();
        self.set_memberships(self.memberships - keys.len());
        self.release(member, &keys);
    }

    /// Takes an update that [`add`](Self::add) or [`remove`](Self::remove) has caused. They do not
    /// wake the stream.
    pub fn take_update(&mut self) -> Option<GroupUpdate> {
        self.updates.pop_front()
    }

    /// Polls the stream, which ends with the node.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<GroupUpdate>> {
        self.waker.clone_from(context.waker());
        while self.updates.is_empty()
            && let Some(changes) = ready!(self.union.poll_next(&self.waker))
        {
            self.distribute(changes);
        }
        Poll::Ready(self.take_update())
    }

    /// Queues the union's changes for the members that follow them.
    fn distribute(&mut self, changes: PlayerChanges) {
        let gone = changes.gone.into_iter().map(|key| (key, Vec::new()));
        let players = changes.players.into_iter().chain(gone);
        let addressed = players.filter_map(|(key, sessions)| {
            let (_, followed) = self.union.followed_mut(&key[..].into())?;
            (!followed.data.is_empty()).then(|| GroupChange {
                has_arrived: changes.arrived.binary_search(&key).is_ok(),
                members: followed.data.to_vec(),
                key,
                sessions,
            })
        });
        let addressed = addressed.collect();
        self.push(None, addressed);
    }

    fn push(&mut self, snapshot_of: Option<MemberId>, changes: Vec<GroupChange>) {
        if snapshot_of.is_some() || !changes.is_empty() {
            self.updates.push_back(GroupUpdate {
                snapshot_of,
                changes,
            });
        }
    }

    /// Removes a member from these keys, and from the union those that then have none.
    fn release<'a>(&mut self, member: MemberId, keys: impl IntoIterator<Item = &'a Blob>) {
        let mut unused = Vec::new();
        for key in keys {
            let Some((_, followed)) = self.union.followed_mut(key) else {
                continue;
            };
            if let Ok(index) = followed.data.binary_search(&member) {
                followed.data.remove(index);
            }
            if followed.data.is_empty() {
                unused.push(key.clone());
            }
        }
        self.union.forget(&unused);
    }

    fn set_memberships(&mut self, memberships: usize) {
        self.memberships = memberships;
        self.memory.set(memberships * MEMBERSHIP_BYTES);
    }
}

impl GroupChange {
    fn for_member(member: MemberId, key: &Blob, sessions: Vec<Present>) -> Self {
        Self {
            key: key.to_bytes(),
            has_arrived: !sessions.is_empty(),
            sessions,
            members: vec![member],
        }
    }
}

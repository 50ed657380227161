//! The followed players of a roster's copy. Each has a subscription of its own, unless the copy is whole.
//!
//! A subscription costs Redis more than a notification, so followers share a whole copy while they follow a
//! large part of the roster.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use futures::future::try_join_all;
use headcount_cluster::platform::executor::sleep;
use headcount_presence::Error;
use headcount_presence::api::track::CopySource;
use headcount_presence::internal::Blob;
use tokio::sync::oneshot;

use super::subscriptions::{Confirmation, Subscription, await_confirmed};
use super::whole::Whole;
use super::{CopyState, RETRY_DELAY, TableCopy, Wait, Waiter};
use crate::backend::Backend;
use crate::error::RedisFault;
use crate::rosters::keys::{Channel, Subject};
use crate::rosters::reads::Table;

/// How many players one script reads, and how many of those are in flight for one task.
const PLAYERS_PER_READ: usize = 250;
const READS_IN_FLIGHT: usize = 4;

/// The copy becomes whole when the roster has at most so many players for each followed one, and stays so up
/// to the second number.
const WHOLE_UP_TO: (usize, usize) = (4, 16);

/// Fewer subscriptions cost too little to prefer a whole copy.
const MIN_FOLLOWED_FOR_WHOLE: usize = 32;

#[derive(Debug, Default)]
pub(super) struct FollowedPlayers {
    players: HashMap<Bytes, Followed>,
    /// The players who wait for a task. There is one while this is not empty.
    unread: Vec<Bytes>,
    /// The number of players in the roster, as of the last read.
    pub(super) roster_size: usize,
    is_size_known: bool,
}

#[derive(Debug, Default)]
struct Followed {
    followers: usize,
    subscription: Option<Subscription>,
    /// The versions of its entry, and of this node's latest write of it.
    version: u64,
    expected: u64,
    /// The number of the subscriber connection at the start of its last read.
    read_on: Option<u64>,
    /// Whether it is in `unread`, or a task is reading it for the first time.
    is_pending: bool,
    is_queued: bool,
    waiters: Vec<Waiter>,
    /// The streams that wait while it is pending.
    streams: Vec<Waker>,
}

/// What a follower's stream keeps.
#[derive(Debug)]
pub(super) struct FollowedSource(pub(super) Arc<TableCopy>);

impl CopySource for FollowedSource {
    fn follow(&self, players: &[Blob]) {
        self.0.follow_players(players);
    }

    fn poll_read(&self, player: &Blob, waker: &Waker) -> Poll<()> {
        let state = &mut *self.0.state.lock();
        let is_whole = state.is_whole();
        let followed = state.followed.players.get_mut(&player[..]);
        let Some(followed) = followed.filter(|it| it.is_pending && !is_whole) else {
            return Poll::Ready(());
        };
        if !followed.streams.iter().any(|it| it.will_wake(waker)) {
            followed.streams.push(waker.clone());
        }
        Poll::Pending
    }

    fn unfollow(&self, players: &[Blob]) {
        self.0.unfollow_players(players);
    }
}

impl FollowedPlayers {
    pub(super) fn contains(&self, player: &[u8]) -> bool {
        self.players.contains_key(player)
    }

    pub(super) fn prefers_whole(&self, is_whole: bool) -> bool {
        let followed = self.players.len();
        if is_whole {
            followed > 0 && self.roster_size <= followed.max(MIN_FOLLOWED_FOR_WHOLE) * WHOLE_UP_TO.1
        } else {
            self.is_size_known
                && followed >= MIN_FOLLOWED_FOR_WHOLE
                && self.roster_size <= followed * WHOLE_UP_TO.0
        }
    }

    /// Returns whether a version of a player's record is newer than the copy's. `None` if they are not followed.
    pub(super) fn accept(&mut self, player: &[u8], version: u64) -> Option<bool> {
        let followed = self.players.get_mut(player)?;
        let is_newer = version > followed.version;
        followed.version = followed.version.max(version);
        followed.waiters.clear();
        Some(is_newer)
    }

    pub(super) fn is_newer_than(&self, player: &[u8], version: u64) -> bool {
        self.players
            .get(player)
            .is_some_and(|it| it.version > version)
    }

    pub(super) fn expect(&mut self, player: &[u8], version: u64) {
        if let Some(followed) = self.players.get_mut(player) {
            followed.expected = followed.expected.max(version);
        }
    }

    pub(super) fn forget_versions(&mut self) {
        for followed in self.players.values_mut() {
            (followed.version, followed.expected) = (0, 0);
        }
    }

    pub(super) fn hand_over_to_whole(&mut self) {
        for followed in self.players.values_mut() {
            (followed.subscription, followed.read_on) = (None, None);
            followed.wake();
        }
    }

    /// The whole copy had all changes up to this version.
    pub(super) fn take_over_from_whole(&mut self, version: u64) {
        for followed in self.players.values_mut() {
            followed.version = followed.version.max(version);
        }
    }

    pub(super) fn fail_all(&mut self, error: &Error) {
        for followed in self.players.values_mut() {
            followed.is_queued = false;
            followed.fail(error);
        }
    }
}

impl Followed {
    fn fail(&mut self, error: &Error) {
        self.is_pending = self.is_queued;
        for waiter in self.waiters.drain(..) {
            drop(waiter.send(Err(error.clone())));
        }
        self.wake();
    }

    fn wake(&mut self) {
        self.waiters.clear();
        self.streams.drain(..).for_each(Waker::wake);
    }
}

impl CopyState {
    fn is_whole(&self) -> bool {
        self.whole.as_ref().is_some_and(Whole::has_content)
    }
}

impl TableCopy {
    pub(super) fn follow_players(self: &Arc<Self>, players: &[Blob]) {
        let Some(backend) = self.backend.upgrade() else {
            return;
        };
        let state = &mut *self.state.lock();
        for player in players {
            if let Some(followed) = state.followed.players.get_mut(&player[..]) {
                followed.followers += 1;
            } else {
                let (player, followed) = (
                    Bytes::copy_from_slice(player),
                    Followed {
                        followers: 1,
                        ..Followed::default()
                    },
                );
                state.followed.players.insert(player.clone(), followed);
                self.queue_read(&backend, state, &player);
            }
        }
    }

    pub(super) fn unfollow_players(self: &Arc<Self>, players: &[Blob]) {
        // Before the lock, because the drop of the last reference takes it too.
        let backend = self.backend.upgrade();
        let state = &mut *self.state.lock();
        for player in players {
            let Some(followed) = state.followed.players.get_mut(&player[..]) else {
                continue;
            };
            followed.followers -= 1;
            if followed.followers == 0 {
                state.followed.players.remove(&player[..]);
                if state.whole.is_none() {
                    self.store.put(player, &Bytes::new());
                }
            }
        }
        if let Some(backend) = &backend {
            self.adapt(backend, state);
        }
    }

    /// `None` if the copy has these players with this node's answered writes. It skips those that it has.
    pub(super) fn wait_for_players(
        self: &Arc<Self>,
        backend: &Arc<Backend>,
        state: &mut CopyState,
        players: &mut &[Blob],
    ) -> Option<Wait> {
        if state.is_whole() {
            return self.wait_for_whole(backend, state);
        }
        let connection = Some(backend.topics.connection_number());
        let all = &state.followed.players;
        let is_current = |it: &Followed| it.read_on == connection && it.version >= it.expected;
        let first = players
            .iter()
            .position(|it| !all.get(&it[..]).is_some_and(is_current))?;
        *players = &players[first..];
        let is_unread = |it: &Followed| it.read_on != connection && !it.is_pending;
        let unread: Vec<&Blob> = players
            .iter()
            .filter(|it| all.get(&it[..]).is_some_and(is_unread))
            .collect();
        for player in unread {
            self.queue_read(backend, state, player);
        }
        let (waiter, progress) = oneshot::channel();
        let followed = state.followed.players.get_mut(&players[0][..])?;
        followed.waiters.push(waiter);
        Some(if followed.is_pending {
            Wait::Read(progress)
        } else {
            Wait::Notification(progress)
        })
    }

    pub(super) fn reload_player(self: &Arc<Self>, backend: &Arc<Backend>, player: &[u8]) {
        self.queue_read(backend, &mut self.state.lock(), player);
    }

    pub(super) fn reload_players(self: &Arc<Self>, backend: &Arc<Backend>, state: &mut CopyState) {
        if !state.is_whole() {
            for player in Vec::from_iter(state.followed.players.keys().cloned()) {
                self.queue_read(backend, state, &player);
            }
        }
    }

    fn queue_read(self: &Arc<Self>, backend: &Arc<Backend>, state: &mut CopyState, player: &[u8]) {
        let is_whole = state.is_whole();
        let followed = state.followed.players.get_mut(player);
        let Some(followed) = followed.filter(|it| !it.is_queued && !is_whole) else {
            return;
        };
        (followed.is_queued, followed.is_pending, followed.read_on) = (true, true, None);
        state.followed.unread.push(Bytes::copy_from_slice(player));
        if state.followed.unread.len() == 1 {
            let task = Arc::clone(self).load_unread();
            backend
                .runtime
                .spawn(backend.stopped.clone().run_until_cancelled_owned(task));
        }
    }

    async fn load_unread(self: Arc<Self>) {
        let Some(backend) = self.backend.upgrade() else {
            return;
        };
        let (players, confirmations) = self.subscribe_to_unread(&backend);
        let loading = async {
            self.read_players(&backend, &players).await?;
            await_confirmed(&backend, confirmations).await?;
            self.read_players(&backend, &players).await
        };
        let Err(fault) = loading.await else {
            return self.adapt(&backend, &mut self.state.lock());
        };
        let error = backend.error(fault);
        drop(backend);
        self.for_each(&players, |it| it.fail(&error));
        sleep(RETRY_DELAY).await;
        if let Some(backend) = self.backend.upgrade() {
            for player in &players {
                self.reload_player(&backend, player);
            }
        }
    }

    fn subscribe_to_unread(&self, backend: &Arc<Backend>) -> (Vec<Bytes>, Vec<Confirmation>) {
        let state = &mut *self.state.lock();
        let is_whole = state.is_whole();
        let (mut players, mut confirmations) =
            (std::mem::take(&mut state.followed.unread), Vec::new());
        players.retain(|player| {
            let Some(followed) = state.followed.players.get_mut(player) else {
                return false;
            };
            let is_unread = std::mem::take(&mut followed.is_queued) && !is_whole;
            if is_unread {
                let subject = Subject {
                    roster: self.roster().clone(),
                    player: player.clone(),
                };
                let subscribe = || Subscription::new(backend, &Channel::Player(subject));
                confirmations.push(
                    followed
                        .subscription
                        .get_or_insert_with(subscribe)
                        .confirm(backend),
                );
            }
            is_unread
        });
        (players, confirmations)
    }

    async fn read_players(&self, backend: &Backend, players: &[Bytes]) -> Result<(), RedisFault> {
        for players in players.chunks(PLAYERS_PER_READ * READS_IN_FLIGHT) {
            let reads: Vec<_> = players
                .chunks(PLAYERS_PER_READ)
                .map(|it| self.read_chunk(backend, it))
                .collect();
            try_join_all(reads).await?;
        }
        Ok(())
    }

    async fn read_chunk(&self, backend: &Backend, players: &[Bytes]) -> Result<(), RedisFault> {
        let (epoch, connection) = (self.state.lock().epoch, backend.topics.connection_number());
        let page = backend.read_players(self.roster(), players).await?;
        let records: HashMap<Bytes, Bytes> = page.entries.into_iter().collect();
        let state = &mut *self.state.lock();
        // A new epoch has queued these players again, and a whole copy has them.
        if state.epoch != epoch || state.is_whole() {
            return Ok(());
        }
        (state.followed.roster_size, state.followed.is_size_known) = (page.players, true);
        for player in players {
            let Some(followed) = state.followed.players.get_mut(player) else {
                continue;
            };
            if page.version >= followed.version {
                followed.version = page.version;
                self.store
                    .put(player, records.get(player).unwrap_or(&Bytes::new()));
            }
            (followed.read_on, followed.is_pending) = (Some(connection), followed.is_queued);
            followed.wake();
        }
        Ok(())
    }

    fn for_each(&self, players: &[Bytes], change: impl Fn(&mut Followed)) {
        let all = &mut self.state.lock().followed.players;
        for player in players {
            if let Some(followed) = all.get_mut(player) {
                change(followed);
            }
        }
    }

    fn roster(&self) -> &Bytes {
        match &self.table {
            Table::Roster(roster) => roster,
            Table::Marks(_) | Table::Counts(_) => unreachable!("only a roster has followers"),
        }
    }
}

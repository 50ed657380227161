//! Local copies of rosters, of their marks and of counts, which serve streams and lists.
//!
//! A copy subscribes and reads at the same time, so its first caller waits for one round trip. It reads again
//! once Redis has confirmed the subscription, and is *live* from then on. Reads and notifications arrive on
//! different connections, but each has a version, and an entry never goes back to an older one.
//!
//! A roster's copy is `whole`, or has only the `followed` players. Notifications are applied on the
//! subscriber's task, so they keep their order with the application's messages.

mod followed;
mod store;
mod subscriptions;
mod whole;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor::{sleep_until, timeout};
use headcount_presence::api::track::{CopySource, LocalHash, LocalTopic};
use headcount_presence::internal::{Blob, TopicListing, split_names};
use headcount_presence::{CountUpdates, Error, LocalPresence, Result};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::followed::{FollowedPlayers, FollowedSource};
use self::store::Store;
use self::subscriptions::Subscriptions;
use self::whole::Whole;
use super::keys::{CHANNEL_NAME_BYTES, Channel, Subject};
use super::operation::Reply;
use super::reads::Table;
use crate::backend::Backend;
use crate::error::RedisFault;

/// How long a whole copy is kept after a read, so that the next one need not load it.
const IDLE_LIFETIME: Duration = Duration::from_secs(30);

/// How soon a copy that is not live reads again. That keeps its streams going if Redis refuses subscriptions.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A backend's copies.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The replica that has those of rosters and marks.
    replica: OnceLock<LocalPresence>,
    by_table: Mutex<BTreeMap<Table, Weak<TableCopy>>>,
    subscriptions: Subscriptions,
}

#[derive(Debug)]
struct TableCopy {
    backend: Weak<Backend>,
    table: Table,
    store: Store,
    state: Mutex<CopyState>,
}

#[derive(Debug, Default)]
struct CopyState {
    /// It increases when Redis has lost data. Versions and reads of an earlier one mean nothing.
    epoch: u64,
    /// How many [`WholeHold`]s there are.
    holds: usize,
    /// Until when a task keeps one after a read.
    idle_at: Option<Instant>,
    whole: Option<Whole>,
    is_task_running: bool,
    followed: FollowedPlayers,
}

/// Keeps a copy whole.
#[derive(Debug)]
struct WholeHold(Arc<TableCopy>);

/// Keeps some players in a roster's copy.
#[derive(Debug)]
pub struct PlayerHold {
    copy: Arc<TableCopy>,
    players: Vec<Blob>,
}

/// Tells a caller to look at the copy again, or that a read has failed.
type Waiter = oneshot::Sender<Result<Progress>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The copy has all that Redis had at the call.
    Read,
    Changed,
}

/// What a caller has to wait for.
enum Wait {
    Read(oneshot::Receiver<Result<Progress>>),
    /// The notification of this node's own write, which is in transit.
    Notification(oneshot::Receiver<Result<Progress>>),
}

impl Backend {
    /// A roster's whole copy, with this node's earlier writes and all changes that have been notified.
    pub(crate) async fn whole_roster(self: &Arc<Self>, roster: &[u8]) -> Result<LocalTopic> {
        let hold = self
            .load_whole(Table::Roster(Bytes::copy_from_slice(roster)))
            .await?;
        Ok(hold.0.store.topic(Arc::clone(&hold) as _))
    }

    /// Waits until all that Redis has published before this call has been handled.
    pub(super) async fn await_notifications(&self) -> std::result::Result<(), RedisFault> {
        let flushed = timeout(self.timeouts.command, self.topics.flush()).await;
        (flushed == Ok(true))
            .then_some(())
            .ok_or_else(|| self.pubsub_fault())
    }

    /// A whole copy of its marks. It first lets all copies catch up with Redis, because absences are judged by them.
    pub(crate) async fn whole_marks(self: &Arc<Self>, roster: &[u8]) -> Result<LocalHash> {
        self.check_open()?;
        (self.await_notifications().await).map_err(|fault| self.error(fault))?;
        let hold = self
            .load_whole(Table::Marks(Bytes::copy_from_slice(roster)))
            .await?;
        Ok(hold.0.store.hash(Arc::clone(&hold) as _))
    }

    pub(crate) async fn listings(
        self: &Arc<Self>,
        prefix: Bytes,
        after: Option<&[u8]>,
        size: usize,
    ) -> Result<Vec<(Bytes, TopicListing)>> {
        let hold = self.load_whole(Table::Counts(prefix)).await?;
        Ok(hold.0.store.counts().listings(after, size))
    }

    pub(crate) async fn watch_counts(self: &Arc<Self>, prefix: Bytes) -> Result<CountUpdates> {
        let hold = self.load_whole(Table::Counts(prefix.clone())).await?;
        Ok(hold
            .0
            .store
            .counts()
            .watch(&prefix, Some(Arc::clone(&hold) as _)))
    }

    /// A copy of a roster that gets the players whom its followers name.
    pub(crate) async fn followed_roster(self: &Arc<Self>, roster: &[u8]) -> Result<LocalTopic> {
        let copy = self
            .open_copy(Table::Roster(Bytes::copy_from_slice(roster)))
            .await?;
        Ok(copy
            .store
            .topic(Arc::new(FollowedSource(Arc::clone(&copy)))))
    }

    /// Waits until that copy has these players, with this node's earlier writes.
    pub(crate) async fn load_players(
        self: &Arc<Self>,
        roster: &[u8],
        players: Vec<Blob>,
    ) -> Result<PlayerHold> {
        let copy = self
            .open_copy(Table::Roster(Bytes::copy_from_slice(roster)))
            .await?;
        copy.follow_players(&players);
        let hold = PlayerHold { copy, players };
        self.await_own_writes().await?;
        let mut rest = &hold.players[..];
        self.await_copy(&hold.copy, |state| {
            hold.copy.wait_for_players(self, state, &mut rest)
        })
        .await?;
        Ok(hold)
    }

    async fn load_whole(self: &Arc<Self>, table: Table) -> Result<Arc<WholeHold>> {
        let copy = self.open_copy(table).await?;
        let hold = Arc::new(WholeHold::new(&copy));
        self.await_own_writes().await?;
        self.await_copy(&copy, |state| copy.wait_for_whole(self, state))
            .await?;
        if copy
            .state
            .lock()
            .idle_at
            .replace(Instant::now() + IDLE_LIFETIME)
            .is_none()
        {
            let keeping = self
                .stopped
                .clone()
                .run_until_cancelled_owned(keep_until_idle(WholeHold::new(&copy)));
            self.runtime.spawn(keeping);
        }
        Ok(hold)
    }

    async fn await_own_writes(&self) -> Result<()> {
        let answered = self.rosters.unanswered.all_finished();
        (self.await_writes(answered).await).map_err(|fault| self.error(fault))
    }

    async fn await_copy(
        self: &Arc<Self>,
        copy: &Arc<TableCopy>,
        mut next_wait: impl FnMut(&mut CopyState) -> Option<Wait>,
    ) -> Result<()> {
        loop {
            self.check_open()?;
            let wait = next_wait(&mut copy.state.lock());
            let progress = match wait {
                None => return Ok(()),
                Some(Wait::Read(read)) => read.await,
                Some(Wait::Notification(notified)) => {
                    let Ok(progress) = timeout(self.timeouts.command, notified).await else {
                        copy.reload(self);
                        continue;
                    };
                    progress
                }
            };
            if progress.unwrap_or(Ok(Progress::Changed))? == Progress::Read {
                return Ok(());
            }
        }
    }

    async fn open_copy(self: &Arc<Self>, table: Table) -> Result<Arc<TableCopy>> {
        let copies = &self.rosters.copies;
        if let Some(copy) = copies.get(&table) {
            return Ok(copy);
        }
        let store = Store::new(self, &copies.replica, &table).await?;
        let mut all = copies.by_table.lock();
        // Under the lock, so that a stop closes every copy.
        self.check_open()?;
        let known = all.get(&table).and_then(Weak::upgrade);
        Ok(known.unwrap_or_else(|| {
            let copy = Arc::new(TableCopy {
                backend: Arc::downgrade(self),
                table: table.clone(),
                store,
                state: Mutex::default(),
            });
            all.insert(table, Arc::downgrade(&copy));
            copy
        }))
    }
}

impl Copies {
    /// Ends all streams.
    pub(super) fn close(&self) {
        self.replica.get().inspect(|it| it.close_state());
        for copy in self.all() {
            copy.store.close();
            let mut state = copy.state.lock();
            state.whole = None;
            state.followed.fail_all(&Error::Closed);
        }
    }

    /// Redis has lost data.
    pub(super) fn reset_all(&self, backend: &Arc<Backend>) {
        for copy in self.all() {
            let mut state = copy.state.lock();
            state.epoch += 1;
            state.followed.forget_versions();
            if let Some(whole) = &mut state.whole {
                whole.forget_versions();
            }
            drop(state);
            copy.reload(backend);
        }
    }

    pub(super) fn reload_all(&self, backend: &Arc<Backend>) {
        self.all().iter().for_each(|it| it.reload(backend));
    }

    /// Makes the next reads wait for the notifications of a write.
    pub(super) fn note_own_write(&self, subject: &Subject, reply: &Reply) {
        let (notified, roster) = (reply.notified, &subject.roster);
        let of_table = |is_notified: bool, table: fn(Bytes) -> Table| {
            self.get(&table(roster.clone())).filter(|_| is_notified)
        };
        let counts = notified.count.then(|| self.counts_of(roster));
        let copies = [
            of_table(notified.record, Table::Roster),
            of_table(notified.mark, Table::Marks),
        ];
        for copy in copies
            .into_iter()
            .flatten()
            .chain(counts.into_iter().flatten())
        {
            let mut state = copy.state.lock();
            state.followed.expect(&subject.player, reply.version);
            if let Some(whole) = &mut state.whole {
                whole.expect(reply.version);
            }
        }
    }

    /// Applies a notification, which is a version, a space, and a name and a value joined. `None` is a
    /// gap, and so is an empty one.
    pub(super) fn handle_message(
        &self,
        backend: &Arc<Backend>,
        channel: &Channel,
        message: Option<&Bytes>,
    ) {
        let copies = match channel {
            Channel::Roster(roster) | Channel::Player(Subject { roster, .. }) => {
                Vec::from_iter(self.get(&Table::Roster(roster.clone())))
            }
            Channel::Marks(roster) => Vec::from_iter(self.get(&Table::Marks(roster.clone()))),
            Channel::Counts(_) => self.counts(|prefix| Channel::of_counts(prefix) == *channel),
            Channel::Events | Channel::Notices(_) => return,
        };
        let change = message.and_then(parse_notification);
        for copy in copies {
            match (&change, channel) {
                (Some((version, name, value)), _) => {
                    copy.handle_change(backend, channel, *version, name, value);
                }
                (None, Channel::Player(subject)) if subject.player.len() < CHANNEL_NAME_BYTES => {
                    copy.reload_player(backend, &subject.player);
                }
                (None, _) => copy.reload(backend),
            }
        }
    }

    fn get(&self, table: &Table) -> Option<Arc<TableCopy>> {
        self.by_table.lock().get(table).and_then(Weak::upgrade)
    }

    fn all(&self) -> Vec<Arc<TableCopy>> {
        self.by_table
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }

    fn counts_of(&self, roster: &[u8]) -> Vec<Arc<TableCopy>> {
        self.counts(|prefix| roster.starts_with(prefix))
    }

    fn counts(&self, is_selected: impl Fn(&Bytes) -> bool) -> Vec<Arc<TableCopy>> {
        let all = self.by_table.lock();
        let counts = all.range(Table::Counts(Bytes::new())..);
        let selected =
            counts.filter(|(table, _)| matches!(table, Table::Counts(it) if is_selected(it)));
        selected.filter_map(|(_, copy)| copy.upgrade()).collect()
    }
}

impl TableCopy {
    fn handle_change(
        self: &Arc<Self>,
        backend: &Arc<Backend>,
        channel: &Channel,
        version: u64,
        name: &Bytes,
        value: &Bytes,
    ) {
        if matches!(&self.table, Table::Counts(prefix) if !name.starts_with(prefix)) {
            return;
        }
        let state = &mut *self.state.lock();
        let is_newer = state.followed.accept(name, version);
        let is_accepted = match &mut state.whole {
            Some(whole) => whole.accept(name, version) && is_newer != Some(false),
            None => is_newer == Some(true),
        };
        if is_accepted {
            self.store.put(name, value);
        }
        if let Some(whole) = state
            .whole
            .as_mut()
            .filter(|_| !matches!(channel, Channel::Player(_)))
        {
            whole.record_notified(version);
            if state.holds == 0 {
                state.followed.roster_size = self.store.player_count();
                self.adapt(backend, state);
            }
        }
    }

    /// Notifications may have been lost.
    fn reload(self: &Arc<Self>, backend: &Arc<Backend>) {
        let state = &mut *self.state.lock();
        if let Some(whole) = &mut state.whole {
            whole.invalidate();
        }
        self.adapt(backend, state);
        self.reload_players(backend, state);
    }
}

impl Drop for TableCopy {
    fn drop(&mut self) {
        let Some(backend) = self.backend.upgrade() else {
            return;
        };
        // A stop ends a copy and its streams in any order, and they must not see it empty.
        if backend.check_open().is_ok() {
            self.store.clear();
        }
        let mut all = backend.rosters.copies.by_table.lock();
        // Another thread may have opened the table again.
        if all
            .get(&self.table)
            .is_some_and(|it| it.strong_count() == 0)
        {
            all.remove(&self.table);
        }
    }
}

impl WholeHold {
    fn new(copy: &Arc<TableCopy>) -> Self {
        copy.state.lock().holds += 1;
        Self(Arc::clone(copy))
    }
}

impl CopySource for WholeHold {}

impl Drop for WholeHold {
    fn drop(&mut self) {
        // Before the lock, because the drop of the last reference takes it too.
        let backend = self.0.backend.upgrade();
        let state = &mut *self.0.state.lock();
        state.holds -= 1;
        if let Some(backend) = backend.as_ref().filter(|_| state.holds == 0) {
            state.followed.roster_size = self.0.store.player_count();
            self.0.adapt(backend, state);
        }
    }
}

impl CopySource for PlayerHold {}

impl Drop for PlayerHold {
    fn drop(&mut self) {
        self.copy.unfollow_players(&self.players);
    }
}

async fn keep_until_idle(hold: WholeHold) {
    let remaining_use = || {
        let idle_at = &mut hold.0.state.lock().idle_at;
        idle_at.take_if(|at| *at <= Instant::now());
        *idle_at
    };
    while let Some(idle_at) = remaining_use() {
        sleep_until(idle_at).await;
    }
}

fn parse_notification(message: &Bytes) -> Option<(u64, Bytes, Bytes)> {
    let (version, rest) = message.split_at(message.iter().position(|byte| *byte == b' ')?);
    let (name, value) = split_names(&rest[1..])?;
    let version = str::from_utf8(version).ok()?.parse().ok()?;
    Some((version, message.slice_ref(name), message.slice_ref(value)))
}

//! A whole copy of a table, and the task that loads it or gives it up.
//!
//! A load has the version of its first page. An entry that was notified with a later version keeps that value.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::platform::executor::timeout;
use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;

use super::subscriptions::{Subscription, await_confirmed};
use super::{CopyState, Progress, RETRY_DELAY, TableCopy, Wait, Waiter};
use crate::backend::Backend;
use crate::error::RedisFault;
use crate::rosters::conversion;
use crate::rosters::keys::Channel;
use crate::rosters::reads::{Page, Table};

/// How many entries are copied or removed before other tasks run.
const ENTRIES_PER_SLICE: usize = 256;

#[derive(Debug)]
pub(super) struct Whole {
    subscription: Subscription,
    /// The version of the last load. The copy has all earlier changes.
    loaded: u64,
    /// Whether a load has finished.
    has_content: bool,
    /// The number of the subscriber connection on which the copy is live.
    live_on: Option<u64>,
    /// How often notifications may have been lost.
    gaps: u64,
    /// The versions of the latest notification or load, and of this node's latest write.
    seen: u64,
    expected: u64,
    /// During a load, the versions of the entries that were notified.
    notified: Option<HashMap<Bytes, u64>>,
    /// The callers who wait for the next load, and for the current one.
    next_readers: Vec<Waiter>,
    readers: Vec<Waiter>,
    /// Those who wait for a version, in ascending order.
    writers: VecDeque<(u64, Waiter)>,
    is_wanted: Arc<Notify>,
}

/// What a load has found when it began.
#[derive(Clone, Copy)]
struct LoadStart {
    epoch: u64,
    gaps: u64,
    connection: u64,
}

impl Whole {
    fn new(backend: &Arc<Backend>, table: &Table) -> Self {
        let channel = match table {
            Table::Roster(roster) => Channel::Roster(roster.clone()),
            Table::Marks(roster) => Channel::Marks(roster.clone()),
            Table::Counts(prefix) => Channel::of_counts(prefix),
        };
        Self {
            subscription: Subscription::new(backend, &channel),
            loaded: 0,
            has_content: false,
            live_on: None,
            gaps: 0,
            seen: 0,
            expected: 0,
            notified: None,
            next_readers: Vec::new(),
            readers: Vec::new(),
            writers: VecDeque::new(),
            is_wanted: Arc::default(),
        }
    }

    /// Whether a load has finished, so that it serves the followers too.
    pub(super) fn has_content(&self) -> bool {
        self.has_content
    }

    /// Returns whether a notification is newer than the last load.
    pub(super) fn accept(&mut self, name: &Bytes, version: u64) -> bool {
        if let Some(notified) = &mut self.notified {
            let known = notified.entry(name.clone()).or_default();
            *known = version.max(*known);
        }
        version > self.loaded
    }

    /// The copy has all changes up to this version.
    pub(super) fn record_notified(&mut self, version: u64) {
        self.seen = self.seen.max(version);
        while let Some((_, writer)) = self.writers.pop_front_if(|(it, _)| *it <= self.seen) {
            drop(writer.send(Ok(Progress::Read)));
        }
    }

    pub(super) fn expect(&mut self, version: u64) {
        self.expected = self.expected.max(version);
    }

    pub(super) fn invalidate(&mut self) {
        self.gaps += 1;
        self.live_on = None;
        self.writers.clear();
        self.is_wanted.notify_one();
    }

    pub(super) fn forget_versions(&mut self) {
        (self.loaded, self.seen, self.expected) = (0, 0, 0);
    }
}

impl CopyState {
    fn wants_whole(&self) -> bool {
        self.holds > 0 || self.followed.prefers_whole(self.whole.is_some())
    }

    fn needs_task(&self) -> bool {
        match &self.whole {
            Some(whole) => whole.live_on.is_none() || !self.wants_whole(),
            None => self.wants_whole(),
        }
    }
}

impl TableCopy {
    /// `None` if the copy has this node's answered writes, and all changes that have been notified.
    pub(super) fn wait_for_whole(
        self: &Arc<Self>,
        backend: &Arc<Backend>,
        state: &mut CopyState,
    ) -> Option<Wait> {
        let whole = state
            .whole
            .get_or_insert_with(|| Whole::new(backend, &self.table));
        let is_live = whole.live_on == Some(backend.topics.connection_number());
        if is_live && whole.seen >= whole.expected {
            return None;
        }
        let (waiter, progress) = oneshot::channel();
        if is_live {
            whole.writers.push_back((whole.expected, waiter));
            return Some(Wait::Notification(progress));
        }
        whole.live_on = None;
        whole.next_readers.push(waiter);
        whole.is_wanted.notify_one();
        self.adapt(backend, state);
        Some(Wait::Read(progress))
    }

    /// Starts the task, if the copy must be loaded, or is no longer wanted whole.
    pub(super) fn adapt(self: &Arc<Self>, backend: &Arc<Backend>, state: &mut CopyState) {
        if state.needs_task() && !std::mem::replace(&mut state.is_task_running, true) {
            let task = Arc::clone(self).run();
            backend
                .runtime
                .spawn(backend.stopped.clone().run_until_cancelled_owned(task));
        }
    }

    async fn run(self: Arc<Self>) {
        while let Some(backend) = self.backend.upgrade() {
            let is_wanted = {
                let state = &mut *self.state.lock();
                state.is_task_running = state.needs_task();
                if !state.is_task_running {
                    return;
                }
                state.wants_whole().then(|| {
                    let whole = state
                        .whole
                        .get_or_insert_with(|| Whole::new(&backend, &self.table));
                    Arc::clone(&whole.is_wanted)
                })
            };
            let Some(is_wanted) = is_wanted else {
                self.keep_only_followed(&backend).await;
                continue;
            };
            if let Err(fault) = self.load(&backend).await {
                self.with_whole(|whole| {
                    whole.notified = None;
                    for reader in whole.readers.drain(..) {
                        drop(reader.send(Err(backend.error(fault.clone()))));
                    }
                });
                drop(backend);
                drop(timeout(RETRY_DELAY, is_wanted.notified()).await);
            }
        }
    }

    /// Only this task removes the whole copy, unless the node stops.
    fn with_whole<T>(&self, access: impl FnOnce(&mut Whole) -> T) -> Option<T> {
        self.state.lock().whole.as_mut().map(access)
    }

    /// Makes the copy live. Even if that fails, its callers may have been served.
    async fn load(&self, backend: &Backend) -> Result<(), RedisFault> {
        if let Table::Marks(roster) = &self.table {
            conversion::move_marks(backend, roster).await?;
        }
        let mut confirmation = self.with_whole(|it| it.subscription.confirm(backend));
        // A copy that has content is loaded again after a gap, which follows its new subscription.
        let is_new = self.with_whole(|it| !it.has_content || !it.next_readers.is_empty());
        let mut is_served = false;
        if is_new == Some(true) {
            let start = self.begin_load(backend);
            let page = backend.read_page(&self.table, None).await?;
            // A large table is not worth reading twice.
            if page.next.is_none() {
                self.finish_load(backend, page, start, false).await?;
                is_served = true;
            }
        }
        let confirmed = await_confirmed(backend, confirmation.take()).await;
        if confirmed
            .as_ref()
            .is_err_and(|it| is_served || it.is_unanswered())
        {
            return confirmed;
        }
        let start = self.begin_load(backend);
        let page = backend.read_page(&self.table, None).await?;
        self.finish_load(backend, page, start, confirmed.is_ok())
            .await?;
        confirmed
    }

    fn begin_load(&self, backend: &Backend) -> LoadStart {
        let state = &mut *self.state.lock();
        let gaps = state.whole.as_mut().map_or(0, |whole| {
            whole.readers.append(&mut whole.next_readers);
            whole.notified = Some(HashMap::new());
            whole.gaps
        });
        let connection = backend.topics.connection_number();
        LoadStart {
            epoch: state.epoch,
            gaps,
            connection,
        }
    }

    async fn finish_load(
        &self,
        backend: &Backend,
        first: Page,
        start: LoadStart,
        is_subscribed: bool,
    ) -> Result<(), RedisFault> {
        let (version, is_paged) = (first.version, first.next.is_some());
        let entries = backend.read_rest(&self.table, first).await?;
        // The later pages are ahead of the notifications, which would take their entries back.
        if is_paged && is_subscribed {
            backend.await_notifications().await?;
        }
        if self
            .replace_entries(&entries, version, start.epoch)
            .await
            .is_none()
        {
            return Ok(());
        }
        let state = &mut *self.state.lock();
        let Some(whole) = state.whole.as_mut().filter(|_| state.epoch == start.epoch) else {
            return Ok(());
        };
        (whole.notified, whole.has_content) = (None, true);
        whole.record_notified(version);
        for reader in whole.readers.drain(..) {
            drop(reader.send(Ok(Progress::Read)));
        }
        if is_subscribed && whole.gaps == start.gaps {
            whole.live_on = Some(start.connection);
            whole.next_readers.clear();
        }
        state.followed.hand_over_to_whole();
        state.followed.roster_size = self.store.player_count();
        Ok(())
    }

    /// Additions come first, so that a room does not seem to have free seats. `None` if the epoch has ended.
    async fn replace_entries(
        &self,
        entries: &BTreeMap<Bytes, Bytes>,
        version: u64,
        epoch: u64,
    ) -> Option<()> {
        let mut removed = self.store.names();
        removed.retain(|name| !entries.contains_key(name));
        let nothing = Bytes::new();
        let changes: Vec<_> = entries
            .iter()
            .chain(removed.iter().map(|it| (it, &nothing)))
            .collect();
        let mut slices = changes.chunks(ENTRIES_PER_SLICE);
        loop {
            {
                let state = &mut *self.state.lock();
                let whole = state.whole.as_mut().filter(|_| state.epoch == epoch)?;
                whole.loaded = version;
                for (name, value) in slices.next().unwrap_or_default() {
                    let is_notified = whole
                        .notified
                        .as_ref()?
                        .get(*name)
                        .is_some_and(|it| *it > version);
                    if !is_notified && !state.followed.is_newer_than(name, version) {
                        self.store.put(name, value);
                    }
                }
            }
            if slices.len() == 0 {
                return Some(());
            }
            yield_now().await;
        }
    }

    /// Gives up the whole copy.
    async fn keep_only_followed(self: &Arc<Self>, backend: &Arc<Backend>) {
        {
            let state = &mut *self.state.lock();
            let Some(whole) = state.whole.take_if(|_| state.holds == 0) else {
                return;
            };
            state.followed.take_over_from_whole(whole.seen);
            self.reload_players(backend, state);
        }
        for names in self.store.names().chunks(ENTRIES_PER_SLICE) {
            {
                let state = self.state.lock();
                // Its next load replaces the entries.
                if state.whole.is_some() {
                    return;
                }
                for name in names.iter().filter(|it| !state.followed.contains(it)) {
                    self.store.put(name, &Bytes::new());
                }
            }
            yield_now().await;
        }
    }
}

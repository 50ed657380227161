//! The election of the one stream that handles a roster's offline events, and its work.
//!
//! The handler holds a lease in an expiring key, because Redis has no `Lock`. A task of the node renews
//! it, so a handler may take its time with an event, but it resigns if none is acknowledged for long.
//!
//! A handler that is cut off keeps its lease for seconds, and the next one would repeat its events. In a
//! cluster, an event therefore waits for a renewal that began after the event was due.
//!
//! The handler keeps no copy of the roster. It reads the players that a watch names, and reads each again
//! before it acts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor::{sleep, timeout_at};
use headcount_presence::api::json::Codec;
use headcount_presence::api::track::MarkedRoster;
use headcount_presence::internal::{Cause, Mark, parse_field};
use headcount_presence::replica::checks::check_prefixed_topic;
use headcount_presence::types::reserved_keys::OFFLINE_HANDLER_PREFIX;
use headcount_presence::{ClusterPresence, Error, Result};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::ledger::{Delivery, Ledger, Repair};
use crate::backend::Backend;
use crate::results::Decoding;
use crate::services::RosterServices;

const LEASE: Duration = Duration::from_secs(10);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// The shortest time between two renewals. The events that become due meanwhile share the next.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_millis(50);

/// How often the other streams look for a handler, and the handler checks that its view is current.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How soon it checks again if that view is not current.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);

/// How long a handler that has resigned leaves the lease to the others.
const PAUSE_AFTER_RESIGNING: Duration = Duration::from_secs(3);

/// How long a handler that stops waits for answers to the events that it has delivered.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How many marks are written before the node's other tasks run.
const REPAIRS_PER_SLICE: usize = 128;

/// It precedes the delay in milliseconds at the end of a lease's value.
const DELAY_LABEL: &str = " after=";

/// The key of a roster's lease. The number is the version of this protocol.
pub(super) fn lease_key(roster: &str) -> String {
    format!("{OFFLINE_HANDLER_PREFIX}{roster}")
}

/// That key is the longest that a roster has.
pub(crate) fn check_lease_key(roster: &str, max_key_bytes: usize) -> Result<()> {
    check_prefixed_topic(roster.len(), OFFLINE_HANDLER_PREFIX.len(), max_key_bytes)
}

pub(super) struct Handler {
    pub(super) roster: Arc<str>,
    pub(super) codec: Arc<Codec>,
    pub(super) is_simulated: bool,
    backend: Backend,
    after: Duration,
    /// The value of the lease while this stream has it. No other stream of any process has the same.
    name: String,
    term: Mutex<Option<Term>>,
    /// It is also set while an acquisition or a release is in flight, which the task's end may cancel.
    may_have_lease: AtomicBool,
    last_ticket: AtomicU64,
    has_changed: Notify,
    needs_renewal: Notify,
    /// No event is delivered once this is cancelled.
    stopping: CancellationToken,
    ended: CancellationToken,
}

/// The time for which a stream is the handler.
struct Term {
    ledger: Ledger,
    /// When the last successful acquisition or renewal began.
    renewed_at: Instant,
    /// `None` while it is being loaded.
    roster: Option<MarkedRoster>,
}

/// Why a term has ended.
enum TermEnd {
    Lost,
    Stalled,
    Failed(Error),
}

/// What a stream has logged while it waits for the lease.
#[derive(Default)]
struct Waiting {
    has_warned_of_delay: bool,
    /// When the failures so far are worth a warning.
    warn_of_failure_at: Option<Instant>,
}

impl Handler {
    /// The task runs until the guard is dropped, or the node leaves.
    pub(super) fn start<M>(
        services: &RosterServices,
        decoding: &Decoding<M>,
        after: Duration,
    ) -> (Arc<Self>, DropGuard) {
        let (process, number) = (&services.process, services.next_stream_number());
        let handler = Arc::new(Self {
            roster: Arc::clone(&decoding.name),
            codec: Arc::clone(&decoding.codec),
            is_simulated: decoding.is_simulated,
            backend: services.backend.clone(),
            after,
            name: format!("{process} {number}{DELAY_LABEL}{}", after.as_millis()),
            term: Mutex::default(),
            may_have_lease: AtomicBool::default(),
            last_ticket: AtomicU64::default(),
            has_changed: Notify::new(),
            needs_renewal: Notify::new(),
            stopping: services.leaving.child_token(),
            ended: services.tasks.stopped.child_token(),
        });
        services.note_stream(&handler);
        // The task's own guard ends the stream if the node drops that task.
        let (running, ends_stream) = (Arc::clone(&handler), handler.ended.clone().drop_guard());
        services.spawn_handler(async move {
            running.stopping.run_until_cancelled(running.run()).await;
            running.drain().await;
            drop(ends_stream);
            running.resign().await;
        });
        let stop_on_drop = handler.stopping.clone().drop_guard();
        (handler, stop_on_drop)
    }

    pub(super) fn is_open_on(&self, roster: &str) -> bool {
        *self.roster == *roster && !self.stopping.is_cancelled()
    }

    pub(super) async fn next_delivery(&self) -> Option<Delivery> {
        let next = async {
            loop {
                match self.take() {
                    Some(delivery) => return delivery,
                    None => self.has_changed.notified().await,
                }
            }
        };
        self.ended.run_until_cancelled(next).await
    }

    fn take(&self) -> Option<Delivery> {
        let (mut term, now) = (self.term.lock(), Instant::now());
        let term = term.as_mut().filter(|it| now < it.renewed_at + LEASE)?;
        let is_current = term.ledger.current_at() + 2 * CHECK_INTERVAL > now;
        if !is_current || self.stopping.is_cancelled() || !self.backend.can_judge_absence() {
            return None;
        }
        let (roster, ledger) = (term.roster.as_ref()?, &mut term.ledger);
        while let Some(key) = ledger.first_due(now) {
            // On Redis, `catch_up` has asked the server.
            if self.backend.replica().is_some() && !ledger.was_first_due_at(term.renewed_at) {
                self.needs_renewal.notify_one();
                break;
            }
            self.observe(roster, ledger, key.clone()).ok()?;
            let ticket = self.last_ticket.fetch_add(1, Ordering::Relaxed);
            if let Some(delivery) = ledger.take(&key, ticket, now) {
                return Some(delivery);
            }
        }
        None
    }

    pub(super) fn acknowledge(&self, delivery: &Delivery) -> Result<()> {
        let mut term = self.term.lock();
        self.has_changed.notify_one();
        let ledger = term.as_mut().map(|it| &mut it.ledger);
        if ledger.is_some_and(|it| !it.acknowledge(delivery, Instant::now())) {
            return Ok(());
        }
        // Still under the lock, so that the lease is not released before this write.
        let (player, mark) = (&delivery.player, Some(&delivery.mark));
        self.backend.replace_mark(&self.roster, player, mark, None)
    }

    pub(super) fn retry(&self, delivery: &Delivery) {
        self.with_ledger(|ledger, now| ledger.retry(delivery, now));
    }

    fn with_ledger<T>(&self, change: impl FnOnce(&mut Ledger, Instant) -> T) -> Option<T> {
        let result = change(&mut self.term.lock().as_mut()?.ledger, Instant::now());
        self.has_changed.notify_one();
        Some(result)
    }

    /// Returns when the node has stopped.
    async fn run(&self) {
        let mut waiting = Waiting::default();
        loop {
            let renewed_at = Instant::now();
            let acquired = self.try_acquire(&mut waiting).await;
            self.warn_of_lasting_failure(acquired.as_ref().err(), &mut waiting);
            match acquired {
                Ok(true) => {}
                Err(Error::Closed) => return,
                Ok(false) | Err(_) => {
                    sleep(CHECK_INTERVAL).await;
                    continue;
                }
            }
            *self.term.lock() = Some(Term {
                ledger: Ledger::new(self.after, Instant::now()),
                renewed_at,
                roster: None,
            });
            let end = tokio::select! {
                biased;
                end = self.keep_lease() => end,
                Err(error) = self.follow_roster() => TermEnd::Failed(error),
            };
            self.resign().await;
            let roster = &*self.roster;
            match end {
                TermEnd::Lost => continue,
                TermEnd::Failed(Error::Closed) => return,
                TermEnd::Failed(error) => self.warn_of_failure(&error),
                TermEnd::Stalled => tracing::warn!(
                    ?roster,
                    "no offline event was acknowledged for 30 s, so this server lets another handle them; \
                     receive each event, and call `ack`"
                ),
            }
            sleep(PAUSE_AFTER_RESIGNING).await;
        }
    }

    async fn try_acquire(&self, waiting: &mut Waiting) -> Result<bool> {
        let key = lease_key(&self.roster);
        match self.backend.lease_holder(&key).await? {
            _ if !self.backend.can_judge_absence() => Ok(false),
            None => {
                self.may_have_lease.store(true, Ordering::Relaxed);
                let is_acquired = self.backend.acquire_lease(&key, &self.name, LEASE).await?;
                self.may_have_lease.store(is_acquired, Ordering::Relaxed);
                Ok(is_acquired)
            }
            // The outcome of an earlier attempt was unknown.
            Some(holder) if holder == self.name => {
                self.may_have_lease.store(true, Ordering::Relaxed);
                self.renew().await
            }
            Some(holder) => {
                self.warn_of_other_delay(&holder, waiting);
                Ok(false)
            }
        }
    }

    fn warn_of_other_delay(&self, holder: &[u8], waiting: &mut Waiting) {
        let holder = str::from_utf8(holder).unwrap_or_default();
        let other_ms = holder
            .rsplit_once(DELAY_LABEL)
            .and_then(|it| it.1.parse().ok());
        let own_ms = self.after.as_millis();
        if let Some(other_ms) = other_ms.filter(|it: &u128| *it != own_ms)
            && !std::mem::replace(&mut waiting.has_warned_of_delay, true)
        {
            tracing::warn!(
                roster = ?self.roster,
                "another stream handles this roster's offline events with a delay of {other_ms} ms, so this \
                 one, with {own_ms} ms, gets none meanwhile; for two jobs, use two rosters"
            );
        }
    }

    /// A change of the leader makes single attempts fail.
    fn warn_of_lasting_failure(&self, error: Option<&Error>, waiting: &mut Waiting) {
        const REPEAT_AFTER: Duration = Duration::from_mins(10);
        let Some(error) = error else {
            waiting.warn_of_failure_at = None;
            return;
        };
        let now = Instant::now();
        if *waiting.warn_of_failure_at.get_or_insert(now + LEASE) <= now {
            waiting.warn_of_failure_at = Some(now + REPEAT_AFTER);
            self.warn_of_failure(error);
        }
    }

    fn warn_of_failure(&self, error: &Error) {
        tracing::warn!(
            roster = ?self.roster,
            "this server cannot handle offline events, and will try again: {error}"
        );
    }

    async fn renew(&self) -> Result<bool> {
        (self
            .backend
            .renew_lease(&lease_key(&self.roster), &self.name, LEASE))
        .await
    }

    async fn keep_lease(&self) -> TermEnd {
        loop {
            let renew_at = Instant::now() + RENEWAL_INTERVAL;
            sleep(MIN_RENEWAL_INTERVAL).await;
            _ = timeout_at(renew_at, self.needs_renewal.notified()).await;
            if self.with_ledger(Ledger::is_stalled) == Some(true) {
                return TermEnd::Stalled;
            }
            let asked_at = Instant::now();
            let is_held = |term: &Term| asked_at < term.renewed_at + LEASE;
            if !self.backend.can_judge_absence() || !self.term.lock().as_ref().is_some_and(is_held)
            {
                return TermEnd::Lost;
            }
            match (self.renew().await, self.term.lock().as_mut()) {
                (Ok(true), Some(term)) => {
                    term.renewed_at = asked_at;
                    self.has_changed.notify_one();
                }
                (Err(Error::Closed), _) => return TermEnd::Failed(Error::Closed),
                (Err(_), Some(_)) => {}
                (Ok(false), _) | (_, None) => return TermEnd::Lost,
            }
        }
    }

    /// Waits for the events in progress, which the next handler would otherwise repeat.
    async fn drain(&self) {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let is_busy = || self.with_ledger(|ledger, _| ledger.has_outstanding()) == Some(true);
        while is_busy() && Instant::now() < deadline {
            sleep(DRAIN_CHECK_INTERVAL).await;
        }
    }

    /// Without an answer, the lease expires by itself.
    async fn resign(&self) {
        *self.term.lock() = None;
        if self.may_have_lease.load(Ordering::Relaxed) {
            drop(
                self.backend
                    .release_lease(&lease_key(&self.roster), &self.name)
                    .await,
            );
            self.may_have_lease.store(false, Ordering::Relaxed);
        }
    }

    /// Keeps the ledger up to date, in slices.
    async fn follow_roster(&self) -> Result<()> {
        let roster = self.current_roster().await?;
        let mut watch = roster.watch()?;
        if let Some(term) = &mut *self.term.lock() {
            term.roster = Some(roster.clone());
        }
        let mut retry_at = None;
        loop {
            let next_check = |ledger: &mut Ledger, _| ledger.next_check(CHECK_INTERVAL);
            let check_at = retry_at.or_else(|| self.with_ledger(next_check));
            let check_at = check_at.ok_or(Error::Closed)?;
            if let Ok(fields) = timeout_at(check_at, watch.next_fields()).await {
                let fields = fields?;
                let mut players = fields.iter().filter_map(|it| Some(parse_field(it)?.1));
                let observe = |ledger: &mut Ledger, _| {
                    players.try_for_each(|it| {
                        self.observe(&roster, ledger, Bytes::copy_from_slice(it))
                    })
                };
                self.with_ledger(observe).transpose()?;
            }
            if Instant::now() >= check_at {
                let has_caught_up = self.catch_up(&roster).await?;
                retry_at = (!has_caught_up).then(|| Instant::now() + CATCH_UP_INTERVAL);
            }
            yield_now().await;
        }
    }

    /// On Redis, it waits until both copies have all changes from before this call.
    async fn current_roster(&self) -> Result<MarkedRoster> {
        let marks = self.backend.marks(&self.roster).await?;
        let sessions = self.backend.all_players(&self.roster).await?;
        MarkedRoster::open(sessions, marks).await
    }

    /// Lets the ledger act on what is due now, unless this node's view is behind. Returns whether it may.
    async fn catch_up(&self, roster: &MarkedRoster) -> Result<bool> {
        let asked_at = Instant::now();
        match self.current_roster().await {
            Err(Error::Closed) => return Err(Error::Closed),
            Ok(_) if self.is_view_current() => {}
            // If Redis stays unreachable, the lease ends this term.
            Ok(_) | Err(_) => return Ok(false),
        }
        let repair = |ledger: &mut Ledger, _| {
            ledger.set_current_at(asked_at);
            for _ in 0..REPAIRS_PER_SLICE {
                let Some(key) = ledger.first_repair() else {
                    break;
                };
                self.repair(roster, ledger, &key)?;
            }
            Ok(())
        };
        self.with_ledger(repair).transpose().map(|_| true)
    }

    /// Half of the nodes are not outnumbered, but only the half with the leader may judge the other.
    fn is_view_current(&self) -> bool {
        let lacks_leader = (self.backend.replica())
            .is_some_and(|it| it.shared().read(|state, _| state.lacks_majority()));
        !lacks_leader
            && self.backend.can_judge_absence()
            && !self
                .backend
                .replica()
                .is_some_and(ClusterPresence::is_catching_up)
    }

    fn observe(&self, roster: &MarkedRoster, ledger: &mut Ledger, key: Bytes) -> Result<()> {
        let mut player = roster.read(&key)?;
        if let Some(departure) = ledger.remaining.observe(roster, &key, &player) {
            let mark = Mark::End(departure);
            let old = player.mark.replace(mark.encode().into());
            (self.backend).replace_mark(&self.roster, &key, old.as_ref(), Some(mark))?;
        }
        ledger.observe(key, player, (Instant::now(), self.backend.now()));
        Ok(())
    }

    /// Makes a player's mark agree with their sessions.
    fn repair(&self, roster: &MarkedRoster, ledger: &mut Ledger, key: &Bytes) -> Result<()> {
        let (player, now, wall) = (roster.read(key)?, Instant::now(), self.backend.now());
        let old = player.mark.clone();
        ledger.observe(key.clone(), player, (now, wall));
        let new = match ledger.take_repair(key, now) {
            None => None,
            Some(Repair::Login) => {
                // An end mark precedes its session's removal, by seconds on a slow link.
                let is_ending = |session| match old.as_ref().map(Mark::parse) {
                    Some(Mark::End(it)) => {
                        it.reference == session && matches!(it.cause, Cause::Dropped | Cause::Ended)
                    }
                    Some(Mark::Login(_)) | None => false,
                };
                let session = roster.find_session(key, old.is_none());
                session.filter(|it| !is_ending(*it)).map(Mark::Login)
            }
            Some(Repair::End { session, seen_at }) => {
                let seen_at = WallMs(wall.0.saturating_sub((now - seen_at).as_millis() as u64));
                Some(Mark::End(roster.departure(key, session, seen_at)))
            }
        };
        if new.is_some() {
            (self.backend).replace_mark(&self.roster, key, old.as_ref(), new)?;
        }
        Ok(())
    }
}

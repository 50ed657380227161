//! The election of the one stream that handles a roster's offline events, and its work.
//!
//! The handler holds a lease in an expiring key, because Redis has no `Lock`. A task of the node renews
//! it, so a handler may take its time with an event, but it resigns if none is acknowledged for long.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headcount_cluster::platform::executor::{sleep, timeout_at};
use headcount_presence::api::track::AllPlayers;
use headcount_presence::types::reserved_keys::OFFLINE_HANDLER_PREFIX;
use headcount_presence::{Error, Presence as _, Result};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::ledger::{Delivery, Ledger};
use super::tasks::OfflineTasks;
use crate::any_presence::AnyPresence;

const LEASE_SECONDS: i64 = 10;
const LEASE: Duration = Duration::from_secs(LEASE_SECONDS.unsigned_abs());
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// How often the other streams look for a handler, and the handler for players without a mark.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a handler that has resigned leaves the lease to the others.
const PAUSE_AFTER_RESIGNING: Duration = Duration::from_secs(3);

/// The key of a roster's lease. The number is the version of this protocol.
pub(super) fn lease_key(roster: &str) -> String {
    format!("{OFFLINE_HANDLER_PREFIX}{roster}")
}

pub(super) struct Handler {
    pub(super) roster: Arc<str>,
    pub(super) is_simulated: bool,
    presence: AnyPresence,
    after: Duration,
    /// The value of the lease while this stream has it.
    name: String,
    term: Mutex<Option<Term>>,
    last_ticket: AtomicU64,
    has_changed: Notify,
    stopped: CancellationToken,
}

/// The time for which a stream is the handler.
struct Term {
    ledger: Ledger,
    lease_ends_at: Instant,
}

/// Why a term has ended.
enum TermEnd {
    Lost,
    Stalled,
    Failed(Error),
}

impl Handler {
    /// The task runs until the guard is dropped, or the node leaves.
    pub(super) fn start(
        tasks: &OfflineTasks,
        presence: &AnyPresence,
        roster: &Arc<str>,
        after: Duration,
    ) -> (Arc<Self>, DropGuard) {
        let handler = Arc::new(Self {
            roster: Arc::clone(roster),
            is_simulated: presence.is_simulated(),
            presence: presence.without_simulation(),
            after,
            name: tasks.new_handler_name(),
            term: Mutex::default(),
            last_ticket: AtomicU64::default(),
            has_changed: Notify::new(),
            stopped: tasks.leaving().child_token(),
        });
        // The task's own guard ends the stream if the node drops that task.
        let (running, ends_stream) = (Arc::clone(&handler), handler.stopped.clone().drop_guard());
        tasks.spawn(async move {
            running.stopped.run_until_cancelled(running.run()).await;
            drop(ends_stream);
            running.resign().await;
        });
        let stop_on_drop = handler.stopped.clone().drop_guard();
        (handler, stop_on_drop)
    }

    pub(super) async fn next_delivery(&self) -> Option<Delivery> {
        let next = async {
            loop {
                match self.take() {
                    Ok(delivery) => return delivery,
                    Err(Some(due_at)) => {
                        drop(timeout_at(due_at, self.has_changed.notified()).await);
                    }
                    Err(None) => self.has_changed.notified().await,
                }
            }
        };
        self.stopped.run_until_cancelled(next).await
    }

    /// The error is when the next event may be due.
    fn take(&self) -> Result<Delivery, Option<Instant>> {
        let (can_judge, now) = (self.presence.can_judge_absence(), Instant::now());
        let mut term = self.term.lock();
        let term = term
            .as_mut()
            .filter(|it| can_judge && now < it.lease_ends_at)
            .ok_or(None)?;
        let ticket = self.last_ticket.fetch_add(1, Ordering::Relaxed);
        term.ledger
            .take(ticket, now)
            .ok_or_else(|| term.ledger.next_due())
    }

    pub(super) fn acknowledge(&self, delivery: &Delivery) -> Result<()> {
        if self.with_ledger(|ledger, now| ledger.acknowledge(delivery, now)) == Some(false) {
            return Ok(());
        }
        (self.presence).remove_mark(&self.roster, &delivery.player, &delivery.mark)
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
        loop {
            let lease_ends_at = Instant::now() + LEASE;
            match self.try_acquire().await {
                Ok(true) => {}
                Err(Error::Closed) => return,
                Ok(false) | Err(_) => {
                    sleep(CHECK_INTERVAL).await;
                    continue;
                }
            }
            let ledger = Ledger::new(self.after);
            *self.term.lock() = Some(Term {
                ledger,
                lease_ends_at,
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
                TermEnd::Failed(error) => {
                    tracing::warn!(
                        ?roster,
                        "this server cannot handle offline events, and will try again: {error}"
                    );
                }
                TermEnd::Stalled => tracing::warn!(
                    ?roster,
                    "no offline event was acknowledged for 30 s, so this server lets another handle them; \
                     receive each event, and call `ack`"
                ),
            }
            sleep(PAUSE_AFTER_RESIGNING).await;
        }
    }

    async fn try_acquire(&self) -> Result<bool> {
        let key = lease_key(&self.roster);
        match self.presence.get(&key).await? {
            _ if !self.presence.can_judge_absence() => Ok(false),
            None => {
                self.presence
                    .set_nx_ex(key, &self.name, LEASE_SECONDS)
                    .await
            }
            // The outcome of an earlier attempt was unknown.
            Some(holder) if holder == self.name => self.renew().await,
            Some(_) => Ok(false),
        }
    }

    async fn renew(&self) -> Result<bool> {
        let (key, name) = (lease_key(&self.roster), self.name.as_bytes());
        (self.presence)
            .compare_and_set_ex(key, Some(name), name, LEASE_SECONDS)
            .await
    }

    async fn keep_lease(&self) -> TermEnd {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            if self.with_ledger(Ledger::is_stalled) == Some(true) {
                return TermEnd::Stalled;
            }
            let asked_at = Instant::now();
            let is_held = |term: &Term| asked_at < term.lease_ends_at;
            if !self.presence.can_judge_absence() || !self.term.lock().as_ref().is_some_and(is_held)
            {
                return TermEnd::Lost;
            }
            match (self.renew().await, self.term.lock().as_mut()) {
                (Ok(true), Some(term)) => term.lease_ends_at = asked_at + LEASE,
                (Err(Error::Closed), _) => return TermEnd::Failed(Error::Closed),
                (Err(_), Some(_)) => {}
                (Ok(false), _) | (_, None) => return TermEnd::Lost,
            }
            self.has_changed.notify_one();
        }
    }

    /// Without an answer, the lease expires by itself.
    async fn resign(&self) {
        if self.term.lock().take().is_some() {
            let (key, name) = (lease_key(&self.roster), self.name.as_bytes());
            drop(self.presence.compare_and_set(key, Some(name), None).await);
        }
    }

    /// Keeps the ledger up to date. The roster comes first, so that no listed player seems absent.
    async fn follow_roster(&self) -> Result<()> {
        let mut players = AllPlayers::open(self.presence.local_topic(&self.roster).await?)?;
        let mut marks = self.presence.watch_marks(&self.roster).await?;
        let mut check = std::pin::pin!(sleep(CHECK_INTERVAL));
        loop {
            tokio::select! {
                biased;
                () = &mut check => {
                    check.set(sleep(CHECK_INTERVAL));
                    self.restore_marks();
                }
                changes = poll_fn(|context| players.poll_next(context)) => {
                    let changes = changes.ok_or(Error::Closed)?;
                    self.with_ledger(|ledger, now| {
                        changes.arrived.into_iter().for_each(|key| ledger.set_listed(key, true, now));
                        changes.gone.into_iter().for_each(|key| ledger.set_listed(key, false, now));
                    });
                }
                changes = poll_fn(|context| marks.poll_next(context)) => {
                    let changes = changes.ok_or(Error::Closed)?;
                    self.with_ledger(|ledger, now| {
                        for (key, mut mark) in changes.players {
                            ledger.set_mark(key, mark.pop().map(|it| it.meta), now);
                        }
                        changes.gone.into_iter().for_each(|key| ledger.set_mark(key, None, now));
                    });
                }
            }
            tokio::task::consume_budget().await;
        }
    }

    /// Marks the sessions that have none: those of other handles and clients, and those that were
    /// reported while their server was paused or cut off.
    fn restore_marks(&self) {
        for player in self.with_ledger(Ledger::take_unmarked).unwrap_or_default() {
            // If the memory is full, the ledger returns the player again later.
            drop(self.presence.restore_mark(&self.roster, &player));
        }
    }
}

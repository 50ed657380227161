//! Command connection with automatic reconnection.
//!
//! All handles share one pipelined connection, so Redis executes commands in the order in which
//! they were sent. When the connection fails, a background task reconnects with exponential
//! backoff. A command waits for a connection until its deadline and then reports why no connection
//! is available. Commands that were in flight during a failure are not resent, because their
//! outcome is unknown. A proxy may still deliver them, so each script names its connection, and
//! Redis refuses it once a later one is in use.
//!
//! A command ignores tokio's cooperative budget. Otherwise the concurrent commands of a task would
//! be deferred once it is used up, and then be sent in reverse.
//!
//! If Redis rejects writes because it has become a replica, the task opens a new connection, which
//! reaches the primary once the address points to it. The old connection serves reads until it is
//! replaced. With Sentinel, the task also asks for the primary regularly, because an old primary
//! accepts writes until Sentinel reaches it. Those writes would be lost, so the task gives up that
//! connection at once, even if it cannot reach the new primary.
//!
//! The `redis` crate's connection manager is not used because it gives up permanently on errors
//! other than network errors, and a restarting Redis replies `LOADING` for a while.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use headcount_cluster::platform::executor::{self, timeout_at};
use headcount_cluster::primitives::backoff::Backoff;
use redis::{Cmd, Pipeline, RedisError, RedisResult, Value};
use tokio::sync::{mpsc, watch};
use tokio::task::unconstrained;
use tokio::time::Instant;
use tokio::time::error::Elapsed;
use tokio_util::task::AbortOnDropHandle;

use super::connect::{Connection, Dialer};
use super::sentinel::Address;
use crate::call_order;
use crate::error::{RedisFault, is_permanent};

/// The initial and the maximum reconnection delay.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// A connection that closes within this time counts as rejected, and the next attempt is delayed.
const MIN_CONNECTION_LIFETIME: Duration = Duration::from_millis(100);

/// How long a connection may go without any reply before it counts as dead, as a multiple of the
/// command timeout. The server may have disappeared without closing it.
const IDLE_TIMEOUT_FACTOR: u32 = 3;

/// The reason reported after a disconnect, until a reconnection attempt gives a more specific one.
const LOST_REASON: &str = "the connection was lost";

/// Attempts to reach a new primary within this interval belong to one search, which shares its
/// backoff and is logged only once.
const PRIMARY_SEARCH_WINDOW: Duration = Duration::from_secs(10);

/// How often the Sentinels are asked for the primary.
const SENTINEL_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The connection state.
#[derive(Debug, Clone)]
enum LinkState {
    /// Connected. `generation` counts the connections made so far.
    Up {
        generation: u64,
        connection: Connection,
    },
    /// Disconnected, with the reason.
    Down { generation: u64, reason: String },
}

/// A numbered connection, and the deadline for using it.
#[derive(Debug, Clone)]
pub(crate) struct LinkConnection {
    pub(crate) generation: u64,
    connection: Connection,
    deadline: Instant,
}

/// A connection for commands.
#[derive(Debug)]
pub(crate) struct RedisLink {
    state: watch::Receiver<LinkState>,
    /// Changes whenever the link has followed a failover.
    failovers: watch::Receiver<()>,
    problems: mpsc::UnboundedSender<LinkProblem>,
    /// The number of the latest connection found to be broken. The task may not have handled the
    /// report yet.
    latest_broken: AtomicU64,
    command_timeout: Duration,
    last_reply: parking_lot::Mutex<Instant>,
    _task: AbortOnDropHandle<()>,
}

/// A problem reported for the connection with the given number.
#[derive(Debug, Clone, Copy)]
enum LinkProblem {
    Broken(u64),
    /// The server is a read-only replica.
    Replica(u64),
    /// The link that this one accompanies has a new connection, perhaps to another server.
    Outdated {
        is_failover: bool,
    },
}

/// The backend's timeouts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    pub(crate) connect: Duration,
    pub(crate) command: Duration,
    /// How long to retry the first connection. Zero means one attempt.
    pub(crate) startup: Duration,
}

impl RedisLink {
    /// Connects. When this link reconnects, it makes `companion` reconnect too, which cannot detect a
    /// replica itself because replicas accept `PUBLISH`. After a failover, it publishes on
    /// `failover_channel`.
    pub(crate) async fn connect(
        dialer: Dialer,
        timeouts: Timeouts,
        companion: Option<Arc<Self>>,
        failover_channel: Vec<u8>,
    ) -> Result<Self, RedisError> {
        let connection = first_connection(&dialer, timeouts.startup).await?;
        let reconnector = Reconnector::new(dialer, connection, companion, failover_channel);
        let failovers = reconnector.failovers.subscribe();
        let state = reconnector.state.subscribe();
        let (problems, reported) = mpsc::unbounded_channel();
        let task = AbortOnDropHandle::new(executor::spawn(reconnector.run(reported)));
        let last_reply = parking_lot::Mutex::new(Instant::now());
        let latest_broken = AtomicU64::new(0);
        Ok(Self {
            state,
            failovers,
            problems,
            latest_broken,
            command_timeout: timeouts.command,
            last_reply,
            _task: task,
        })
    }

    /// Sends a command and waits for its reply.
    pub(crate) async fn query(&self, command: &Cmd) -> Result<Value, RedisFault> {
        let connection = self
            .connection(Instant::now() + self.command_timeout)
            .await?;
        self.query_on(connection, command).await
    }

    /// Sends a command on this specific connection.
    pub(crate) async fn query_on(
        &self,
        mut link: LinkConnection,
        command: &Cmd,
    ) -> Result<Value, RedisFault> {
        let reply = call_order::send(unconstrained(command.query_async(&mut link.connection)));
        self.handle_result(link.generation, timeout_at(link.deadline, reply).await)
    }

    /// Sends two commands together, and returns the reply to the second, whatever the first gets.
    pub(crate) async fn query_after(
        &self,
        link: LinkConnection,
        first: &Cmd,
        second: &Cmd,
    ) -> Result<Value, RedisFault> {
        let mut connection = link.connection.clone();
        let first = unconstrained(first.exec_async(&mut connection));
        let second = self.query_on(link.clone(), second);
        // Each is handed to the connection at its first poll.
        let (_, reply) = futures::future::join(timeout_at(link.deadline, first), second).await;
        reply
    }

    /// Sends a pipeline and waits for its replies.
    pub(crate) async fn query_pipeline(
        &self,
        commands: &Pipeline,
    ) -> Result<Vec<Value>, RedisFault> {
        let mut link = self
            .connection(Instant::now() + self.command_timeout)
            .await?;
        let replies = unconstrained(commands.query_async(&mut link.connection));
        self.handle_result(link.generation, timeout_at(link.deadline, replies).await)
    }

    /// Converts a command's result, and reports any connection problem that it reveals.
    fn handle_result<T>(
        &self,
        generation: u64,
        result: Result<RedisResult<T>, Elapsed>,
    ) -> Result<T, RedisFault> {
        match result {
            Ok(Ok(value)) => {
                *self.last_reply.lock() = Instant::now();
                Ok(value)
            }
            Ok(Err(error)) => {
                let fault = RedisFault::classify(&error);
                match fault {
                    RedisFault::Disconnected(_) | RedisFault::UnexpectedReply(_) => {
                        self.report_broken(generation);
                    }
                    RedisFault::Rejected { .. } => {
                        *self.last_reply.lock() = Instant::now();
                        if fault.is_from_replica() {
                            self.report(LinkProblem::Replica(generation));
                        }
                    }
                    RedisFault::Unreachable { .. }
                    | RedisFault::TimedOut { .. }
                    | RedisFault::NameInUse(_) => {}
                }
                Err(fault)
            }
            Err(_) => {
                if self.last_reply.lock().elapsed() > self.command_timeout * IDLE_TIMEOUT_FACTOR {
                    self.report_broken(generation);
                }
                Err(RedisFault::TimedOut {
                    waited: self.command_timeout,
                })
            }
        }
    }

    /// When Redis last replied to a command.
    pub(crate) fn last_reply(&self) -> Instant {
        *self.last_reply.lock()
    }

    pub(crate) fn is_up(&self) -> bool {
        matches!(*self.state.borrow(), LinkState::Up { .. })
    }

    /// Returns when there is a connection with a higher number.
    pub(crate) fn wait_for_reconnect(&self, generation: u64) -> impl Future<Output = ()> + use<> {
        let mut state = self.state.clone();
        async move {
            let is_later = |state: &LinkState| matches!(state, LinkState::Up { generation: later, .. } if *later > generation);
            if state.wait_for(is_later).await.is_err() {
                // The link has been dropped, so there will be no later connection.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The number of the latest connection.
    pub(crate) fn generation(&self) -> u64 {
        match *self.state.borrow() {
            LinkState::Up { generation, .. } | LinkState::Down { generation, .. } => generation,
        }
    }

    /// Returns when the link next follows a failover.
    pub(crate) fn wait_for_failover(&self) -> impl Future<Output = ()> + use<> {
        let mut failovers = self.failovers.clone();
        failovers.mark_unchanged();
        async move {
            if failovers.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the current connection, waiting for one until `deadline`. The same deadline applies
    /// to its use.
    pub(crate) async fn connection(&self, deadline: Instant) -> Result<LinkConnection, RedisFault> {
        let mut state = self.state.clone();
        let is_usable = |generation: u64, connection: &Connection| {
            generation > self.latest_broken.load(Ordering::Acquire) && !connection.is_closed()
        };
        let is_up = |state: &LinkState| matches!(state, LinkState::Up { generation, connection } if is_usable(*generation, connection));
        // After a timeout, the current state gives the reason.
        let _ = timeout_at(deadline, unconstrained(state.wait_for(is_up))).await;
        let state = state.borrow();
        let reason = match &*state {
            LinkState::Up {
                generation,
                connection,
            } if is_usable(*generation, connection) => {
                return Ok(LinkConnection {
                    generation: *generation,
                    connection: connection.clone(),
                    deadline,
                });
            }
            LinkState::Up { .. } => LOST_REASON.to_owned(),
            LinkState::Down { reason, .. } => reason.clone(),
        };
        Err(RedisFault::Unreachable {
            reason,
            waited: self.command_timeout,
        })
    }

    fn report_broken(&self, generation: u64) {
        self.latest_broken.fetch_max(generation, Ordering::AcqRel);
        self.report(LinkProblem::Broken(generation));
    }

    fn report(&self, problem: LinkProblem) {
        // The task is gone only if its runtime has shut down, and then there is nothing to
        // reconnect.
        let _ = self.problems.send(problem);
    }
}

/// Connects for the first time.
pub(super) async fn first_connection(
    dialer: &Dialer,
    wait: Duration,
) -> Result<Connection, RedisError> {
    let deadline = Instant::now() + wait;
    let (mut backoff, mut is_logged) = (ReconnectBackoff::new(), false);
    loop {
        match dialer.open().await {
            Ok(connection) => return Ok(connection),
            Err(error) if is_permanent(&error) || Instant::now() >= deadline => return Err(error),
            Err(error) if is_logged => tracing::debug!(%error, "Redis cannot be reached yet"),
            Err(error) => {
                is_logged = true;
                tracing::warn!(%error, "Redis cannot be reached yet; retrying for {wait:?}");
            }
        }
        executor::sleep_until(deadline.min(Instant::now() + backoff.next_delay())).await;
    }
}

/// The background task that keeps a link connected until the link is dropped.
struct Reconnector {
    dialer: Dialer,
    state: watch::Sender<LinkState>,
    /// The number of the latest connection. It opened at `connected_at`, and `closed` resolves when
    /// it closes.
    generation: u64,
    connected_at: Instant,
    closed: BoxFuture<'static, ()>,
    /// The backoff for connections that close immediately after opening.
    backoff: ReconnectBackoff,
    companion: Option<Arc<RedisLink>>,
    /// The time of the latest attempt to reach a new primary, and that search's backoff.
    primary_search: Option<(Instant, ReconnectBackoff)>,
    /// The primary that Sentinel had named for the latest connection.
    primary: Option<Address>,
    failovers: watch::Sender<()>,
    failover_channel: Vec<u8>,
    /// Whether a failover has yet to be announced on that channel.
    is_notice_due: bool,
}

impl Reconnector {
    fn new(
        dialer: Dialer,
        connection: Connection,
        companion: Option<Arc<RedisLink>>,
        failover_channel: Vec<u8>,
    ) -> Self {
        let primary = connection.primary.clone();
        let closed = connection.wait_closed().boxed();
        let state = watch::Sender::new(LinkState::Up {
            generation: 1,
            connection,
        });
        let (connected_at, backoff) = (Instant::now(), ReconnectBackoff::new());
        Self {
            dialer,
            state,
            generation: 1,
            connected_at,
            closed,
            backoff,
            companion,
            primary_search: None,
            primary,
            failovers: watch::Sender::new(()),
            failover_channel,
            is_notice_due: false,
        }
    }

    async fn run(mut self, mut reported: mpsc::UnboundedReceiver<LinkProblem>) {
        loop {
            tokio::select! {
                biased;
                problem = reported.recv() => match problem {
                    None => return,
                    Some(LinkProblem::Broken(generation)) if generation == self.generation => self.reconnect().await,
                    Some(LinkProblem::Replica(generation)) if generation == self.generation => self.find_primary().await,
                    Some(LinkProblem::Outdated { is_failover }) => self.follow(is_failover).await,
                    // The report is about a connection that has been replaced.
                    Some(LinkProblem::Broken(_) | LinkProblem::Replica(_)) => {}
                },
                // Redis (with its `timeout` setting) or a proxy may close an idle connection.
                () = &mut self.closed => self.reconnect().await,
                () = wait_for_other_primary(&self.dialer, self.primary.as_ref()) => {
                    self.reconnect().await;
                }
            }
        }
    }

    async fn reconnect(&mut self) {
        if self.connected_at.elapsed() < MIN_CONNECTION_LIFETIME {
            executor::sleep(self.backoff.next_delay()).await;
        } else {
            self.backoff = ReconnectBackoff::new();
        }
        let (mut reason, mut backoff, mut is_logged) =
            (LOST_REASON.to_owned(), ReconnectBackoff::new(), false);
        loop {
            self.state.send_replace(LinkState::Down {
                generation: self.generation,
                reason,
            });
            match self.dialer.open().await {
                Ok(connection) => {
                    if is_logged {
                        tracing::info!("reconnected to Redis");
                    }
                    return self.install(connection, false).await;
                }
                Err(error) => reason = error.to_string(),
            }
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    why = reason,
                    "the connection to Redis was lost; this node keeps trying to reconnect"
                );
            }
            executor::sleep(backoff.next_delay()).await;
        }
    }

    async fn find_primary(&mut self) {
        let search = self
            .primary_search
            .take()
            .filter(|(latest, _)| latest.elapsed() < PRIMARY_SEARCH_WINDOW);
        let mut backoff = search.map_or_else(
            || {
                tracing::warn!(
                    "Redis refuses writes because it is a replica, possibly after a failover; \
                     this node keeps reconnecting until the address points to a primary"
                );
                ReconnectBackoff::new()
            },
            |(_, backoff)| backoff,
        );
        executor::sleep(backoff.next_delay()).await;
        self.replace().await;
        self.primary_search = Some((Instant::now(), backoff));
    }

    /// Replaces a companion's connection. Nothing would trigger another attempt, and the old primary
    /// would swallow its messages, so it gives up that connection if the first one fails.
    async fn follow(&mut self, is_failover: bool) {
        if let Ok(connection) = self.dialer.open().await {
            self.install(connection, is_failover).await;
        } else {
            self.is_notice_due |= is_failover;
            self.reconnect().await;
        }
    }

    /// Replaces a connection that still works. If that fails, the next rejected write triggers
    /// another attempt.
    async fn replace(&mut self) {
        match self.dialer.open().await {
            Ok(connection) => self.install(connection, true).await,
            Err(error) => tracing::debug!(%error, "the Redis address cannot be reached"),
        }
    }

    async fn install(&mut self, mut connection: Connection, mut is_failover: bool) {
        if let Some((host, port)) = connection
            .primary
            .as_ref()
            .filter(|it| Some(*it) != self.primary.as_ref())
        {
            tracing::warn!(
                "Sentinel has failed over; this node now uses the primary at {host}:{port}"
            );
            self.primary.clone_from(&connection.primary);
            is_failover = true;
        }
        self.is_notice_due |= is_failover;
        if self.is_notice_due {
            let mut notice = redis::cmd("PUBLISH");
            notice.arg(&self.failover_channel).arg("");
            let sent = self
                .dialer
                .with_timeout(notice.exec_async(&mut connection))
                .await;
            self.is_notice_due = sent.is_err_and(|error| error.code().is_none());
        }
        if let Some(companion) = &self.companion {
            companion.report(LinkProblem::Outdated { is_failover });
        }
        // First, so that nobody consults a connection to the old primary, which may be frozen.
        if is_failover {
            self.failovers.send_replace(());
        }
        self.generation += 1;
        (self.connected_at, self.closed) = (Instant::now(), connection.wait_closed().boxed());
        self.state.send_replace(LinkState::Up {
            generation: self.generation,
            connection,
        });
    }
}

/// Returns when the Sentinels name another primary, and never without Sentinel.
async fn wait_for_other_primary(dialer: &Dialer, current: Option<&Address>) {
    if current.is_none() {
        return std::future::pending().await;
    }
    loop {
        executor::sleep(SENTINEL_POLL_INTERVAL).await;
        if (dialer.find_primary().await).is_ok_and(|primary| primary.as_ref() != current) {
            return;
        }
    }
}

/// Exponential backoff with jitter, so that clients do not all reconnect at once.
#[derive(Debug)]
pub(crate) struct ReconnectBackoff(Backoff);

impl ReconnectBackoff {
    pub(crate) fn new() -> Self {
        Self(Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1))
    }

    #[allow(clippy::disallowed_methods)] // connections to Redis are not simulated
    pub(crate) fn next_delay(&mut self) -> Duration {
        self.0.next_delay(&mut rand::rng())
    }
}

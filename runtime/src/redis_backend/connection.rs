//! Command connection with automatic reconnection.
//!
//! All handles share one pipelined connection, so Redis executes commands in the order in which they were sent. When it
//! fails, a background task reconnects with exponential backoff. A command waits for a connection until its deadline
//! and then reports why there is none. Commands that were in flight during a failure are not resent, because their
//! outcome is unknown.
//!
//! If Redis rejects writes because it has become a replica, the task opens a new connection, which reaches the primary
//! once the address points to it. The old connection serves reads until it is replaced.
//!
//! The `redis` crate's connection manager is not used because it gives up permanently on errors other than network
//! errors, and a restarting Redis replies `LOADING` for a while.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use redis::{Cmd, Pipeline, RedisError, RedisResult, Value};
use tokio::sync::{mpsc, watch};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::connect::{Connection, Dialer};
use super::error::{Fault, is_final};

/// The initial and the maximum reconnection delay.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// A connection that closes within this time counts as rejected, and the next attempt is delayed.
const SHORT_LIFE: Duration = Duration::from_millis(100);

/// How long a connection may go without any reply before it counts as dead, as a multiple of the command timeout. The
/// server may have disappeared without closing it.
const PATIENCE: u32 = 3;

/// The reason reported after a disconnect, until a reconnection attempt gives a more specific one.
const LOST: &str = "the connection was lost";

/// Attempts to reach a new primary within this interval belong to one search, which shares its backoff and is logged
/// only once.
const SEARCH: Duration = Duration::from_secs(10);

/// The connection state.
#[derive(Debug, Clone)]
enum Standing {
    /// Connected. `generation` counts the connections made so far.
    Up { number: u64, connection: Connection },
    /// Disconnected, with the reason.
    Down { number: u64, why: String },
}

/// A numbered connection, and the deadline for using it.
#[derive(Debug, Clone)]
pub(super) struct Numbered {
    pub(super) number: u64,
    connection: Connection,
    deadline: Instant,
}

/// A connection for commands.
#[derive(Debug)]
pub(super) struct Link {
    standing: watch::Receiver<Standing>,
    troubles: mpsc::UnboundedSender<Trouble>,
    /// The number of the latest connection found to be broken. The task may not have handled the report yet.
    latest_broken: AtomicU64,
    command_timeout: Duration,
    last_answer: parking_lot::Mutex<Instant>,
    _task: AbortOnDropHandle<()>,
}

/// A problem reported for the connection with the given number.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    Broken(u64),
    /// The server is a read-only replica.
    Replica(u64),
}

/// The backend's timeouts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timeouts {
    pub(super) connect: Duration,
    pub(super) command: Duration,
    /// How long to retry the first connection. Zero means one attempt.
    pub(super) wait: Duration,
}

impl Link {
    /// Connects. When this link reconnects to leave a replica, it makes `companion` reconnect too, which cannot detect
    /// a replica itself because replicas accept `PUBLISH`.
    pub(super) async fn connect(
        dialer: Dialer,
        timeouts: Timeouts,
        companion: Option<Arc<Self>>,
    ) -> Result<Self, RedisError> {
        let connection = first_connection(&dialer, timeouts.wait).await?;
        let mender = Mender::new(dialer, connection, companion);
        let standing = mender.stand.subscribe();
        let (troubles, reported) = mpsc::unbounded_channel();
        let task = AbortOnDropHandle::new(tokio::spawn(mender.look_after(reported)));
        let last_answer = parking_lot::Mutex::new(Instant::now());
        let latest_broken = AtomicU64::new(0);
        Ok(Self { standing, troubles, latest_broken, command_timeout: timeouts.command, last_answer, _task: task })
    }

    /// Sends a command and waits for its reply.
    pub(super) async fn ask(&self, command: &Cmd) -> Result<Value, Fault> {
        let connection = self.connection(Instant::now() + self.command_timeout).await?;
        self.ask_over(connection, command).await
    }

    /// Sends a command on this specific connection.
    pub(super) async fn ask_over(&self, connection: Numbered, command: &Cmd) -> Result<Value, Fault> {
        let Numbered { number, mut connection, deadline } = connection;
        self.judge(number, timeout_at(deadline, command.query_async(&mut connection)).await)
    }

    /// Sends a pipeline and waits for its replies.
    pub(super) async fn ask_all(&self, commands: &Pipeline) -> Result<Vec<Value>, Fault> {
        let connection = self.connection(Instant::now() + self.command_timeout).await?;
        let Numbered { number, mut connection, deadline } = connection;
        self.judge(number, timeout_at(deadline, commands.query_async(&mut connection)).await)
    }

    /// Converts a command's result, and reports any connection problem that it reveals.
    fn judge<T>(&self, number: u64, outcome: Result<RedisResult<T>, Elapsed>) -> Result<T, Fault> {
        match outcome {
            Ok(Ok(value)) => {
                *self.last_answer.lock() = Instant::now();
                Ok(value)
            }
            Ok(Err(error)) => {
                let fault = Fault::of(&error);
                match fault {
                    Fault::Lost(_) | Fault::Strange(_) => self.report_broken(number),
                    Fault::Refused { .. } => {
                        *self.last_answer.lock() = Instant::now();
                        if fault.is_of_a_replica() {
                            self.report(Trouble::Replica(number));
                        }
                    }
                    Fault::Unreachable { .. } | Fault::Silent { .. } | Fault::NameInUse(_) => {}
                }
                Err(fault)
            }
            Err(_) => {
                if self.last_answer.lock().elapsed() > self.command_timeout * PATIENCE {
                    self.report_broken(number);
                }
                Err(Fault::Silent { waited: self.command_timeout })
            }
        }
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(*self.standing.borrow(), Standing::Up { .. })
    }

    /// Returns when there is a connection with a higher number.
    pub(super) fn wait_for_later(&self, number: u64) -> impl Future<Output = ()> + use<> {
        let mut standing = self.standing.clone();
        async move {
            let is_later =
                |standing: &Standing| matches!(standing, Standing::Up { number: later, .. } if *later > number);
            if standing.wait_for(is_later).await.is_err() {
                // The link has been dropped, so there will be no later connection.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The number of the latest connection.
    pub(super) fn number(&self) -> u64 {
        match *self.standing.borrow() {
            Standing::Up { number, .. } | Standing::Down { number, .. } => number,
        }
    }

    /// Reconnects, in case the address now points to another server.
    fn look_anew(&self) {
        self.report(Trouble::Replica(self.number()));
    }

    /// Returns the current connection, waiting for one until `deadline`. The same deadline applies to its use.
    pub(super) async fn connection(&self, deadline: Instant) -> Result<Numbered, Fault> {
        let mut standing = self.standing.clone();
        let is_good = |number: u64, connection: &Connection| {
            number > self.latest_broken.load(Ordering::Acquire) && !connection.has_ended()
        };
        let is_up = |standing: &Standing| matches!(standing, Standing::Up { number, connection } if is_good(*number, connection));
        // After a timeout, the current state gives the reason.
        let _ = timeout_at(deadline, standing.wait_for(is_up)).await;
        let standing = standing.borrow();
        let why = match &*standing {
            Standing::Up { number, connection } if is_good(*number, connection) => {
                return Ok(Numbered { number: *number, connection: connection.clone(), deadline });
            }
            Standing::Up { .. } => LOST.to_owned(),
            Standing::Down { why, .. } => why.clone(),
        };
        Err(Fault::Unreachable { why, waited: self.command_timeout })
    }

    fn report_broken(&self, number: u64) {
        self.latest_broken.fetch_max(number, Ordering::AcqRel);
        self.report(Trouble::Broken(number));
    }

    fn report(&self, trouble: Trouble) {
        // The task is gone only if its runtime has shut down, and then there is nothing to reconnect.
        let _ = self.troubles.send(trouble);
    }
}

/// Connects for the first time.
pub(super) async fn first_connection(dialer: &Dialer, wait: Duration) -> Result<Connection, RedisError> {
    let until = Instant::now() + wait;
    let (mut pause, mut is_told) = (Pause::new(), false);
    loop {
        match dialer.open().await {
            Ok(connection) => return Ok(connection),
            Err(error) if is_final(&error) || Instant::now() >= until => return Err(error),
            Err(error) if is_told => tracing::debug!(%error, "Redis cannot be reached yet"),
            Err(error) => {
                is_told = true;
                tracing::warn!(%error, "Redis cannot be reached yet; retrying for {wait:?}");
            }
        }
        tokio::time::sleep_until(until.min(Instant::now() + pause.next())).await;
    }
}

/// The background task that keeps a link connected until the link is dropped.
struct Mender {
    dialer: Dialer,
    stand: watch::Sender<Standing>,
    /// The number of the latest connection. It opened at `connected_at`, and `closed` resolves when it closes.
    current: u64,
    since: Instant,
    end: BoxFuture<'static, ()>,
    /// The backoff for connections that close immediately after opening.
    pause: Pause,
    companion: Option<Arc<Link>>,
    /// The time of the latest attempt to reach a new primary, and that search's backoff.
    search: Option<(Instant, Pause)>,
}

impl Mender {
    fn new(dialer: Dialer, connection: Connection, companion: Option<Arc<Link>>) -> Self {
        let end = connection.end().boxed();
        let stand = watch::Sender::new(Standing::Up { number: 1, connection });
        let (since, pause) = (Instant::now(), Pause::new());
        Self { dialer, stand, current: 1, since, end, pause, companion, search: None }
    }

    async fn look_after(mut self, mut reported: mpsc::UnboundedReceiver<Trouble>) {
        loop {
            tokio::select! {
                biased;
                trouble = reported.recv() => match trouble {
                    None => return,
                    Some(Trouble::Broken(number)) if number == self.current => self.connect_again().await,
                    Some(Trouble::Replica(number)) if number == self.current => self.turn_from_replica().await,
                    // The report is about a connection that has been replaced.
                    Some(Trouble::Broken(_) | Trouble::Replica(_)) => {}
                },
                // Redis (with its `timeout` setting) or a proxy may close an idle connection.
                () = &mut self.end => self.connect_again().await,
            }
        }
    }

    async fn connect_again(&mut self) {
        if self.since.elapsed() < SHORT_LIFE {
            tokio::time::sleep(self.pause.next()).await;
        } else {
            self.pause = Pause::new();
        }
        let (mut why, mut pause, mut is_told) = (LOST.to_owned(), Pause::new(), false);
        loop {
            self.stand.send_replace(Standing::Down { number: self.current, why });
            match self.dialer.open().await {
                Ok(connection) => {
                    if is_told {
                        tracing::info!("reconnected to Redis");
                    }
                    return self.use_from_now_on(connection);
                }
                Err(error) => why = error.to_string(),
            }
            if !std::mem::replace(&mut is_told, true) {
                tracing::warn!(why, "the connection to Redis was lost; this node keeps trying to reconnect");
            }
            tokio::time::sleep(pause.next()).await;
        }
    }

    async fn turn_from_replica(&mut self) {
        let search = self.search.take().filter(|(latest, _)| latest.elapsed() < SEARCH);
        let mut pause = search.map_or_else(
            || {
                tracing::warn!(
                    "Redis refuses writes because it is a replica, possibly after a failover; this node keeps \
                     reconnecting until the address points to a primary"
                );
                Pause::new()
            },
            |(_, pause)| pause,
        );
        tokio::time::sleep(pause.next()).await;
        match self.dialer.open().await {
            Ok(connection) => self.use_from_now_on(connection),
            // The next rejected write triggers another attempt.
            Err(error) => tracing::debug!(%error, "the Redis address cannot be reached"),
        }
        self.search = Some((Instant::now(), pause));
        if let Some(companion) = &self.companion {
            companion.look_anew();
        }
    }

    fn use_from_now_on(&mut self, connection: Connection) {
        self.current += 1;
        (self.since, self.end) = (Instant::now(), connection.end().boxed());
        self.stand.send_replace(Standing::Up { number: self.current, connection });
    }
}

/// Exponential backoff with jitter, so that clients do not all reconnect at once.
#[derive(Debug)]
pub(super) struct Pause(Duration);

impl Pause {
    pub(super) fn new() -> Self {
        Self(PAUSES.0)
    }

    pub(super) fn next(&mut self) -> Duration {
        let pause = self.0;
        self.0 = (pause * 2).min(PAUSES.1);
        pause.mul_f64(0.5 + super::random::<f64>() / 2.0)
    }
}

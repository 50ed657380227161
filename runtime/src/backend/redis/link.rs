//! One connection for all commands, which comes back by itself.
//!
//! Commands of all handles share one pipelined connection: Redis carries them out in the order in which they were sent.
//! A task looks after it: when it breaks, the task connects again, with growing pauses. A command waits for a
//! connection as long as its deadline allows, and then says why there is none. What was under way when the connection
//! broke is not sent again, because nobody knows whether it was carried out.
//!
//! A Redis that refuses writes because it has become a replica is left as soon as a new connection stands, which leads
//! to the primary once the address does. Until then the old one is good for reading.
//!
//! The connection manager of the `redis` crate does the same but gives up for good when the refusal is not one of the
//! network, and a Redis that comes back says `LOADING` for a while.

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

use super::dial::{Connection, Dialer};
use super::fault::{Fault, is_final};

/// The pause before the first attempt to connect again, and the longest.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// A connection that ended sooner was refused, and the next waits.
const SHORT_LIFE: Duration = Duration::from_millis(100);

/// Silence, in command timeouts, after which a connection is not believed in any more: the other side may have vanished
/// without a word.
const PATIENCE: u32 = 3;

/// Why there is no connection, before it is known why there is no new one.
const LOST: &str = "the connection was lost";

/// How long after a step towards another primary the next one belongs to the same search: its pauses grow, and it is
/// not told again.
const SEARCH: Duration = Duration::from_secs(10);

/// Where a link stands.
#[derive(Debug, Clone)]
enum Standing {
    /// Connected, for the `n`-th time.
    Up { number: u64, connection: Connection },
    /// Not connected any more, and why.
    Down { number: u64, why: String },
}

/// One of a link's connections, until a deadline.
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
    /// The latest connection that turned out to be broken; the task may not have come to it yet.
    latest_broken: AtomicU64,
    command_timeout: Duration,
    last_answer: parking_lot::Mutex<Instant>,
    _task: AbortOnDropHandle<()>,
}

/// What a connection of some number turned out to be.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    Broken(u64),
    /// It leads to a Redis that takes no writes.
    Replica(u64),
}

/// How long what may take.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timeouts {
    pub(super) connect: Duration,
    pub(super) command: Duration,
    /// How long the first connection is tried for; zero is once.
    pub(super) wait: Duration,
}

impl Link {
    /// Connects. When this link turns from a replica, `companion` does so too: what it carries, replicas do not refuse.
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

    /// Sends a command and waits for its answer.
    pub(super) async fn ask(&self, command: &Cmd) -> Result<Value, Fault> {
        let connection = self.connection(Instant::now() + self.command_timeout).await?;
        self.ask_over(connection, command).await
    }

    /// Sends a command over this connection and no other.
    pub(super) async fn ask_over(&self, connection: Numbered, command: &Cmd) -> Result<Value, Fault> {
        let Numbered { number, mut connection, deadline } = connection;
        self.judge(number, timeout_at(deadline, command.query_async(&mut connection)).await)
    }

    /// Sends commands in one go and waits for their answers.
    pub(super) async fn ask_all(&self, commands: &Pipeline) -> Result<Vec<Value>, Fault> {
        let connection = self.connection(Instant::now() + self.command_timeout).await?;
        let Numbered { number, mut connection, deadline } = connection;
        self.judge(number, timeout_at(deadline, commands.query_async(&mut connection)).await)
    }

    /// What came over a connection, and what that says of it.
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
                // The link has ended: none will come.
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

    /// Asks where the address leads now.
    fn look_anew(&self) {
        self.report(Trouble::Replica(self.number()));
    }

    /// The connection that there is, or will be before the deadline, until which it may be used.
    pub(super) async fn connection(&self, deadline: Instant) -> Result<Numbered, Fault> {
        let mut standing = self.standing.clone();
        let is_good = |number: u64, connection: &Connection| {
            number > self.latest_broken.load(Ordering::Acquire) && !connection.has_ended()
        };
        let is_up = |standing: &Standing| matches!(standing, Standing::Up { number, connection } if is_good(*number, connection));
        // When the time is over what stands there says why.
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
        // The task has ended with its runtime; then nothing is left to mend.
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
            Err(error) if is_told => tracing::debug!(%error, "the Redis cannot be reached yet"),
            Err(error) => {
                is_told = true;
                tracing::warn!(%error, "the Redis cannot be reached yet; trying again for {wait:?}");
            }
        }
        tokio::time::sleep_until(until.min(Instant::now() + pause.next())).await;
    }
}

/// The task's side of a link: keeps it connected as long as somebody has it.
struct Mender {
    dialer: Dialer,
    stand: watch::Sender<Standing>,
    /// The number of the latest connection, since when it stands, and its end.
    current: u64,
    since: Instant,
    end: BoxFuture<'static, ()>,
    /// The next pause, where connections end as soon as they stand.
    pause: Pause,
    companion: Option<Arc<Link>>,
    /// The latest step towards another primary, and the next pause.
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
                    // Of a connection that is not used any more.
                    Some(Trouble::Broken(_) | Trouble::Replica(_)) => {}
                },
                // A Redis closes connections on which nothing is asked (`timeout`), and so may what stands between.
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
                        tracing::info!("connected to the Redis again");
                    }
                    return self.use_from_now_on(connection);
                }
                Err(error) => why = error.to_string(),
            }
            if !std::mem::replace(&mut is_told, true) {
                tracing::warn!(why, "the connection to the Redis is lost; this node tries to connect until it can");
            }
            tokio::time::sleep(pause.next()).await;
        }
    }

    async fn turn_from_replica(&mut self) {
        let search = self.search.take().filter(|(latest, _)| latest.elapsed() < SEARCH);
        let mut pause = search.map_or_else(
            || {
                tracing::warn!(
                    "the Redis refuses writes because it is a replica, perhaps since a failover; this node connects again until the address \
                     leads to a primary"
                );
                Pause::new()
            },
            |(_, pause)| pause,
        );
        tokio::time::sleep(pause.next()).await;
        match self.dialer.open().await {
            Ok(connection) => self.use_from_now_on(connection),
            // The next refused write asks again.
            Err(error) => tracing::debug!(%error, "the address of the Redis cannot be reached"),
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

/// Pauses that grow, each shortened by chance so that not all come back at once.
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

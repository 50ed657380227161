//! Blocking pops. Each uses its own connection, because a blocked Redis connection serves no other commands.
//!
//! A limited number of idle connections are pooled and pinged before reuse. Each pop runs in its own task. If the
//! caller cancels, the task unblocks Redis and pushes any undelivered element back to the end of the list that it came
//! from. An element is lost only if the connection fails or the process exits after Redis has popped it and before the
//! caller has received it, as with Redis's own commands.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::{Error, Type};
use parking_lot::Mutex;
use redis::{RedisResult, Value};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::backend::Backend;
use super::connect::{Connection, Dialer};
use super::connection::{Link, Pause};
use super::error::Fault;
use super::{options, reply};

/// The longest single blocking call, as a multiple of the command timeout. The call is then repeated, so that a missing
/// reply reveals a dead connection.
const WAITS: u32 = 10;

/// How late Redis may notice that a pop has timed out.
const LATE: Duration = Duration::from_millis(200);

/// The shortest timeout that can be passed to Redis. A shorter one would block forever.
const SHORTEST: Duration = Duration::from_millis(1);

/// How long to wait for the reply to a cancelled pop, so that its element can be pushed back.
const PATIENCE: Duration = Duration::from_mins(1);

/// The maximum number of idle connections.
const IDLE: usize = 16;

/// The end of the list that a pop takes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Left,
    Right,
}

impl Side {
    fn blocking_pop(self) -> &'static str {
        match self {
            Self::Left => "BLPOP",
            Self::Right => "BRPOP",
        }
    }

    fn push(self) -> &'static str {
        match self {
            Self::Left => "LPUSH",
            Self::Right => "RPUSH",
        }
    }
}

type Popped = Option<(Bytes, Bytes)>;

/// The result of a pop, in transit to the caller.
#[derive(Debug)]
struct Handed {
    popped: Popped,
    /// Confirms that the caller has received it.
    taken: oneshot::Sender<()>,
}

impl Handed {
    fn take(self) -> Popped {
        // The pop's task waits for this confirmation.
        let _ = self.taken.send(());
        self.popped
    }
}

type Told = Result<Handed, Fault>;

/// A connection for pops.
#[derive(Debug)]
struct Door {
    connection: Connection,
    /// The connection's `CLIENT ID`.
    id: i64,
    /// The number of the command connection when this one was opened. If that has changed, this one may lead to the
    /// previous server.
    link: u64,
}

impl Door {
    /// Whether Redis responds on this connection.
    async fn stands(&mut self, limit: Duration) -> bool {
        match tokio::time::timeout(limit, redis::cmd("PING").query_async::<Value>(&mut self.connection)).await {
            Ok(Ok(_)) => true,
            // A permission error is still a reply, so the connection is alive.
            Ok(Err(error)) => matches!(Fault::of(&error), Fault::Refused { .. }),
            Err(_) => false,
        }
    }
}

/// The connections for blocking pops.
#[derive(Debug)]
pub(super) struct Pops {
    dialer: Dialer,
    idle: Mutex<Vec<Door>>,
    pub(super) open: Arc<AtomicUsize>,
}

/// A guard that counts one pop in progress.
#[derive(Debug)]
struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Pops {
    pub(super) fn new(dialer: Dialer) -> Self {
        Self { dialer, idle: Mutex::new(Vec::new()), open: Arc::new(AtomicUsize::new(0)) }
    }
}

/// Pops from the first of these keys that has an element, or waits for one.
pub(super) async fn pop(
    backend: &Arc<Backend>,
    side: Side,
    keys: Vec<Bytes>,
    timeout: Duration,
) -> Result<Popped, Error> {
    let open = &backend.pops.open;
    let _counted = Counted(Arc::clone(open));
    let before = open.fetch_add(1, Ordering::AcqRel);
    backend.limits.check_blocked_pops(before)?;
    let door = door(backend).await?;
    let (tell, told) = oneshot::channel();
    let physical = keys.iter().map(|key| backend.key(key)).collect();
    let grace = backend.timeouts.command;
    let (link, backend_of_pop) = (Arc::clone(&backend.link), Arc::downgrade(backend));
    let pop = Pop { backend: backend_of_pop, link, door, side, timeout, grace };
    tokio::spawn(pop.run(physical, tell));
    match told.await {
        Ok(Ok(handed)) => {
            let logical = |key: Bytes| key.slice(backend.prefix.len().min(key.len())..);
            Ok(handed.take().map(|(key, element)| (logical(key), element)))
        }
        Ok(Err(fault)) => {
            let keys: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
            Err(backend.typed_error(fault, &keys, Type::List).await)
        }
        Err(_) => Err(Error::Closed),
    }
}

/// Returns a pooled connection if it is still alive, or else opens a new one.
async fn door(backend: &Backend) -> Result<Door, Error> {
    let link = backend.link.number();
    let kept = {
        let mut idle = backend.pops.idle.lock();
        idle.retain(|door| door.link == link);
        idle.pop()
    };
    if let Some(mut door) = kept {
        if door.stands(backend.timeouts.command).await {
            return Ok(door);
        }
        // The other pooled connections have probably failed for the same reason.
        backend.pops.idle.lock().clear();
    }
    open_door(backend, link).await
}

async fn open_door(backend: &Backend, link: u64) -> Result<Door, Error> {
    let opened = async {
        let mut connection = backend.pops.dialer.open().await?;
        let id = redis::cmd("CLIENT").arg("ID").query_async(&mut connection).await?;
        Ok(Door { connection, id, link })
    };
    opened.await.map_err(|error| options::not_connected(&backend.address, &error))
}

/// A pop in progress.
struct Pop {
    backend: Weak<Backend>,
    /// Keeps the command connection open until the pop ends, even if the last handle is dropped first.
    link: Arc<Link>,
    door: Door,
    side: Side,
    /// How long to block. Zero means forever.
    timeout: Duration,
    /// How much longer than that the reply may take.
    grace: Duration,
}

impl Pop {
    /// Waits for an element, or until the caller cancels.
    async fn run(self, keys: Vec<Vec<u8>>, mut tell: oneshot::Sender<Told>) {
        let begun = Instant::now();
        loop {
            let left =
                if self.timeout.is_zero() { Duration::MAX } else { self.timeout.saturating_sub(begun.elapsed()) };
            let wait = left.min(self.grace * WAITS).max(SHORTEST);
            let mut command = redis::cmd(self.side.blocking_pop());
            command.arg(&keys).arg(wait.as_secs_f64());
            let mut connection = self.door.connection.clone();
            let popping = command.query_async::<Value>(&mut connection);
            tokio::pin!(popping);
            let answered = tokio::select! {
                biased;
                answered = tokio::time::timeout(wait + self.grace + LATE, &mut popping) => answered.ok(),
                () = tell.closed() => None,
            };
            let Some(answered) = answered else {
                // Either Redis timed out, or the caller has cancelled and this error goes nowhere.
                let _ = tell.send(Err(Fault::Silent { waited: self.grace }));
                if let Some(answer) = self.call_off(popping).await {
                    self.end(reply::popped(answer).ok().flatten(), true).await;
                }
                return;
            };
            let popped = answered.map_err(|error| Fault::of(&error)).and_then(reply::popped);
            if matches!(popped, Ok(None)) && (self.timeout.is_zero() || begun.elapsed() < self.timeout) {
                continue;
            }
            // Do not reuse the connection after an error: it may be broken, or its server may have become a replica.
            let is_whole = popped.is_ok();
            let untaken = hand_over(tell, popped).await;
            return self.end(untaken, is_whole).await;
        }
    }

    /// Unblocks the pop and returns its reply. Returns `None` if Redis is unreachable or does not reply within
    /// [`PATIENCE`].
    async fn call_off(&self, mut popping: Pin<&mut impl Future<Output = RedisResult<Value>>>) -> Option<Value> {
        let mut unblock = redis::cmd("CLIENT");
        unblock.arg("UNBLOCK").arg(self.door.id);
        let (mut pause, begun) = (Pause::new(), Instant::now());
        while begun.elapsed() < PATIENCE {
            let asked = tokio::select! {
                biased;
                answer = &mut popping => return answer.ok(),
                asked = self.link.ask(&unblock) => asked,
            };
            match asked {
                // Only the pop's reply shows whether it worked: the pop or its reply may still be in flight.
                Ok(_) | Err(Fault::Silent { .. } | Fault::Lost(_)) => {}
                Err(Fault::Unreachable { .. } | Fault::Refused { .. } | Fault::Strange(_) | Fault::NameInUse(_)) => {
                    return None;
                }
            }
            if let Ok(answer) = tokio::time::timeout(pause.next(), &mut popping).await {
                return answer.ok();
            }
        }
        tracing::warn!(
            "the connection of a blocking pop is not responding and is being closed; any element that Redis has sent \
             on it is lost"
        );
        None
    }

    /// Pushes back an undelivered element, and pools the connection if it is reusable.
    async fn end(self, untaken: Popped, is_whole: bool) {
        if let Some((key, element)) = untaken {
            self.put_back(&key, &element).await;
        }
        let Some(backend) = self.backend.upgrade() else { return };
        let mut idle = backend.pops.idle.lock();
        if is_whole && idle.len() < IDLE {
            idle.push(self.door);
        }
    }

    async fn put_back(&self, key: &[u8], element: &[u8]) {
        let mut push = redis::cmd(self.side.push());
        push.arg(key).arg(element);
        let mut pause = Pause::new();
        while let Err(fault) = self.link.ask(&push).await {
            if !fault.may_be_repeated() || self.backend.strong_count() == 0 {
                let key = key.escape_ascii();
                return tracing::error!(?fault, %key, "a blocking pop removed an element after its caller had \
                    cancelled, and could not push it back");
            }
            tokio::time::sleep(pause.next()).await;
        }
    }
}

/// Delivers the result to the caller. Returns the element if the caller did not receive it.
async fn hand_over(tell: oneshot::Sender<Told>, popped: Result<Popped, Fault>) -> Popped {
    let element = popped.as_ref().ok().cloned().flatten();
    let (taken, was_taken) = oneshot::channel();
    let told = tell.send(popped.map(|popped| Handed { popped, taken }));
    if told.is_ok() && was_taken.await.is_ok() { None } else { element }
}

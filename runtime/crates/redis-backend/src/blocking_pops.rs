//! Blocking pops. Each uses its own connection, because a blocked Redis connection serves no other
//! commands.
//!
//! A limited number of idle connections are pooled and pinged before reuse. Each pop runs in its
//! own task. If the caller cancels, the task unblocks Redis and pushes any undelivered element back
//! onto its list, at the end from which it was popped. An element is lost only if the connection
//! fails or the process exits after Redis has popped it and before the caller has received it, as
//! with Redis's own commands.
//!
//! Unblocking needs `CLIENT ID` and `CLIENT UNBLOCK`, which managed services and ACLs often remove.
//! Without them, a pop blocks in short calls, and a cancelled one waits for its current call to end.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::platform::executor;
use headcount_presence::{Error, Type};
use parking_lot::Mutex;
use redis::{RedisResult, Value};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::backend::Backend;
use super::error::RedisFault;
use super::options;
use crate::connections::command_connection::{ReconnectBackoff, RedisLink};
use crate::connections::connect::{Connection, Dialer};
use crate::connections::reply;

/// The longest single blocking call, as a multiple of the command timeout. The call is then
/// repeated, so that a missing reply reveals a dead connection.
const MAX_BLOCK_FACTOR: u32 = 10;

/// The longest single blocking call that cannot be unblocked.
const MAX_BLOCK_WITHOUT_UNBLOCK: Duration = Duration::from_secs(1);

/// How late Redis may notice that a pop has timed out.
const TIMEOUT_SLACK: Duration = Duration::from_millis(200);

/// The shortest timeout that can be passed to Redis. A shorter one would block forever.
const MIN_BLOCK_TIMEOUT: Duration = Duration::from_millis(1);

/// How long to wait for the reply to a cancelled pop, so that its element can be pushed back.
const CANCEL_TIMEOUT: Duration = Duration::from_mins(1);

/// The maximum number of idle connections.
const MAX_IDLE_CONNECTIONS: usize = 16;

/// The end of the list that a pop takes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ListEnd {
    Left,
    Right,
}

impl ListEnd {
    fn pop_command(self) -> &'static str {
        match self {
            Self::Left => "BLPOP",
            Self::Right => "BRPOP",
        }
    }

    fn push_command(self) -> &'static str {
        match self {
            Self::Left => "LPUSH",
            Self::Right => "RPUSH",
        }
    }
}

type Popped = Option<(Bytes, Bytes)>;

/// The result of a pop, in transit to the caller.
#[derive(Debug)]
struct PopDelivery {
    popped: Popped,
    /// Confirms that the caller has received it.
    ack: oneshot::Sender<()>,
}

impl PopDelivery {
    fn accept(self) -> Popped {
        // The pop's task waits for this confirmation.
        let _ = self.ack.send(());
        self.popped
    }
}

type PopResult = Result<PopDelivery, RedisFault>;

/// A connection for pops.
#[derive(Debug)]
struct PopConnection {
    connection: Connection,
    /// The connection's `CLIENT ID`, unless it is known that Redis will not unblock it.
    client_id: Option<i64>,
    /// The number of the command connection when this one was opened. If that has changed, this one
    /// may lead to the previous server.
    link_generation: u64,
}

impl PopConnection {
    /// Whether Redis responds on this connection.
    async fn is_alive(&mut self, limit: Duration) -> bool {
        match executor::timeout(
            limit,
            redis::cmd("PING").query_async::<Value>(&mut self.connection),
        )
        .await
        {
            Ok(Ok(_)) => true,
            // A permission error is still a reply, so the connection is alive.
            Ok(Err(error)) => matches!(RedisFault::classify(&error), RedisFault::Rejected { .. }),
            Err(_) => false,
        }
    }
}

/// The connections for blocking pops.
#[derive(Debug)]
pub(super) struct PopPool {
    dialer: Dialer,
    idle: Mutex<Vec<PopConnection>>,
    pub(super) active: Arc<AtomicUsize>,
    /// Whether Redis has refused `CLIENT ID` or `CLIENT UNBLOCK` for good.
    lacks_unblock: AtomicBool,
}

/// A guard that counts one pop in progress.
#[derive(Debug)]
struct ActivePopGuard(Arc<AtomicUsize>);

impl Drop for ActivePopGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl PopPool {
    pub(super) fn new(dialer: Dialer) -> Self {
        Self {
            dialer,
            idle: Mutex::new(Vec::new()),
            active: Arc::new(AtomicUsize::new(0)),
            lacks_unblock: AtomicBool::new(false),
        }
    }

    /// Counts a pop. Also returns how many were in progress before.
    fn count_active(&self) -> (ActivePopGuard, usize) {
        let before = self.active.fetch_add(1, Ordering::AcqRel);
        (ActivePopGuard(Arc::clone(&self.active)), before)
    }

    /// Takes note of Redis' refusal of a `CLIENT` command.
    fn note_refusal(&self, fault: &RedisFault) {
        if !fault.is_retryable() && !self.lacks_unblock.swap(true, Ordering::Relaxed) {
            tracing::info!(
                ?fault,
                "Redis does not allow CLIENT ID or CLIENT UNBLOCK, so blocking pops are reissued \
                 every second"
            );
        }
    }
}

/// Pops from the first of these keys that has an element, or waits for one.
pub(super) async fn pop(
    backend: &Arc<Backend>,
    list_end: ListEnd,
    keys: Vec<Bytes>,
    timeout: Duration,
) -> Result<Popped, Error> {
    let (_guard, before) = backend.pops.count_active();
    backend.limits.check_blocked_pops(before)?;
    let mut pooled = checkout(backend).await?;
    if backend.pops.lacks_unblock.load(Ordering::Relaxed) {
        pooled.client_id = None;
    }
    let (sender, receiver) = oneshot::channel();
    let prefixed = keys.iter().map(|key| backend.prefixed(key)).collect();
    let grace = backend.timeouts.command;
    let (link, weak_backend) = (Arc::clone(&backend.link), Arc::downgrade(backend));
    let pop = PopTask {
        backend: weak_backend,
        link,
        pooled,
        list_end,
        timeout,
        grace,
    };
    backend.check_open()?;
    executor::spawn(pop.run(prefixed, sender));
    let result = tokio::select! {
        biased;
        // This cancels the pop.
        () = backend.stopped.cancelled() => return Err(Error::Closed),
        result = receiver => result,
    };
    match result {
        Ok(Ok(delivery)) => {
            let unprefixed = |key: Bytes| key.slice(backend.prefix.len().min(key.len())..);
            Ok(delivery
                .accept()
                .map(|(key, element)| (unprefixed(key), element)))
        }
        Ok(Err(fault)) => {
            let keys: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
            Err(backend.typed_error(fault, &keys, Type::List).await)
        }
        Err(_) => Err(Error::Closed),
    }
}

/// Returns a pooled connection if it is still alive, or else opens a new one.
async fn checkout(backend: &Backend) -> Result<PopConnection, Error> {
    let generation = backend.link.generation();
    let idle_connection = {
        let mut idle = backend.pops.idle.lock();
        // While the link is down, the Sentinels may already have replaced their server.
        idle.retain(|pooled| pooled.link_generation == generation && backend.link.is_up());
        idle.pop()
    };
    if let Some(mut pooled) = idle_connection {
        if pooled.is_alive(backend.timeouts.command).await {
            return Ok(pooled);
        }
        // The other pooled connections have probably failed for the same reason.
        backend.pops.idle.lock().clear();
    }
    open_connection(backend, generation).await
}

async fn open_connection(backend: &Backend, generation: u64) -> Result<PopConnection, Error> {
    let opened = async {
        let pops = &backend.pops;
        let mut connection = pops.dialer.open().await?;
        let mut client_id = None;
        if !pops.lacks_unblock.load(Ordering::Relaxed) {
            let mut command = redis::cmd("CLIENT");
            let reply = command.arg("ID").query_async(&mut connection);
            match pops.dialer.with_timeout(reply).await {
                Ok(id) => client_id = Some(id),
                Err(error) => match RedisFault::classify(&error) {
                    fault @ RedisFault::Rejected { .. } => pops.note_refusal(&fault),
                    _ => return Err(error),
                },
            }
        }
        Ok(PopConnection {
            connection,
            client_id,
            link_generation: generation,
        })
    };
    opened
        .await
        .map_err(|error| options::connect_error(&backend.description, &error))
}

/// A pop in progress.
struct PopTask {
    backend: Weak<Backend>,
    /// Keeps the command connection open until the pop ends, even if the last handle is dropped
    /// first.
    link: Arc<RedisLink>,
    pooled: PopConnection,
    list_end: ListEnd,
    /// How long to block. Zero means forever.
    timeout: Duration,
    /// How much longer than that the reply may take.
    grace: Duration,
}

impl PopTask {
    /// Waits for an element, or until the caller cancels.
    async fn run(self, keys: Vec<Vec<u8>>, mut sender: oneshot::Sender<PopResult>) {
        let started_at = Instant::now();
        let mut failover = std::pin::pin!(self.link.wait_for_failover());
        let max_wait = match self.pooled.client_id {
            Some(_) => self.grace * MAX_BLOCK_FACTOR,
            None => MAX_BLOCK_WITHOUT_UNBLOCK,
        };
        loop {
            let remaining = if self.timeout.is_zero() {
                Duration::MAX
            } else {
                self.timeout.saturating_sub(started_at.elapsed())
            };
            let wait = remaining.min(max_wait).max(MIN_BLOCK_TIMEOUT);
            let mut command = redis::cmd(self.list_end.pop_command());
            command.arg(&keys).arg(wait.as_secs_f64());
            let mut connection = self.pooled.connection.clone();
            let popping = command.query_async::<Value>(&mut connection);
            tokio::pin!(popping);
            let result = tokio::select! {
                biased;
                result = executor::timeout(wait + self.grace + TIMEOUT_SLACK, &mut popping) => result.ok(),
                () = sender.closed() => None,
                // What the old primary pops from now on is still in the new one's list.
                () = &mut failover => {
                    let fault = RedisFault::Disconnected("Redis has failed over".into());
                    return drop(sender.send(Err(fault)));
                }
            };
            let Some(result) = result else {
                // Either Redis timed out, or the caller has cancelled and this error goes nowhere.
                let _ = sender.send(Err(RedisFault::TimedOut { waited: self.grace }));
                if let Some(response) = self.cancel(popping, wait).await {
                    self.finish(reply::popped(response).ok().flatten(), true)
                        .await;
                }
                return;
            };
            let popped = result
                .map_err(|error| RedisFault::classify(&error))
                .and_then(reply::popped);
            if matches!(popped, Ok(None))
                && (self.timeout.is_zero() || started_at.elapsed() < self.timeout)
            {
                continue;
            }
            // Do not reuse the connection after an error: it may be broken, or its server may have
            // become a replica.
            let is_reusable = popped.is_ok();
            let undelivered = deliver(sender, popped).await;
            return self.finish(undelivered, is_reusable).await;
        }
    }

    /// Ends a call that blocks for at most `wait`, and returns its reply. Returns `None` if Redis is
    /// unreachable or does not reply within [`CANCEL_TIMEOUT`].
    async fn cancel(
        &self,
        mut popping: Pin<&mut impl Future<Output = RedisResult<Value>>>,
        wait: Duration,
    ) -> Option<Value> {
        let Some(client_id) = self.pooled.client_id else {
            return self.await_reply(popping, wait).await;
        };
        let mut unblock = redis::cmd("CLIENT");
        unblock.arg("UNBLOCK").arg(client_id);
        let (mut backoff, started_at) = (ReconnectBackoff::new(), Instant::now());
        while started_at.elapsed() < CANCEL_TIMEOUT {
            let unblocked = tokio::select! {
                biased;
                response = &mut popping => return response.ok(),
                unblocked = self.link.query(&unblock) => unblocked,
            };
            match unblocked {
                // Only the pop's reply shows whether it worked: the pop or its reply may still be
                // in flight.
                Ok(_) | Err(RedisFault::TimedOut { .. } | RedisFault::Disconnected(_)) => {}
                Err(fault @ RedisFault::Rejected { .. }) => {
                    if let Some(backend) = self.backend.upgrade() {
                        backend.pops.note_refusal(&fault);
                    }
                    return self.await_reply(popping, wait).await;
                }
                Err(
                    RedisFault::Unreachable { .. }
                    | RedisFault::UnexpectedReply(_)
                    | RedisFault::NameInUse(_),
                ) => {
                    return None;
                }
            }
            if let Ok(response) = executor::timeout(backoff.next_delay(), &mut popping).await {
                return response.ok();
            }
        }
        warn_of_silence();
        None
    }

    /// Waits for the reply to a call that cannot be unblocked. It counts as a pop in progress, which
    /// limits the connections of callers who cancel often.
    async fn await_reply(
        &self,
        popping: impl Future<Output = RedisResult<Value>>,
        wait: Duration,
    ) -> Option<Value> {
        let _guard = self.backend.upgrade().map(|it| it.pops.count_active());
        let response = executor::timeout(wait + CANCEL_TIMEOUT, popping).await;
        response.inspect_err(|_| warn_of_silence()).ok()?.ok()
    }

    /// Pushes back an undelivered element, and pools the connection if it is reusable.
    async fn finish(self, undelivered: Popped, is_reusable: bool) {
        if let Some((key, element)) = undelivered {
            self.requeue(&key, &element).await;
        }
        let Some(backend) = self.backend.upgrade() else {
            return;
        };
        let mut idle = backend.pops.idle.lock();
        if is_reusable && idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(self.pooled);
        }
    }

    async fn requeue(&self, key: &[u8], element: &[u8]) {
        let mut push = redis::cmd(self.list_end.push_command());
        push.arg(key).arg(element);
        let mut backoff = ReconnectBackoff::new();
        while let Err(fault) = self.link.query(&push).await {
            if !fault.is_retryable() || self.backend.strong_count() == 0 {
                let key = key.escape_ascii();
                return tracing::error!(?fault, %key, "a blocking pop removed an element after its caller had \
                    cancelled, and could not push it back");
            }
            executor::sleep(backoff.next_delay()).await;
        }
    }
}

fn warn_of_silence() {
    tracing::warn!(
        "the connection of a blocking pop is not responding and is being closed; any element that \
         Redis has sent on it is lost"
    );
}

/// Delivers the result to the caller. Returns the element if the caller did not receive it.
async fn deliver(sender: oneshot::Sender<PopResult>, popped: Result<Popped, RedisFault>) -> Popped {
    let element = popped.as_ref().ok().cloned().flatten();
    let (ack, acked) = oneshot::channel();
    let sent = sender.send(popped.map(|popped| PopDelivery { popped, ack }));
    if sent.is_ok() && acked.await.is_ok() {
        None
    } else {
        element
    }
}

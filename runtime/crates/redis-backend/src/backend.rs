//! Shared state of a `RedisPresence`: its connections, scripts and lease, and command execution.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use headcount_cluster::platform::executor::{timeout, timeout_at};
use headcount_presence::internal::SessionNumbers;
use headcount_presence::{Error, Limits, Type};
use parking_lot::Mutex;
use redis::{Cmd, Value};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::unconstrained;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::background_writes::{BackgroundWrites, PendingWrite, Position};
use super::blocking_pops::PopPool;
use super::error::{RedisFault, backend_error, wrong_type};
use super::scripts::{PreparedScript, ScriptCall, Scripts, Sender};
use crate::call_order::{self, CallOrder};
use crate::clock::RedisClock;
use crate::connections::command_connection::{LinkConnection, RedisLink, Timeouts};
use crate::installation::Installation;
use crate::ownership::lease::{Heartbeat, RedisLeaseState};
use crate::ownership::owned_cache::{OwnedCache, session_suffix};

use crate::rosters::Rosters;
use crate::topics::pubsub::RedisPubSub;
use crate::write_queue::WriteQueue;

pub(super) const LEASE_EXPIRED: &str = "it expired, and the node is acquiring a new one";

/// The owner of the entries that a handle writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryOwner {
    Shared,
    /// One of the node's sessions, numbered from one. Zero is the node itself.
    Session(u32),
}

impl EntryOwner {
    pub(super) const NODE: Self = Self::Session(0);
}

/// A message for the lease task.
#[derive(Debug)]
pub(super) enum LeaseRequest {
    Heartbeat,
    /// Removes the entries of a session that has ended.
    EndSession(u32, PendingWrite),
}

/// Tracks the connection on which the lease was last verified. A new connection may lead to a Redis
/// with older data, so no write script runs on it until that server's sequence numbers are above
/// all those that this node has seen, and it refuses the scripts of earlier connections.
#[derive(Debug, Default)]
pub(super) struct LeaseCheck {
    /// The number of the latest verified connection.
    pub(super) verified: u64,
    /// A later connection on which verification failed, and the reason.
    pub(super) failure: Option<(u64, RedisFault)>,
}

impl LeaseCheck {
    fn check_writable(&self, number: u64) -> Option<Result<(), RedisFault>> {
        match &self.failure {
            _ if number <= self.verified => Some(Ok(())),
            Some((failed, fault @ RedisFault::Rejected { .. })) if *failed == number => {
                Some(Err(fault.clone()))
            }
            Some(_) | None => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Backend {
    /// The description of the server in error messages.
    pub(super) description: String,
    /// Host and port, or a path.
    pub(super) endpoint: String,
    pub(super) prefix: Vec<u8>,
    /// The prefix of the ownership records' keys.
    pub(super) meta_prefix: Vec<u8>,
    pub(super) name: String,
    /// A random number, which identifies this process's connections and tracked sessions.
    pub(super) id: u64,
    pub(super) lease: Duration,
    pub(super) limits: Limits,
    pub(super) timeouts: Timeouts,
    pub(super) link: Arc<RedisLink>,
    /// The connection for publishing, if it is separate from `link`.
    pub(super) publish_link: Option<Arc<RedisLink>>,
    pub(super) scripts: Scripts,
    pub(super) append_script: PreparedScript,
    pub(super) writes: WriteQueue,
    pub(super) background_writes: BackgroundWrites,
    pub(super) call_order: CallOrder,
    /// The runtime of the connections. That of a caller may block or stop.
    pub(super) runtime: Handle,
    pub(super) topics: RedisPubSub,
    pub(super) rosters: Rosters,
    pub(super) clock: RedisClock,
    pub(super) pops: PopPool,
    pub(super) owned_cache: Mutex<OwnedCache>,
    pub(super) lease_state: watch::Sender<RedisLeaseState>,
    /// The latest heartbeat that was sent.
    pub(super) heartbeat: watch::Sender<Option<Heartbeat>>,
    /// When the lease expires, according to the latest heartbeat.
    pub(super) lease_expiry: Mutex<Option<Instant>>,
    /// The connection on which the lease was last verified.
    pub(super) lease_check: watch::Sender<LeaseCheck>,
    pub(super) lease_requests: mpsc::UnboundedSender<LeaseRequest>,
    pub(super) closed: AtomicBool,
    /// Cancelled when `closed` is set.
    pub(super) stopped: CancellationToken,
    /// The installation for which this node has stopped, because that one was there first.
    pub(super) displaced_by: watch::Sender<Option<Installation>>,
    pub(super) next_handle_id: AtomicU64,
    /// A number is released once Redis has none of its session's entries.
    pub(super) sessions: Mutex<SessionNumbers>,
    /// The lease task.
    pub(super) lease_task: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Drop for Backend {
    fn drop(&mut self) {
        // End the open subscriptions.
        self.topics.subscribers.close();
        self.rosters.stop();
    }
}

impl Backend {
    /// Stops without notifying Redis. Returns false if it had already stopped.
    pub(super) fn stop(&self) -> bool {
        let is_first = !self.closed.swap(true, Ordering::AcqRel);
        self.stopped.cancel();
        drop(self.lease_task.lock().take());
        self.topics.close();
        self.rosters.stop();
        is_first
    }

    pub(super) fn check_open(&self) -> Result<(), Error> {
        if self.closed.load(Ordering::Acquire) {
            Err(Error::Closed)
        } else {
            Ok(())
        }
    }

    /// Returns a key with the prefix, as stored in Redis.
    pub(super) fn prefixed(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix[..], key].concat()
    }

    pub(super) fn publishing_link(&self) -> &Arc<RedisLink> {
        self.publish_link.as_ref().unwrap_or(&self.link)
    }

    pub(super) fn error(&self, fault: RedisFault) -> Error {
        fault.into_error(&self.description)
    }

    /// Waits for the background writes before `position`, for as long as Redis keeps replying.
    /// Without a lease they cannot finish, and so delay nothing.
    pub(super) async fn await_background_writes(
        &self,
        position: Position,
    ) -> Result<(), RedisFault> {
        let finished = self.background_writes.finished(position);
        (self.await_writes(finished.filter(|_| self.lease_state.borrow().is_held()))).await
    }

    /// Waits for the notification of [`BackgroundWrites::finished`], for as long as Redis keeps replying.
    pub(super) async fn await_writes(
        &self,
        finished: Option<oneshot::Receiver<()>>,
    ) -> Result<(), RedisFault> {
        let Some(mut finished) = finished else {
            return Ok(());
        };
        let waited = self.timeouts.command;
        let mut deadline = Instant::now() + waited;
        while (timeout_at(deadline, unconstrained(&mut finished)).await).is_err() {
            deadline = self.link.last_reply() + waited;
            if deadline <= Instant::now() {
                // If there is no connection, that is the better reason.
                self.link.connection(deadline).await?;
                let reason = "Redis has stopped replying to earlier writes".into();
                return Err(RedisFault::Unreachable { reason, waited });
            }
        }
        Ok(())
    }

    /// Waits until Redis has confirmed a subscription.
    pub(super) async fn await_subscribed(
        &self,
        confirmed: oneshot::Receiver<Result<(), RedisFault>>,
    ) -> Result<(), Error> {
        match timeout(self.timeouts.command, confirmed).await {
            Ok(Ok(result)) => result.map_err(|fault| self.error(fault)),
            Ok(Err(_)) => Err(Error::Closed),
            Err(_) => Err(self.error(self.pubsub_fault())),
        }
    }

    pub(super) fn pubsub_fault(&self) -> RedisFault {
        RedisFault::Unreachable {
            reason: "the pub/sub connection was lost, or Redis is not responding on it".into(),
            waited: self.timeouts.command,
        }
    }

    /// Sends a command that works on keys of one type.
    pub(super) async fn query_typed(
        &self,
        command: &Cmd,
        keys: &[&[u8]],
        needed: Type,
    ) -> Result<Value, Error> {
        match self.link.query(command).await {
            Ok(value) => Ok(value),
            Err(fault) => Err(self.typed_error(fault, keys, needed).await),
        }
    }

    /// Converts a command's fault into an error. For `WRONGTYPE`, it looks up the offending key and
    /// its type.
    pub(super) async fn typed_error(
        &self,
        fault: RedisFault,
        keys: &[&[u8]],
        needed: Type,
    ) -> Error {
        if !fault.is_wrong_type() {
            return self.error(fault);
        }
        let wanted = needed.to_string();
        let mut offending = (keys.first().copied().unwrap_or_default(), "none".to_owned());
        for key in keys {
            let found = match self
                .link
                .query(redis::cmd("TYPE").arg(self.prefixed(key)))
                .await
            {
                Ok(Value::SimpleString(found)) => found,
                Ok(_) => continue,
                Err(fault) => return self.error(fault),
            };
            if found != "none" && found != wanted {
                offending = (key, found);
                break;
            }
        }
        wrong_type(offending.0, &offending.1, needed)
    }

    /// Builds a call to a script that operates on a user's key.
    pub(super) fn key_script(
        &self,
        script: &PreparedScript,
        owner: &str,
        key: &[u8],
    ) -> ScriptCall {
        script
            .call([&self.meta_prefix[..], &self.prefixed(key)])
            .owner(owner)
    }

    /// Builds a call to a script that maintains leases and ownership records.
    pub(super) fn meta_script(&self, script: &PreparedScript) -> ScriptCall {
        script.call([&self.meta_prefix[..]])
    }

    /// Runs a script.
    pub(super) async fn run(&self, call: &ScriptCall) -> Result<Value, RedisFault> {
        self.run_on(
            self.link
                .connection(Instant::now() + self.timeouts.command)
                .await?,
            call,
        )
        .await
    }

    /// Runs a script on this specific connection.
    ///
    /// If Redis does not have the script, all calls in flight are rejected. Only the first then
    /// sends its text, which is a hundred times the size of a call, and the others follow by hash.
    pub(super) async fn run_on(
        &self,
        connection: LinkConnection,
        call: &ScriptCall,
    ) -> Result<Value, RedisFault> {
        let sender = Sender {
            id: self.id,
            generation: connection.generation,
        };
        if call_order::is_ordered() && call.claim_first_use(sender) {
            return self.upload_and_run(connection, call, sender).await;
        }
        let (uploads, by_hash) = (call.uploads(), call.evalsha(sender));
        for _ in 0..2 {
            match self.link.query_on(connection.clone(), &by_hash).await {
                Err(fault) if fault.has_code("NOSCRIPT") => {}
                result => return result,
            }
            if call.claim_upload(uploads) {
                break;
            }
        }
        self.upload_and_run(connection, call, sender).await
    }

    /// Redis evicts a script that it knows only from `EVAL`, after which later calls would overtake the
    /// one that finds it missing. `EVAL` is still needed, because a full Redis refuses `SCRIPT LOAD`.
    async fn upload_and_run(
        &self,
        connection: LinkConnection,
        call: &ScriptCall,
        sender: Sender,
    ) -> Result<Value, RedisFault> {
        let (load, eval) = (call.load(), call.eval(sender));
        self.link.query_after(connection, &load, &eval).await
    }

    /// Runs a write script in its turn.
    pub(super) async fn write(self: &Arc<Self>, call: &ScriptCall) -> Result<Value, RedisFault> {
        let (backend, call, ticket) =
            (Arc::clone(self), call.clone(), call_order::current_ticket());
        let write = move |deadline| {
            let sending = async move { backend.send_write(&call, deadline).await };
            call_order::with_ticket(ticket, sending)
        };
        self.writes.run(write).await
    }

    /// Runs a write script, waiting for a connection on which the lease has been verified.
    async fn send_write(&self, call: &ScriptCall, deadline: Instant) -> Result<Value, RedisFault> {
        let connection = self.verified_connection(deadline).await?;
        if Instant::now() >= deadline {
            return Err(RedisFault::Unreachable {
                reason: "Redis has stopped replying to earlier writes".into(),
                waited: self.timeouts.command,
            });
        }
        self.run_on(connection, call).await
    }

    async fn verified_connection(&self, deadline: Instant) -> Result<LinkConnection, RedisFault> {
        let mut lease_check = self.lease_check.subscribe();
        loop {
            let connection = self.link.connection(deadline).await?;
            let writable = lease_check
                .borrow_and_update()
                .check_writable(connection.generation);
            if let Some(writable) = writable {
                return writable.map(|()| connection);
            }
            if !matches!(
                timeout_at(deadline, lease_check.changed()).await,
                Ok(Ok(()))
            ) {
                let reason =
                    "this node has not yet verified its lease on the new connection".into();
                return Err(RedisFault::Unreachable {
                    reason,
                    waited: self.timeouts.command,
                });
            }
        }
    }

    /// Runs a write script for an owner, and returns the origin used along with the result. If the
    /// lease turns out to be lost, it waits for a new one and retries.
    pub(super) async fn write_owned(
        self: &Arc<Self>,
        session: u32,
        call: impl Fn(&str) -> ScriptCall,
    ) -> Result<(String, Result<Value, RedisFault>), Error> {
        // The time in the queue does not count towards the wait for a new lease.
        let mut first_rejection = None;
        loop {
            let deadline = first_rejection.unwrap_or_else(Instant::now) + self.timeouts.command;
            let origin = self.wait_for_origin(deadline).await?;
            let owner = format!("{origin}{}", session_suffix(session));
            match self.write(&call(&owner)).await {
                Err(fault) if fault.has_code("LEASELOST") => self.mark_lease_lost(&origin),
                result => return Ok((origin, result)),
            }
            // The node may have left while the write was queued.
            self.check_open()?;
            if call_order::is_ordered() {
                return Err(self.lease_lost_error(LEASE_EXPIRED));
            }
            first_rejection.get_or_insert_with(Instant::now);
        }
    }

    /// Returns the origin of this node's lease, waiting until `deadline` if it has none.
    async fn wait_for_origin(&self, deadline: Instant) -> Result<String, Error> {
        let mut lease_state = self.lease_state.subscribe();
        // After a timeout, the current state gives the reason.
        let _ = timeout_at(
            deadline,
            unconstrained(lease_state.wait_for(RedisLeaseState::is_held)),
        )
        .await;
        let lease_state = lease_state.borrow();
        match &*lease_state {
            RedisLeaseState::Held { origin } => Ok(origin.clone()),
            RedisLeaseState::Lost { reason } => Err(self.lease_lost_error(reason)),
        }
    }

    fn lease_lost_error(&self, reason: &str) -> Error {
        backend_error(format!(
            "nothing was written, because the node {} has lost its lease: {reason}",
            self.name
        ))
    }

    /// Marks the lease of `origin` as lost and triggers a heartbeat, unless another write has.
    fn mark_lease_lost(&self, origin: &str) {
        let lost = RedisLeaseState::Lost {
            reason: LEASE_EXPIRED.into(),
        };
        let is_first = self.lease_state.send_if_modified(|lease_state| {
            let is_current =
                matches!(lease_state, RedisLeaseState::Held { origin: held } if held == origin);
            if is_current {
                *lease_state = lost;
            }
            is_current
        });
        if is_first {
            // If the lease task is gone, the backend has stopped.
            let _ = self.lease_requests.send(LeaseRequest::Heartbeat);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: &str) -> RedisFault {
        RedisFault::Rejected {
            code: code.into(),
            detail: String::new(),
        }
    }

    #[test]
    fn writes_wait_until_the_lease_is_verified_on_their_connection() {
        let writable = |failure: Option<(u64, RedisFault)>, number| {
            let writable = LeaseCheck {
                verified: 2,
                failure,
            }
            .check_writable(number);
            writable.map(|allowed| allowed.is_ok())
        };
        assert_eq!(writable(None, 2), Some(true));
        assert_eq!(
            writable(None, 3),
            None,
            "a new connection may reach a Redis with older data"
        );
        assert_eq!(
            writable(Some((3, refused("LOADING"))), 3),
            Some(false),
            "the failure is reported"
        );
        assert_eq!(writable(Some((3, refused("LOADING"))), 4), None);
        assert_eq!(
            writable(Some((3, RedisFault::Disconnected(String::new()))), 3),
            None
        );
    }
}

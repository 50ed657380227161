//! The task that sends all writes of rosters, and repairs them after any fault.
//!
//! Batches have consecutive numbers, and Redis executes only the next. So a batch that is late, repeated or
//! out of order has no effect, and neither has one of a process that is being swept. After a failed batch,
//! a new connection or a new lease, the task *registers* again, which skips to a new number and tells it
//! what Redis has kept:
//!
//! | Redis | repair |
//! |---|---|
//! | has the epoch and the process | The unanswered writes are repeated. |
//! | has swept the process | All sessions are restored too. |
//! | has a new epoch | So are end marks and orders, and sessions that have ended are removed. |

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, MaybeDone, OptionFuture, maybe_done};
use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt as _};
use headcount_cluster::platform::executor::{sleep, sleep_until, timeout_at};
use headcount_presence::Error;
use tokio::time::Instant;

use super::operation::{self, BatchReply, Operation};
use super::outbox::{Sent, Write, is_stale};
use super::own_sessions::is_kick_notice;
use super::{Registration, reads};
use crate::backend::{Backend, LeaseRequest};
use crate::connections::command_connection::{LinkConnection, ReconnectBackoff};
use crate::connections::{permissions, reply};
use crate::error::{RedisFault, backend_error};
use crate::ownership::lease::{Heartbeat, Lease};

/// Further writes wait and share a batch, unless another call waits for them.
const MAX_BATCHES_IN_FLIGHT: usize = 8;

/// It keeps other commands from being far behind in Redis.
const MAX_OPERATIONS_IN_FLIGHT: usize = 512;

/// An attempt to register waits for a connection, but fails at once on a broken one that is not yet replaced.
const RETRY_DELAY: Duration = Duration::from_millis(1);

type InFlight = BoxFuture<'static, Result<BatchReply, RedisFault>>;

#[derive(Debug)]
pub(super) struct Writer {
    backend: Arc<Backend>,
    /// The lease and the connection of the last registration.
    lease: Option<Lease>,
    generation: u64,
    /// Empty before the first.
    epoch: String,
    last_number: u64,
    /// The last number that Redis has confirmed.
    confirmed_number: u64,
    /// Whether Redis may have sessions that have ended.
    must_clean_up: bool,
    /// A heartbeat from before this time cannot know why a batch has failed.
    failed_at: Option<Instant>,
    last_reply: Instant,
    is_refusal_logged: bool,
    /// Whether the ACL has refused a notification, and no later one has been accepted.
    is_unannounced: bool,
}

impl Writer {
    /// Registers this process for the first time.
    pub(super) async fn start(backend: &Arc<Backend>) -> Result<Self, RedisFault> {
        let mut writer = Self {
            backend: Arc::clone(backend),
            lease: None,
            generation: 0,
            epoch: String::new(),
            last_number: 0,
            confirmed_number: 0,
            must_clean_up: false,
            failed_at: None,
            last_reply: Instant::now(),
            is_refusal_logged: false,
            is_unannounced: false,
        };
        writer.register().await?;
        Ok(writer)
    }

    pub(super) async fn run(mut self) {
        let mut backoff = ReconnectBackoff::new();
        loop {
            let confirmed_before = self.confirmed_number;
            let mut last_fault = self.send_batches().await.filter(|it| !is_stale(it));
            if self.confirmed_number > confirmed_before {
                backoff = ReconnectBackoff::new();
            }
            while let Err(fault) = self
                .register_while_calls_wait(last_fault.as_ref(), &mut backoff)
                .await
            {
                self.handle_failed_registration(&fault);
                last_fault = Some(fault);
            }
        }
    }

    /// Returns when this process must register again, with no batch in flight. The result is the fault of
    /// the first batch that has failed.
    async fn send_batches(&mut self) -> Option<RedisFault> {
        let backend = Arc::clone(&self.backend);
        let rosters = &backend.rosters;
        let (mut in_flight, mut operations) = (FuturesOrdered::new(), 0);
        let mut outdated = pin!(registration_outdated(
            &backend,
            self.generation,
            self.lease.clone()
        ));
        let (mut returned, mut fault) = (Vec::new(), None);
        let mut is_awaited = false;
        loop {
            is_awaited |= rosters.is_sending_awaited.swap(false, Ordering::AcqRel);
            let has_room = operations < MAX_OPERATIONS_IN_FLIGHT;
            let mut timer = None;
            if has_room && (is_awaited || in_flight.len() < MAX_BATCHES_IN_FLIGHT) {
                let Some(connection) = self.registered_connection() else {
                    break;
                };
                let mut batch = rosters.outbox.lock().next_batch(Instant::now());
                if !batch.is_empty() {
                    let mut reply = maybe_done(self.send(connection, &batch));
                    // The first poll hands it to the connection.
                    let _ = futures::poll!(&mut reply);
                    for sent in &mut batch {
                        sent.write.unsent = None;
                    }
                    operations += batch.len();
                    in_flight.push_back(finish(self.last_number, batch, reply));
                    continue;
                }
                is_awaited = false;
                timer = rosters.outbox.lock().next_timer();
            }
            tokio::select! {
                biased;
                Some((number, batch, result)) = in_flight.next() => {
                    operations -= batch.len();
                    fault = self.handle_result(number, batch, result, &mut returned);
                    if fault.is_some() {
                        break;
                    }
                }
                () = &mut outdated => break,
                () = rosters.has_writes.notified(), if has_room => {}
                Some(()) = OptionFuture::from(timer.map(sleep_until)) => {}
            }
        }
        let was_requested =
            rosters.registration.send_replace(Registration::Pending) == Registration::Pending;
        while let Some((number, batch, result)) = in_flight.next().await {
            self.handle_result(number, batch, result, &mut returned);
        }
        if was_requested {
            self.failed_at = Some(Instant::now());
        }
        rosters.outbox.lock().requeue(returned);
        fault
    }

    fn registered_connection(&self) -> Option<LinkConnection> {
        let deadline = Instant::now() + self.backend.timeouts.command;
        let connection = self.backend.link.connection(deadline).now_or_never()?.ok();
        connection.filter(|it| it.generation == self.generation)
    }

    fn send(&mut self, connection: LinkConnection, batch: &[Sent]) -> InFlight {
        self.last_number += 1;
        let (backend, rosters) = (Arc::clone(&self.backend), &self.backend.rosters);
        let call = rosters
            .write_call(&self.epoch)
            .arg(self.last_number.to_string());
        let call = operation::encode(call, &rosters.keys, batch.iter().map(|it| &it.operation));
        async move { BatchReply::parse(backend.run_on(connection, &call).await?) }.boxed()
    }

    /// Returns the fault of a batch that has failed, and then adds what must be repeated to `returned`.
    fn handle_result(
        &mut self,
        number: u64,
        batch: Vec<Sent>,
        result: Result<BatchReply, RedisFault>,
        returned: &mut Vec<Write>,
    ) -> Option<RedisFault> {
        let fault = match result {
            Ok(reply) => {
                (self.confirmed_number, self.last_reply) = (number, Instant::now());
                self.handle_replies(batch, reply);
                return None;
            }
            Err(fault) => fault,
        };
        if !fault.is_unanswered() {
            self.failed_at = Some(Instant::now());
        }
        let error = self.backend.error(fault.clone());
        for Sent { mut write, .. } in batch {
            if is_stale(&fault) || write.fail(error.clone()) {
                // It is unsent again, so later calls must not overtake it.
                write.unsent = Some(self.backend.rosters.unsent.begin());
                returned.push(write);
            }
        }
        Some(fault)
    }

    fn handle_replies(&mut self, batch: Vec<Sent>, reply: BatchReply) {
        let backend = Arc::clone(&self.backend);
        let (rosters, now) = (&backend.rosters, backend.moment(Instant::now()));
        // First, so that a caller's next read waits for these changes.
        for (sent, reply) in batch.iter().zip(&reply.replies) {
            if let Ok(reply) = reply {
                rosters
                    .copies
                    .note_own_write(&sent.operation.subject, reply);
            }
        }
        self.check_announcements(&reply);
        let mut outbox = rosters.outbox.lock();
        // The reply to a restore would end a kicked session without the reason.
        let (kicks, notices): (Vec<_>, Vec<_>) =
            reply.notices.into_iter().partition(is_kick_notice);
        for notice in &kicks {
            outbox.handle_notice(notice, now);
        }
        let mut answers = Vec::with_capacity(batch.len());
        for (sent, reply) in batch.into_iter().zip(reply.replies) {
            match reply {
                Ok(reply) => answers.extend(
                    outbox
                        .handle_reply(sent, &reply, now)
                        .map(|it| (it, Ok(Some(reply)))),
                ),
                Err(fault) => {
                    let error = backend.error(fault);
                    if outbox.handle_refusal(&sent.write.change, now.instant)
                        || sent.write.caller.is_none()
                    {
                        self.log_refusal(&error);
                    }
                    answers.push((sent.write, Err(error)));
                }
            }
        }
        for notice in &notices {
            outbox.handle_notice(notice, now);
        }
        self.is_refusal_logged &= outbox.has_refusals();
        drop(outbox);
        for (mut write, answer) in answers {
            write.answer(answer);
        }
    }

    fn log_refusal(&mut self, error: &Error) {
        if !std::mem::replace(&mut self.is_refusal_logged, true) {
            tracing::warn!(
                "Redis refuses the metadata or the end of players' sessions; retrying: {error}"
            );
        }
    }

    /// The copies of all nodes miss the changes whose notifications the ACL refuses.
    fn check_announcements(&mut self, reply: &BatchReply) {
        let backend = &self.backend;
        if reply.is_unannounced {
            backend.rosters.copies.reload_all(backend);
            backend.rosters.announce_gap();
            if !self.is_unannounced {
                tracing::warn!(
                    "the Redis ACL no longer lets this node publish, so other nodes miss the changes of its \
                     players; they reload once its user has `+publish` and `{}` again",
                    permissions::channel_rule(&backend.prefix)
                );
            }
        }
        self.is_unannounced = reply.is_unannounced;
    }

    /// Makes one attempt to register, and meanwhile fails the calls that have waited for a command timeout.
    async fn register_while_calls_wait(
        &mut self,
        last_fault: Option<&RedisFault>,
        backoff: &mut ReconnectBackoff,
    ) -> Result<(), RedisFault> {
        let (backend, last_reply) = (Arc::clone(&self.backend), self.last_reply);
        let is_refused = last_fault.is_some_and(|it| !it.is_unanswered());
        let attempt = async {
            if is_refused {
                sleep(backoff.next_delay().min(backend.lease / 10)).await;
            } else if last_fault.is_some() {
                sleep(RETRY_DELAY).await;
            }
            self.register().await
        };
        tokio::select! {
            biased;
            result = attempt => result,
            never = fail_overdue_calls(&backend, last_reply, last_fault.filter(|_| is_refused)) => never,
        }
    }

    fn handle_failed_registration(&mut self, fault: &RedisFault) {
        if !fault.is_unanswered() {
            self.failed_at = Some(Instant::now());
            let generation = self.backend.link.generation();
            (self.backend.rosters.registration).send_replace(Registration::Refused { generation });
        }
    }

    async fn register(&mut self) -> Result<(), RedisFault> {
        let backend = Arc::clone(&self.backend);
        let rosters = &backend.rosters;
        let deadline = Instant::now() + backend.timeouts.command;
        let generation = backend.link.connection(deadline).await?.generation;
        let current = self.current_lease(generation, deadline);
        let (lease, is_current) = match backend.stopped.run_until_cancelled(current).await {
            Some(lease) => (lease?, true),
            // A node that leaves sends no more heartbeats.
            None => (
                self.lease.clone().ok_or_else(|| unregistered(&backend))?,
                false,
            ),
        };
        let connection = backend
            .link
            .connection(Instant::now() + backend.timeouts.command)
            .await?;
        if connection.generation != generation {
            return Err(RedisFault::Disconnected("it was replaced".into()));
        }
        self.last_number += 1;
        let call = rosters.maintenance_call(&self.epoch, "register", backend.id);
        let call = call
            .arg(&lease.origin)
            .arg(if is_current { &lease.epoch } else { "" });
        let call = call
            .arg(self.confirmed_number.to_string())
            .arg(self.last_number.to_string());
        let [epoch, settles_in, was_registered, cause] =
            reply::tuple(backend.run_on(connection, &call).await?)?;
        let epoch = reply::text(epoch)?;
        let settles_in = Duration::from_micros(reply::unsigned(settles_in)?);
        let is_loss = epoch != self.epoch && !self.epoch.is_empty();
        let must_restore = is_loss || !reply::flag(was_registered)?;
        {
            let (mut outbox, now) = (rosters.outbox.lock(), Instant::now());
            outbox.settles_at = Some(now + settles_in);
            if is_loss {
                outbox.handle_loss(now);
            }
            if must_restore {
                outbox.restore_all();
            }
        }
        if is_loss {
            tracing::warn!(
                name = backend.name,
                cause = reply::text(cause).unwrap_or_default(),
                "Redis has lost data of rosters, or may have; this node is writing its sessions again"
            );
            rosters.copies.reset_all(&backend);
        }
        (self.epoch, self.generation, self.confirmed_number) =
            (epoch, generation, self.last_number);
        (self.lease, self.failed_at) = (Some(lease), None);
        self.must_clean_up |= is_loss;
        if self.must_clean_up {
            self.find_ended_sessions().await?;
        }
        let epoch = self.epoch.as_str().into();
        (rosters.registration).send_replace(Registration::Done { epoch, generation });
        Ok(())
    }

    /// The lease as of a heartbeat on this connection that can know of the last fault.
    async fn current_lease(&self, generation: u64, deadline: Instant) -> Result<Lease, RedisFault> {
        let backend = &self.backend;
        let is_current = |it: &Heartbeat| {
            let is_new = it
                .lease
                .as_ref()
                .is_ok_and(|it| Some(it) != self.lease.as_ref());
            it.generation == generation && (is_new || Some(it.started_at) >= self.failed_at)
        };
        let mut heartbeats = backend.heartbeat.subscribe();
        if self.failed_at.is_some() && !heartbeats.borrow().as_ref().is_some_and(is_current) {
            // If the lease task is gone, the backend has stopped.
            let _ = backend.lease_requests.send(LeaseRequest::Heartbeat);
        }
        let has_lease = |it: &Heartbeat| !it.lease.as_ref().is_err_and(RedisFault::is_unanswered);
        let waiting = heartbeats.wait_for(|it| {
            it.as_ref()
                .is_some_and(|it| is_current(it) && has_lease(it))
        });
        let heartbeat = timeout_at(deadline, waiting)
            .await
            .ok()
            .and_then(|it| it.ok()?.clone());
        heartbeat.ok_or_else(|| unregistered(backend))?.lease
    }

    /// Queues the removal of the sessions that Redis lists for this process, and that it no longer has.
    async fn find_ended_sessions(&mut self) -> Result<(), RedisFault> {
        let backend = &self.backend;
        let mut pages = pin!(reads::sessions_of_process(backend, backend.id));
        while let Some(page) = pages.next().await {
            let mut outbox = backend.rosters.outbox.lock();
            for (reference, subject) in page? {
                if !outbox.sessions.contains(reference) {
                    (outbox.cleanups).push_back(Operation::new(
                        "forget",
                        &subject,
                        Some(reference),
                    ));
                }
            }
        }
        self.must_clean_up = false;
        Ok(())
    }
}

async fn finish(
    number: u64,
    batch: Vec<Sent>,
    reply: MaybeDone<InFlight>,
) -> (u64, Vec<Sent>, Result<BatchReply, RedisFault>) {
    let result = match reply {
        MaybeDone::Future(reply) => reply.await,
        MaybeDone::Done(result) => result,
        MaybeDone::Gone => unreachable!("nothing has taken the reply"),
    };
    (number, batch, result)
}

/// Returns when there is a new connection or lease, or another task has found the registration stale.
async fn registration_outdated(backend: &Backend, generation: u64, lease: Option<Lease>) {
    let (mut heartbeats, mut registration) = (
        backend.heartbeat.subscribe(),
        backend.rosters.registration.subscribe(),
    );
    let is_other = |it: &Heartbeat| it.lease.as_ref().is_ok_and(|it| Some(it) != lease.as_ref());
    tokio::select! {
        biased;
        () = backend.link.wait_for_reconnect(generation) => {}
        _ = heartbeats.wait_for(|it| it.as_ref().is_some_and(is_other)) => {}
        _ = registration.wait_for(|it| *it == Registration::Pending) => {}
    }
}

/// Fails each call once it has waited for a command timeout, or at once while Redis refuses this process.
async fn fail_overdue_calls(
    backend: &Backend,
    last_reply: Instant,
    refusal: Option<&RedisFault>,
) -> Result<(), RedisFault> {
    let (rosters, timeout) = (&backend.rosters, backend.timeouts.command);
    loop {
        if let Some(fault) = refusal {
            let mut outbox = rosters.outbox.lock();
            outbox.fail_calls(Instant::now(), &refusal_error(backend, fault));
            outbox.release_later_calls();
        }
        let Some(oldest) = rosters.outbox.lock().oldest_call() else {
            rosters.has_writes.notified().await;
            continue;
        };
        // Calls fail in groups, so that a long queue is not searched for each.
        sleep_until((oldest.max(last_reply) + timeout).max(Instant::now() + timeout / 20)).await;
        // If there is no connection, that is the better reason.
        let fault = backend.link.connection(Instant::now()).await.err();
        let error = backend.error(fault.unwrap_or_else(|| unregistered(backend)));
        (rosters.outbox.lock()).fail_calls(Instant::now() - timeout, &error);
    }
}

fn refusal_error(backend: &Backend, fault: &RedisFault) -> Error {
    if let RedisFault::NameInUse(reason) = fault {
        let name = &backend.name;
        return backend_error(format!(
            "nothing was written, because the node {name} has lost its lease: {reason}"
        ));
    }
    backend.error(fault.clone())
}

pub(super) fn unregistered(backend: &Backend) -> RedisFault {
    RedisFault::Unreachable {
        reason: "this node has not yet verified its lease and its sessions on this connection"
            .into(),
        waited: backend.timeouts.command,
    }
}

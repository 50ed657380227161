//! Undelivered one-way messages.
//!
//! The sender of a `tell` does not retry. If the actor is moving, restarting or asleep, the node
//! that has the message therefore holds it until the actor has handled it. A graceful leave waits
//! for that. Any other undelivered message is dropped, counted and logged.
//!
//! Invariants: while a node holds messages for an actor, no later call passes through that node. A
//! message has one holder, so a caller keeps its [order](super::order) by asking that node alone.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::sleep;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_rpc::{Requests, envelope};
use parking_lot::{Mutex, ReentrantMutex};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::job::Job;
use super::wire::ActorCall;
use crate::actors::instance::cell::{ActorCell, ActorCells, MAX_MAILBOX_BYTES, Rejection};
use crate::actors::placement::host_status::Hosts;
use crate::actors::placement::kind::ActorKind;
use crate::actors::placement::placement_record::PlacementClaim;

/// How long messages wait for their actor to handle one of them.
pub(super) const HOLD_TIMEOUT: Duration = Duration::from_secs(15);

/// The minimum interval between two warnings for a kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// What a held message costs besides its encoded bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// The size at which a request with forwarded messages is closed.
const BATCH_BYTES: usize = 256 << 10;

pub(super) const TOO_MANY_MESSAGES: &str = "too many messages are waiting for moving actors";

/// The held messages of one kind. Together they may be as large as one mailbox.
#[derive(Default)]
pub(crate) struct HeldMessages {
    /// Stays locked while a queue is passed to a local actor, so that no other thread's call gets in
    /// between. That can hold a message again.
    queues: ReentrantMutex<RefCell<Queues>>,
    /// The queues that have not been delivered completely. Without any, calls skip the lock.
    unsent: AtomicUsize,
    /// The actors of this node's host.
    hosted: Mutex<Option<Weak<ActorCells>>>,
}

#[derive(Default)]
struct Queues {
    by_id: BTreeMap<String, VecDeque<Bytes>>,
    bytes: usize,
}

/// Why a queue is no longer held.
enum QueueEnd {
    /// It is empty, or its actor has ended.
    Done,
    RunsHere,
    Failed(&'static str),
}

impl HeldMessages {
    pub(crate) fn of(kind: &ActorKind) -> Arc<Self> {
        kind.services.shared_instance(&kind.name, Self::default)
    }

    pub(in crate::actors) fn set_hosted_cells(&self, cells: Weak<ActorCells>) {
        *self.hosted.lock() = Some(cells);
    }

    pub(in crate::actors) fn clear_hosted_cells(&self) {
        *self.hosted.lock() = None;
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.unsent.load(Ordering::Acquire) > 0
            && self.queues.lock().borrow().by_id.contains_key(id)
    }

    /// Waits until the messages that this node has received for an actor are handled or dropped.
    pub(super) async fn flush(&self, id: &str) {
        let mut backoff = RETRY_BACKOFF;
        loop {
            // A mailbox hands its messages to the queue before its cell is removed.
            let cell = self.cell(id);
            if !self.contains(id) {
                let Some(cell) = cell else { return };
                let (report, is_reached) = oneshot::channel();
                cell.push(0, Job::barrier(|it| _ = report.send(it)));
                if is_reached.await == Ok(true) {
                    return;
                }
            }
            sleep(backoff.next_span()).await;
        }
    }

    fn cell(&self, id: &str) -> Option<Arc<ActorCell>> {
        let cells = self.hosted.lock().as_ref()?.upgrade()?;
        cells.get(id)
    }

    fn hold(
        self: Arc<Self>,
        kind: &Arc<ActorKind>,
        id: &str,
        request: Bytes,
    ) -> Result<(), String> {
        let queues = self.queues.lock();
        let mut held = queues.borrow_mut();
        if held.bytes > 0 && held.bytes + cost(&request) > MAX_MAILBOX_BYTES {
            return Err(TOO_MANY_MESSAGES.to_owned());
        }
        held.bytes += cost(&request);
        let queue = held.by_id.entry(id.to_owned()).or_default();
        queue.push_back(request);
        if queue.len() == 1 {
            self.unsent.fetch_add(1, Ordering::Release);
            let (this, task_kind, id) = (Arc::clone(&self), Arc::clone(kind), id.to_owned());
            let forwarding = kind.services.forwarders.token();
            kind.services.threads.node.spawn(async move || {
                this.forward(&task_kind, &id).await;
                drop(forwarding);
            });
        }
        Ok(())
    }

    /// Delivers an actor's queue, wherever the actor runs next.
    async fn forward(&self, kind: &Arc<ActorKind>, id: &str) {
        let ended = &kind.services.forwarding_ended;
        let mut deadline = Instant::now() + HOLD_TIMEOUT;
        let mut backoff = RETRY_BACKOFF;
        let end = loop {
            ended.run_until_cancelled(sleep(backoff.next_span())).await;
            let Ok(Some(claim)) = kind.claim(id) else {
                break QueueEnd::Done;
            };
            if self.cell(id).is_some_and(|cell| cell.accepts_calls()) {
                break QueueEnd::RunsHere;
            }
            if let Some(host) = remote_host(kind, id, &claim) {
                let sent = self.send_batch(kind, id, host).await;
                if !self.remove_front(id, sent) {
                    return;
                }
                if sent > 0 {
                    (deadline, backoff) = (Instant::now() + HOLD_TIMEOUT, RETRY_BACKOFF);
                }
            }
            if kind.services.leaving.is_cancelled() && !kind.has_other_host() {
                break QueueEnd::Failed("this node is leaving, and no other hosts its kind");
            }
            if Instant::now() >= deadline || ended.is_cancelled() {
                break QueueEnd::Failed("no host has started it in time");
            }
        };
        self.end_queue(kind, id, &end);
    }

    /// Sends the first messages of a queue. Returns how many must not be sent again.
    async fn send_batch(&self, kind: &ActorKind, id: &str, host: NodeId) -> usize {
        let limits = kind.services.dispatcher.limits();
        let (request, count) = {
            let queues = self.queues.lock();
            let held = queues.borrow();
            let mut room = BATCH_BYTES.min(limits.max_message_bytes / 2);
            let mut batch: Vec<&[u8]> = Vec::new();
            for request in held.by_id[id].iter().take(limits.max_handled_requests) {
                if !batch.is_empty() && cost(request) > room {
                    break;
                }
                room = room.saturating_sub(cost(request));
                batch.push(request);
            }
            let request = ActorCall::Forward.encode(id, &envelope::encode(&batch));
            (request, batch.len())
        };
        let requests = Requests::new(&kind.services.dispatcher).timeout(HOLD_TIMEOUT);
        let reply = requests.ask_bytes(host, &kind.request_name, request);
        let ended = &kind.services.forwarding_ended;
        // A leave sends a last batch, but does not wait for it.
        let reply = tokio::select! {
            biased;
            reply = reply => reply,
            () = ended.cancelled() => return count,
        };
        match reply {
            Ok(reply) => envelope::decode(&reply).map_or(count, |(it, _)| count.min(it)),
            Err(error) if error.may_have_been_executed() => {
                record_dropped(kind, id, count, &error.to_string());
                count
            }
            Err(_) => 0,
        }
    }

    /// Removes messages from a queue, and the queue with its last one. Returns whether any remain.
    fn remove_front(&self, id: &str, count: usize) -> bool {
        let queues = self.queues.lock();
        let Queues { by_id, bytes } = &mut *queues.borrow_mut();
        if let Some(queue) = by_id.get_mut(id) {
            *bytes -= queue.drain(..count).map(|it| cost(&it)).sum::<usize>();
            if !queue.is_empty() {
                return true;
            }
        }
        by_id.remove(id);
        self.unsent.fetch_sub(1, Ordering::Release);
        false
    }

    fn end_queue(&self, kind: &ActorKind, id: &str, end: &QueueEnd) {
        // The mailbox may reject this node's own messages, which changes their route.
        let _routes = kind.routes().lock();
        let queues = self.queues.lock();
        let requests = {
            let mut held = queues.borrow_mut();
            let requests = held.by_id.remove(id).unwrap_or_default();
            held.bytes -= requests.iter().map(cost).sum::<usize>();
            requests
        };
        match end {
            QueueEnd::Done => {}
            QueueEnd::RunsHere => {
                for request in requests {
                    (kind.services.dispatcher).send_to_self(&kind.request_name, request);
                }
            }
            QueueEnd::Failed(reason) => record_dropped(kind, id, requests.len(), reason),
        }
        self.unsent.fetch_sub(1, Ordering::Release);
    }
}

/// The other node that runs an actor. For one that is asleep, it asks a host to start it.
fn remote_host(kind: &ActorKind, id: &str, claim: &PlacementClaim) -> Option<NodeId> {
    if claim.is_asleep()
        && let Some(host) = Hosts::read(kind).for_actor(kind, id, claim, None)
    {
        // If this is lost, the next round repeats it.
        drop(kind.send_one_way(host.clone(), &ActorCall::Wake.encode(id, &[])));
    }
    let is_remote = claim.has_host() && claim.node != kind.services.me;
    (is_remote && kind.hosts().contains(&claim.node)).then(|| claim.node.clone())
}

/// Handles a one-way message that was rejected. `encode` returns its request.
pub(in crate::actors) fn handle_rejected(
    kind: &Arc<ActorKind>,
    id: &str,
    rejection: &Rejection,
    encode: impl FnOnce() -> Result<Bytes, String>,
) {
    let held = match rejection {
        Rejection::Ended => Ok(()),
        Rejection::Moving => encode().and_then(|it| HeldMessages::of(kind).hold(kind, id, it)),
        Rejection::NoLease | Rejection::Full(_) => Err(rejection.to_string()),
    };
    if let Err(reason) = held {
        record_dropped(kind, id, 1, &reason);
    }
}

pub(super) fn record_dropped(kind: &ActorKind, id: &str, count: usize, reason: &str) {
    if kind.is_matchmaker() {
        // Only a cancellation is sent this way, and its ticket times out.
        return;
    }
    let (counters, count) = (kind.counters(), count as u64);
    let total = counters.dropped.fetch_add(count, Ordering::Relaxed) + count;
    let mut warned_at = counters.drop_logged_at.lock();
    if warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
        return;
    }
    *warned_at = Some(Instant::now());
    drop(warned_at);
    tracing::warn!(node = %kind.services.me, "a message to the actor {id:?} of kind {:?} was dropped, because \
        {reason}. This node has dropped {total} for this kind so far", kind.name);
}

pub(super) fn cost(request: &Bytes) -> usize {
    request.len() + MESSAGE_OVERHEAD_BYTES
}

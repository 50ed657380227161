//! Undelivered one-way messages.
//!
//! The sender of a `tell` does not retry. If the actor is moving, restarting or asleep, the node
//! that has the message therefore holds it and sends it on when the actor runs again. A graceful
//! leave waits for that. Any other undelivered message is dropped, counted and logged.
//!
//! Invariant: while a node holds messages for an actor, no later call passes through that node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::sleep;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_rpc::{RequestError, Requests};
use parking_lot::{Mutex, ReentrantMutex};
use tokio::time::Instant;

use super::router::ActorRouter;
use super::wire::ActorCall;
use crate::actors::ActorError;
use crate::actors::instance::cell::{ActorCells, MAX_MAILBOX_BYTES, Rejection};
use crate::actors::placement::host_status::Hosts;
use crate::actors::placement::kind::ActorKind;

/// How long a message waits for its actor.
const HOLD_TIMEOUT: Duration = Duration::from_secs(15);

/// The minimum interval between two warnings for a kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// What a held message costs besides its encoded bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// The held messages of one kind. Together they may be as large as one mailbox.
#[derive(Default)]
pub(crate) struct HeldMessages {
    /// Stays locked while a queue is sent, so that no other thread's call gets in between. Sending
    /// can hold a message again.
    queues: ReentrantMutex<RefCell<Queues>>,
    /// The queues that have not been sent completely. Without any, calls skip the lock.
    unsent: AtomicUsize,
    warned_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Queues {
    by_id: BTreeMap<String, Vec<Bytes>>,
    bytes: usize,
}

impl HeldMessages {
    pub(crate) fn contains(&self, id: &str) -> bool {
        self.unsent.load(Ordering::Acquire) > 0
            && self.queues.lock().borrow().by_id.contains_key(id)
    }

    /// Waits until an actor's messages have been sent on, for at most the router's timeout. Returns
    /// a router with the time that is left.
    pub(in crate::actors) async fn wait_until_sent(
        &self,
        router: &ActorRouter,
        id: &str,
    ) -> Result<ActorRouter, ActorError> {
        let mut router = router.clone();
        let mut backoff = RETRY_BACKOFF;
        while self.contains(id) {
            let began_at = Instant::now();
            sleep(backoff.next_span().min(router.timeout)).await;
            router.timeout = router.timeout.saturating_sub(began_at.elapsed());
            if router.timeout.is_zero() {
                return Err(ActorError::NotReached {
                    id: id.to_owned(),
                    reason: "an earlier message is still waiting for a host to start it".to_owned(),
                });
            }
        }
        Ok(router)
    }
}

/// Sends a one-way message to its actor's host, or holds it if that is handing the actor over.
pub(crate) fn send(
    kind: &Arc<ActorKind>,
    cells: &Arc<ActorCells>,
    id: &str,
    request: Bytes,
) -> Result<(), ActorError> {
    let requests = Requests::new(&kind.services.dispatcher);
    requests.check_size(&request).map_err(ActorError::invalid)?;
    let claim = kind
        .claim(id)?
        .ok_or_else(|| ActorError::NoSuchActor { id: id.to_owned() })?;
    if !claim.has_host() || cells.held.contains(id) {
        handle_rejected(kind, cells, id, &Rejection::Moving, || Ok(request));
    } else {
        send_to(claim.node, kind, cells, id, request);
    }
    Ok(())
}

fn send_to(host: NodeId, kind: &Arc<ActorKind>, cells: &Arc<ActorCells>, id: &str, request: Bytes) {
    match kind.send_one_way(host, &request) {
        Ok(()) => {}
        Err(RequestError::NotServed { .. }) => {
            handle_rejected(kind, cells, id, &Rejection::Moving, || Ok(request));
        }
        Err(error) => record_dropped(kind, cells, id, 1, &error.to_string()),
    }
}

/// Handles a one-way message that was rejected. `encode` returns its request.
pub(in crate::actors) fn handle_rejected(
    kind: &Arc<ActorKind>,
    cells: &Arc<ActorCells>,
    id: &str,
    rejection: &Rejection,
    encode: impl FnOnce() -> Result<Bytes, String>,
) {
    let held = match rejection {
        Rejection::Ended => Ok(()),
        Rejection::Moving => encode().and_then(|request| hold(kind, cells, id, request)),
        Rejection::NoLease | Rejection::Full(_) => Err(rejection.to_string()),
    };
    if let Err(reason) = held {
        record_dropped(kind, cells, id, 1, &reason);
    }
}

fn hold(
    kind: &Arc<ActorKind>,
    cells: &Arc<ActorCells>,
    id: &str,
    request: Bytes,
) -> Result<(), String> {
    let queues = cells.held.queues.lock();
    let mut held = queues.borrow_mut();
    if held.bytes > 0 && held.bytes + cost(&request) > MAX_MAILBOX_BYTES {
        return Err("too many messages are waiting for moving actors".to_owned());
    }
    held.bytes += cost(&request);
    let queue = held.by_id.entry(id.to_owned()).or_default();
    queue.push(request);
    if queue.len() == 1 {
        cells.held.unsent.fetch_add(1, Ordering::Release);
        let (task_kind, cells, id) = (Arc::clone(kind), Arc::clone(cells), id.to_owned());
        let node = &kind.services.threads.node;
        let forwarding = kind.services.forwarders.token();
        node.spawn(async move || {
            forward(&task_kind, &cells, &id).await;
            drop(forwarding);
        });
    }
    Ok(())
}

/// Waits until an actor runs again, and sends it its held messages in order.
async fn forward(kind: &Arc<ActorKind>, cells: &Arc<ActorCells>, id: &str) {
    let deadline = Instant::now() + HOLD_TIMEOUT;
    let mut backoff = RETRY_BACKOFF;
    let host = loop {
        let ended = &kind.services.forwarding_ended;
        ended.run_until_cancelled(sleep(backoff.next_span())).await;
        let Ok(Some(claim)) = kind.claim(id) else {
            break Ok(None);
        };
        let is_hosted_here = cells.is_hosted.load(Ordering::Relaxed);
        let is_running = if is_hosted_here && claim.node == kind.services.me {
            cells.get(id).is_some_and(|cell| cell.accepts_calls())
        } else {
            claim.has_host() && kind.hosts().contains(&claim.node)
        };
        if is_running {
            break Ok(Some(claim.node));
        }
        if claim.is_asleep()
            && let Some(host) = Hosts::read(kind).for_actor(kind, id, &claim, None)
        {
            // If this is lost, the next round repeats it.
            drop(kind.send_one_way(host.clone(), &ActorCall::Wake.encode(id, &[])));
        }
        if kind.services.leaving.is_cancelled() && !kind.has_other_host() {
            break Err("this node is leaving, and no other hosts its kind");
        }
        if Instant::now() >= deadline || ended.is_cancelled() {
            break Err("no host has started it in time");
        }
    };
    let queues = cells.held.queues.lock();
    let requests = {
        let mut held = queues.borrow_mut();
        let requests = held.by_id.remove(id).unwrap_or_default();
        held.bytes -= requests.iter().map(cost).sum::<usize>();
        requests
    };
    match host {
        Ok(Some(host)) => {
            for request in requests {
                send_to(host.clone(), kind, cells, id, request);
            }
        }
        // The actor has ended.
        Ok(None) => {}
        Err(reason) => record_dropped(kind, cells, id, requests.len() as u64, reason),
    }
    cells.held.unsent.fetch_sub(1, Ordering::Release);
}

fn record_dropped(kind: &ActorKind, cells: &ActorCells, id: &str, count: u64, reason: &str) {
    if kind.is_matchmaker() {
        // Only a cancellation is sent this way, and its ticket times out.
        return;
    }
    let total = kind.counters().dropped.fetch_add(count, Ordering::Relaxed) + count;
    let mut warned_at = cells.held.warned_at.lock();
    if warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
        return;
    }
    *warned_at = Some(Instant::now());
    drop(warned_at);
    tracing::warn!(node = %kind.services.me, "a message to the actor {id:?} of kind {:?} was dropped, because \
        {reason}. This node has dropped {total} for this kind so far", kind.name);
}

fn cost(request: &Bytes) -> usize {
    request.len() + MESSAGE_OVERHEAD_BYTES
}

//! Undelivered one-way messages.
//!
//! The sender of a `tell` does not retry. If the actor is moving or restarting, the node that
//! received the message therefore holds it and sends it on when the actor runs again. Any other
//! undelivered message is dropped, counted and logged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::executor::sleep;
use tokio::time::Instant;

use super::Hosted;
use super::cell::{ActorCells, MAX_MAILBOX_BYTES, Rejection};
use super::kind::ActorKind;
use super::placement_record::RELEASED_TERM;
use crate::lease::RETRY_BACKOFF;

/// How long a message waits for its actor.
const HOLD_TIMEOUT: Duration = Duration::from_secs(15);

/// The minimum interval between two warnings for a kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// What a held message costs besides its encoded bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// The held messages of one kind. Together they may be as large as one mailbox.
#[derive(Default)]
pub(super) struct HeldMessages {
    by_id: BTreeMap<String, Vec<Bytes>>,
    bytes: usize,
    warned_at: Option<Instant>,
}

/// Handles a one-way message that was rejected. `encode` returns its request.
pub(super) fn handle_rejected<A: Hosted>(
    kind: &Arc<ActorKind>,
    cells: &Arc<ActorCells<A>>,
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

fn hold<A: Hosted>(
    kind: &Arc<ActorKind>,
    cells: &Arc<ActorCells<A>>,
    id: &str,
    request: Bytes,
) -> Result<(), String> {
    let mut held = cells.held.lock();
    if held.bytes > 0 && held.bytes + cost(&request) > MAX_MAILBOX_BYTES {
        return Err("too many messages are waiting for moving actors".to_owned());
    }
    held.bytes += cost(&request);
    let queue = held.by_id.entry(id.to_owned()).or_default();
    queue.push(request);
    if queue.len() == 1 {
        let (task_kind, cells, id) = (Arc::clone(kind), Arc::clone(cells), id.to_owned());
        let node = &kind.services.threads.node;
        node.spawn(async move || forward(&task_kind, &cells, &id).await);
    }
    Ok(())
}

/// Waits until an actor runs again, and sends it its held messages in order.
async fn forward<A: Hosted>(kind: &ActorKind, cells: &ActorCells<A>, id: &str) {
    let deadline = Instant::now() + HOLD_TIMEOUT;
    let mut backoff = RETRY_BACKOFF;
    let host = loop {
        sleep(backoff.next_span()).await;
        let Ok(Some(claim)) = kind.claim(id) else {
            break Ok(None);
        };
        let is_running = if claim.node == kind.services.me {
            cells.get(id).is_some_and(|cell| cell.accepts_calls())
        } else {
            &*claim.term != RELEASED_TERM && kind.hosts().contains(&claim.node)
        };
        if is_running {
            break Ok(Some(claim.node));
        }
        if Instant::now() >= deadline {
            break Err("no host has started it in time");
        }
    };
    let requests = {
        let mut held = cells.held.lock();
        let requests = held.by_id.remove(id).unwrap_or_default();
        held.bytes -= requests.iter().map(cost).sum::<usize>();
        requests
    };
    match host {
        Ok(Some(host)) => {
            for request in requests {
                kind.send_one_way(host.clone(), request);
            }
        }
        // The actor has ended.
        Ok(None) => {}
        Err(reason) => record_dropped(kind, cells, id, requests.len() as u64, reason),
    }
}

fn record_dropped<A: Hosted>(
    kind: &ActorKind,
    cells: &ActorCells<A>,
    id: &str,
    count: u64,
    reason: &str,
) {
    let total = kind.counters().dropped.fetch_add(count, Ordering::Relaxed) + count;
    let mut held = cells.held.lock();
    if held
        .warned_at
        .is_some_and(|at| at.elapsed() < WARNING_INTERVAL)
    {
        return;
    }
    held.warned_at = Some(Instant::now());
    drop(held);
    tracing::warn!(node = %kind.services.me, "a message to the actor {id:?} of kind {:?} was dropped, because \
        {reason}. This node has dropped {total} for this kind so far", kind.name);
}

fn cost(request: &Bytes) -> usize {
    request.len() + MESSAGE_OVERHEAD_BYTES
}

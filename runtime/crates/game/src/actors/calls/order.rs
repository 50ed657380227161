//! The order of a node's calls to an actor that moves.
//!
//! A one-way message has no reply, so its caller does not know whether an earlier host still
//! [holds](super::forwarding) it. The caller remembers the node to which it has last sent one, the
//! actor's *route*.
//!
//! Invariant: no call goes to another node before the route's node has confirmed a *flush*, or has
//! failed. Meanwhile requests retry, and one-way messages are *parked*. Those are apart from the held
//! ones, so that two nodes that flush each other never wait for each other.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::timeout;
use headcount_presence::types::reserved_keys::{CLAIM_PREFIX, FLUSH_ACTOR_REQUEST};
use headcount_rpc::{IncomingRequest, RequestError, Requests, envelope};
use parking_lot::ReentrantMutex;
use tokio::time::Instant;

use super::forwarding::{
    self, HOLD_TIMEOUT, HeldMessages, TOO_MANY_MESSAGES, cost, record_dropped,
};
use crate::actors::ActorError;
use crate::actors::instance::cell::{ActorCell, ActorCells, MAX_MAILBOX_BYTES, Rejection};
use crate::actors::placement::kind::ActorKind;
use crate::services::NodeServices;

/// How long a route is kept after its last message, which may wait in a mailbox and then be held.
const ROUTE_TTL: Duration = HOLD_TIMEOUT.saturating_mul(2);

/// A node's routes. They stay locked while a message is sent, which can change a route again.
///
/// Lock order: before the held messages.
pub(crate) type Routes = ReentrantMutex<RefCell<RouteTable>>;

#[derive(Default)]
pub(crate) struct RouteTable {
    /// By the key of the actor's claim.
    by_key: BTreeMap<String, Route>,
    /// All parked messages together may be as large as one mailbox.
    parked_bytes: usize,
    pruned_at: Option<Instant>,
}

enum Route {
    Open { node: NodeId, used_at: Instant },
    Flushing { parked: Vec<Bytes> },
}

/// Serves the flushes of other nodes. A node may hold messages after it has stopped hosting their kind.
pub fn start(services: &Arc<NodeServices>) {
    let node = &services.threads.node;
    let (routes, services) = (routes_of(services), Arc::clone(services));
    node.spawn(async move || {
        // The routes must outlast the handles through which messages were sent.
        let _routes = routes;
        let _serving = services.serve(FLUSH_ACTOR_REQUEST, handle_flush).await;
        std::future::pending::<()>().await;
    });
}

pub(in crate::actors) fn routes_of(services: &NodeServices) -> Arc<Routes> {
    services.shared_instance("", Routes::default)
}

fn handle_flush(services: &NodeServices, request: IncomingRequest) {
    // Dropping the responder reports an error.
    let Ok(((kind, id), _)) = envelope::decode::<(String, String)>(&request.value) else {
        return;
    };
    let held = services.shared_instance(&kind, HeldMessages::default);
    services.threads.node.spawn(async move || {
        let _ = timeout(HOLD_TIMEOUT, held.flush(&id)).await;
        request.responder.reply(Bytes::new());
    });
}

/// Sends a one-way message to its actor's host, or holds it while the actor has none.
pub(crate) fn send(kind: &Arc<ActorKind>, id: &str, request: Bytes) -> Result<(), ActorError> {
    let requests = Requests::new(&kind.services.dispatcher);
    requests.check_size(&request).map_err(ActorError::invalid)?;
    let claim = kind.claim(id)?;
    let claim = claim.ok_or_else(|| ActorError::NoSuchActor { id: id.to_owned() })?;
    let is_hosted = claim.has_host()
        && (claim.node != kind.services.me
            || kind.services.dispatcher.is_served(&kind.request_name));
    let node = if is_hosted {
        &claim.node
    } else {
        &kind.services.me
    };

    let routes = kind.routes().lock();
    let key = kind.key(CLAIM_PREFIX, id);
    if !routes.borrow_mut().is_open_to(kind, id, &key, node) {
        let is_parked = routes.borrow_mut().park(&key, request);
        if !is_parked {
            record_dropped(kind, id, 1, TOO_MANY_MESSAGES);
        }
        return Ok(());
    }
    match is_hosted.then(|| kind.send_one_way(node.clone(), &request)) {
        Some(Ok(())) => routes.borrow_mut().open(key, node),
        // A host that is handing the actor over may hold earlier messages.
        None | Some(Err(RequestError::NotServed { .. })) => hold_here(kind, id, request),
        Some(Err(error)) => record_dropped(kind, id, 1, &error.to_string()),
    }
    Ok(())
}

fn hold_here(kind: &Arc<ActorKind>, id: &str, request: Bytes) {
    let routes = kind.routes().lock();
    let (key, me) = (kind.key(CLAIM_PREFIX, id), &kind.services.me);
    let mut table = routes.borrow_mut();
    if table.is_open_to(kind, id, &key, me) {
        table.open(key, me);
        forwarding::handle_rejected(kind, id, &Rejection::Moving, || Ok(request));
    } else if !table.park(&key, request) {
        record_dropped(kind, id, 1, TOO_MANY_MESSAGES);
    }
}

/// Handles a one-way message of this node that a local mailbox has rejected.
pub(in crate::actors) fn handle_rejected(
    kind: &Arc<ActorKind>,
    id: &str,
    rejection: &Rejection,
    encode: impl FnOnce() -> Result<Bytes, String>,
) {
    let routes = kind.routes().lock();
    let key = kind.key(CLAIM_PREFIX, id);
    // A flush that has begun waits for this message.
    if !matches!(
        routes.borrow().by_key.get(&key),
        Some(Route::Flushing { .. })
    ) {
        routes.borrow_mut().open(key, &kind.services.me);
    }
    forwarding::handle_rejected(kind, id, rejection, encode);
}

/// Whether a request to this host would follow all of this node's messages. If not, it will soon.
pub(super) fn may_call(kind: &Arc<ActorKind>, id: &str, host: &NodeId) -> bool {
    let routes = kind.routes().lock();
    let mut table = routes.borrow_mut();
    table.by_key.is_empty() || table.is_open_to(kind, id, &kind.key(CLAIM_PREFIX, id), host)
}

/// The cell of an actor that runs here, unless a call to it would overtake a message.
pub(in crate::actors) fn local_cell<T: ?Sized>(
    cells: &ActorCells<T>,
    id: &str,
) -> Option<Arc<ActorCell>> {
    let cell = cells.for_call(id)?;
    // While it accepts calls, no message of this node goes elsewhere.
    if !cell.is_route_clear.load(Ordering::Relaxed) {
        may_call(&cell.kind, id, &cell.kind.services.me).then_some(())?;
        cell.is_route_clear.store(true, Ordering::Relaxed);
    }
    Some(cell)
}

impl RouteTable {
    /// Whether a call may go to this node now. Otherwise a flush is under way.
    fn is_open_to(&mut self, kind: &Arc<ActorKind>, id: &str, key: &str, to: &NodeId) -> bool {
        let Some(route) = self.by_key.get_mut(key) else {
            return true;
        };
        match route {
            Route::Open { node, used_at } if node == to || used_at.elapsed() >= ROUTE_TTL => true,
            Route::Open { node, .. } => {
                spawn_flush(kind, id.to_owned(), node.clone());
                *route = Route::Flushing { parked: Vec::new() };
                false
            }
            Route::Flushing { .. } => false,
        }
    }

    fn open(&mut self, key: String, node: &NodeId) {
        let (node, used_at) = (node.clone(), Instant::now());
        self.by_key.insert(key, Route::Open { node, used_at });
        if used_at - *self.pruned_at.get_or_insert(used_at) >= ROUTE_TTL {
            self.pruned_at = Some(used_at);
            self.by_key.retain(|_, route| match route {
                Route::Open { used_at, .. } => used_at.elapsed() < ROUTE_TTL,
                Route::Flushing { .. } => true,
            });
        }
    }

    /// Returns whether there was room.
    fn park(&mut self, key: &str, request: Bytes) -> bool {
        let bytes = self.parked_bytes + cost(&request);
        let has_room = self.parked_bytes == 0 || bytes <= MAX_MAILBOX_BYTES;
        if has_room && let Some(Route::Flushing { parked }) = self.by_key.get_mut(key) {
            self.parked_bytes = bytes;
            parked.push(request);
        }
        has_room
    }

    /// Ends a flush, and returns its parked messages.
    fn close(&mut self, key: &str) -> Vec<Bytes> {
        let Some(Route::Flushing { parked }) = self.by_key.remove(key) else {
            return Vec::new();
        };
        self.parked_bytes -= parked.iter().map(cost).sum::<usize>();
        parked
    }
}

/// Flushes a route's node, and then sends the parked messages.
fn spawn_flush(kind: &Arc<ActorKind>, id: String, node: NodeId) {
    let (services, kind) = (&kind.services, Arc::clone(kind));
    let forwarding = services.forwarders.token();
    services.threads.node.spawn(async move || {
        let services = &kind.services;
        let requests = Requests::new(&services.dispatcher).timeout(HOLD_TIMEOUT);
        let request = envelope::encode(&(&kind.name, &id));
        let flush = async {
            // A node that is leaving has withdrawn its own handler.
            if node == services.me {
                let _ = timeout(HOLD_TIMEOUT, HeldMessages::of(&kind).flush(&id)).await;
            } else {
                // A node that has failed has lost its messages.
                drop(requests.ask_bytes(node, FLUSH_ACTOR_REQUEST, request).await);
            }
        };
        services.forwarding_ended.run_until_cancelled(flush).await;
        let routes = kind.routes().lock();
        let parked = routes.borrow_mut().close(&kind.key(CLAIM_PREFIX, &id));
        for request in parked {
            // This fails only if the actor has ended, or the node has stopped.
            drop(send(&kind, &id, request));
        }
        drop(forwarding);
    });
}

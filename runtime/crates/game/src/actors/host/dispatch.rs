//! Call dispatch on a host. Calls go directly to the actor's mailbox, and their JSON is decoded on
//! the actor's thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::primitives::codec;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::actors::calls::forwarding::handle_rejected;
use crate::actors::calls::job::{ActorTurn, Job};
use crate::actors::calls::wire::{ActorCall, CallStatus, SeatCall};
use crate::actors::instance::cell::{Rejection, TypedCells};
use crate::actors::placement::kind::ActorKind;
use crate::actors::{Hosted, json};
use headcount_rpc::{IncomingRequest, ReceiverEvent, RequestReceiver, Responder, envelope};

/// A request to create an actor.
pub(super) struct CreateRequest {
    pub(super) id: Arc<str>,
    /// The initial snapshot.
    pub(super) snapshot: Bytes,
    pub(super) caller: NodeId,
    pub(super) responder: Responder,
}

pub(super) fn receiver<A: Hosted>(
    kind: Arc<ActorKind>,
    create: mpsc::Sender<CreateRequest>,
) -> RequestReceiver {
    let cells = TypedCells::<A>::for_kind(&kind);
    Arc::new(move |event| {
        let ReceiverEvent::Request(IncomingRequest {
            value: request,
            responder,
            deadline,
            from,
        }) = event
        else {
            return;
        };
        let mut rest = &request[..];
        let Ok((id, call)) = codec::decode_next::<(&str, ActorCall<'_>)>(&mut rest) else {
            return CallStatus::Invalid(
                "the host does not recognize this call; check that all nodes run the same release"
                    .to_owned(),
            )
            .send(responder, &[]);
        };
        let value = request.slice_ref(rest);
        match call {
            ActorCall::Message(name) => match cells.actor_type.calls.by_name(name) {
                Ok(serve) if responder.expects_reply() => {
                    let call = QueuedCall::new(&request, responder, deadline);
                    call.enqueue(&kind, &cells, id, move |turn, responder| {
                        serve(turn, &value, responder);
                    });
                }
                Ok(serve) => {
                    enqueue_one_way(&kind, &cells, id, request.clone(), move |turn| {
                        serve(turn, &value, responder);
                    });
                }
                Err(reason) => kind.reject_invalid(responder, reason),
            },
            // All joins of a pool would wait for this reply.
            ActorCall::Seat(SeatCall::Reserve, _)
                if cells.get(id).is_some_and(|it| it.thread.is_blocked()) =>
            {
                CallStatus::NoSeat.send(responder, &[]);
            }
            ActorCall::Seat(call, player) => {
                let player = player.to_owned();
                let queued = QueuedCall::new(&request, responder, deadline);
                queued.enqueue(&kind, &cells, id, move |mut turn, responder| {
                    match turn.handle_seat_call(call, &player) {
                        Ok(true) => CallStatus::Done.send(responder, &[]),
                        Ok(false) => CallStatus::NoSeat.send(responder, &[]),
                        Err(reason) => {
                            CallStatus::NoSeat.send(responder, json::record(&reason).as_bytes());
                        }
                    }
                });
            }
            ActorCall::Admit => {
                let queued = QueuedCall::new(&request, responder, deadline);
                queued.enqueue(&kind, &cells, id, move |mut turn, responder| {
                    turn.admit(&value).send(responder, &[]);
                });
            }
            ActorCall::Forward => enqueue_forwarded(&kind, &cells, id, &value, responder),
            ActorCall::Wake => cells.wake_if_asleep(&kind, id),
            ActorCall::Create => match create.try_reserve() {
                Ok(permit) => permit.send(CreateRequest {
                    id: id.into(),
                    snapshot: value,
                    caller: from,
                    responder,
                }),
                Err(_) => CallStatus::Retry("its host is busy starting other actors".to_owned())
                    .send(responder, &[]),
            },
        }
    })
}

/// Queues a one-way message. If it is rejected, it is forwarded or dropped.
fn enqueue_one_way<A: Hosted>(
    kind: &Arc<ActorKind>,
    cells: &Arc<TypedCells<A>>,
    id: &str,
    request: Bytes,
    serve: impl FnOnce(ActorTurn<'_, A>) + Send + 'static,
) {
    let Some(cell) = cells.for_call(id) else {
        // After a pause of this node, the message may be arbitrarily old.
        let rejection = match kind.services.term() {
            Some(_) => Rejection::Moving,
            None if kind.services.leaving.is_cancelled() => Rejection::Moving,
            None => Rejection::NoLease,
        };
        return handle_rejected(kind, id, &rejection, || Ok(request));
    };
    let kind = Arc::clone(kind);
    let id = Arc::clone(&cell.id);
    cell.push(
        request.len(),
        Job::new(move |turn| match turn {
            Ok(turn) => serve(turn),
            Err(rejection) => handle_rejected(&kind, &id, &rejection, || Ok(request)),
        }),
    );
}

/// Queues the messages that another node has held. That node keeps those that the actor does not
/// handle here. They may pass the messages that this node holds, which have other callers.
fn enqueue_forwarded<A: Hosted>(
    kind: &ActorKind,
    cells: &TypedCells<A>,
    id: &str,
    requests: &Bytes,
    responder: Responder,
) {
    let one_way = responder.one_way();
    let receipt = Arc::new(Receipt {
        handled: AtomicUsize::new(0),
        responder: Some(responder),
    });
    let Some(cell) = cells.get(id) else {
        return cells.wake_if_asleep(kind, id);
    };
    let decoded = codec::decode_next::<Vec<&[u8]>>(&mut &requests[..]);
    for (position, mut rest) in decoded.unwrap_or_default().into_iter().enumerate() {
        let serve = match codec::decode_next::<(&str, ActorCall<'_>)>(&mut rest) {
            Ok((_, ActorCall::Message(name))) => cells.actor_type.calls.by_name(name),
            Ok(_) | Err(_) => Err("a forwarded call is not a message".to_owned()),
        };
        let (value, responder) = (requests.slice_ref(rest), one_way.one_way());
        let receipt = Arc::clone(&receipt);
        let job = Job::new::<A>(move |turn| {
            // After a rejection, the later ones must come again too.
            let is_next = receipt.handled.load(Ordering::Acquire) == position;
            if let (Ok(turn), true) = (turn, is_next) {
                receipt.handled.store(position + 1, Ordering::Release);
                match serve {
                    Ok(serve) => serve(turn, &value, responder),
                    Err(reason) => turn.here.0.cell.kind.reject_invalid(responder, reason),
                }
            }
        });
        cell.push(rest.len(), job);
    }
}

/// Counts the forwarded messages that were handled, and replies when none is left in the mailbox.
struct Receipt {
    handled: AtomicUsize,
    responder: Option<Responder>,
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if let Some(responder) = self.responder.take() {
            responder.reply(envelope::encode(self.handled.get_mut()).into());
        }
    }
}

/// A call whose caller waits for the reply.
struct QueuedCall {
    bytes: usize,
    responder: Responder,
    deadline: Instant,
}

impl QueuedCall {
    fn new(request: &[u8], responder: Responder, deadline: Instant) -> Self {
        Self {
            bytes: request.len(),
            responder,
            deadline,
        }
    }

    fn enqueue<A: Hosted>(
        self,
        kind: &ActorKind,
        cells: &TypedCells<A>,
        id: &str,
        serve: impl FnOnce(ActorTurn<'_, A>, Responder) + Send + 'static,
    ) {
        let Self {
            bytes,
            responder,
            deadline,
        } = self;
        let Some(cell) = cells.for_call(id) else {
            cells.wake_if_asleep(kind, id);
            let status = match cells.unreadable.lock().get(id) {
                Some(snapshot) => CallStatus::Retry(format!(
                    "it waits for a host that can read its snapshot: {}",
                    snapshot.error
                )),
                None => Rejection::Moving.status(),
            };
            return status.send(responder, &[]);
        };
        cell.push(
            bytes,
            Job::new(move |turn| match turn {
                Ok(turn) if Instant::now() < deadline => serve(turn, responder),
                Ok(_) => CallStatus::Retry("it was busy".to_owned()).send(responder, &[]),
                Err(rejection) => rejection.status().send(responder, &[]),
            }),
        );
    }
}

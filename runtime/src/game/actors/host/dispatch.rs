//! Call dispatch on a host. Calls go directly to the actor's mailbox, and their JSON is decoded on
//! the actor's thread.

use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::codec;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::game::actors::Hosted;
use crate::game::actors::cell::{ActorCells, ActorTurn};
use crate::game::actors::kind::ActorKind;
use crate::game::actors::wire::{ActorCall, CallStatus};
use crate::rpc::{IncomingRequest, ReceiverEvent, RequestReceiver, Responder};

/// A request to create an actor.
pub(super) struct CreateRequest {
    pub(super) id: Arc<str>,
    /// The initial snapshot.
    pub(super) snapshot: Bytes,
    pub(super) responder: Responder,
}

pub(super) fn receiver<A: Hosted>(
    kind: Arc<ActorKind>,
    cells: Arc<ActorCells<A>>,
    create: mpsc::Sender<CreateRequest>,
) -> RequestReceiver {
    Arc::new(move |event| {
        let ReceiverEvent::Request(IncomingRequest {
            value: request,
            responder,
            deadline,
            ..
        }) = event
        else {
            return;
        };
        let mut rest = &request[..];
        let Ok((id, call)) = codec::decode_next::<(&str, ActorCall<'_>)>(&mut rest) else {
            return CallStatus::Invalid(
                "the host does not recognize this call; it probably runs an older release"
                    .to_owned(),
            )
            .send(responder, &[]);
        };
        let value = request.slice_ref(rest);
        match call {
            ActorCall::Message(name) => match cells.calls.by_name(name) {
                Ok(serve) => enqueue(&cells, id, responder, deadline, move |turn, responder| {
                    serve(turn, &value, responder);
                }),
                Err(reason) => kind.reject_invalid(responder, reason),
            },
            ActorCall::Seat(call, player) => {
                let player = player.to_owned();
                enqueue(
                    &cells,
                    id,
                    responder,
                    deadline,
                    move |mut turn, responder| {
                        if turn.handle_seat_call(call, &player) {
                            CallStatus::Done
                        } else {
                            CallStatus::NoSeat
                        }
                        .send(responder, &[]);
                    },
                );
            }
            ActorCall::Create => match create.try_reserve() {
                Ok(permit) => permit.send(CreateRequest {
                    id: id.into(),
                    snapshot: value,
                    responder,
                }),
                Err(_) => CallStatus::Retry("its host is busy starting other actors".to_owned())
                    .send(responder, &[]),
            },
        }
    })
}

fn enqueue<A: Hosted>(
    cells: &ActorCells<A>,
    id: &str,
    responder: Responder,
    deadline: Instant,
    serve: impl FnOnce(ActorTurn<'_, A>, Responder) + Send + 'static,
) {
    let Some(cell) = cells.get(id) else {
        return CallStatus::moving().send(responder, &[]);
    };
    cell.push(Box::new(move |turn| match turn {
        Ok(turn) if Instant::now() < deadline => serve(turn, responder),
        Ok(_) => CallStatus::Retry("it was busy".to_owned()).send(responder, &[]),
        Err(status) => status.send(responder, &[]),
    }));
}

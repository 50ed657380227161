//! Call dispatch on a host. Calls go directly to the actor's mailbox, and their JSON is decoded on the actor's thread.

use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::codec;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::game::actors::Hosted;
use crate::game::actors::cell::{Cells, Turn};
use crate::game::actors::kind::Kind;
use crate::game::actors::wire::{Call, Verdict};
use crate::rpc::{Heard, Incoming, Owed, Receiver};

/// A request to create an actor.
pub(super) struct Creation {
    pub(super) id: Arc<str>,
    /// The initial snapshot.
    pub(super) save: Bytes,
    pub(super) owed: Owed,
}

pub(super) fn receiver<A: Hosted>(kind: Arc<Kind>, cells: Arc<Cells<A>>, create: mpsc::Sender<Creation>) -> Receiver {
    Arc::new(move |heard| {
        let Heard::Request(Incoming { value: request, owed, deadline, .. }) = heard else { return };
        let mut rest = &request[..];
        let Ok((id, call)) = codec::take::<(&str, Call<'_>)>(&mut rest) else {
            return Verdict::Invalid(
                "the host does not recognize this call; it probably runs an older release".to_owned(),
            )
            .give(owed, &[]);
        };
        let value = request.slice_ref(rest);
        match call {
            Call::Message(name) => match cells.calls.by_name(name) {
                Ok(serve) => queue(&cells, id, owed, deadline, move |turn, owed| serve(turn, &value, owed)),
                Err(reason) => kind.refuse(owed, reason),
            },
            Call::Seat(call, player) => {
                let player = player.to_owned();
                queue(&cells, id, owed, deadline, move |mut turn, owed| {
                    if turn.seat(call, &player) { Verdict::Done } else { Verdict::NoSeat }.give(owed, &[]);
                });
            }
            Call::Create => match create.try_reserve() {
                Ok(place) => place.send(Creation { id: id.into(), save: value, owed }),
                Err(_) => Verdict::Later("its host is busy starting other actors".to_owned()).give(owed, &[]),
            },
        }
    })
}

fn queue<A: Hosted>(
    cells: &Cells<A>,
    id: &str,
    owed: Owed,
    deadline: Instant,
    serve: impl FnOnce(Turn<'_, A>, Owed) + Send + 'static,
) {
    let Some(cell) = cells.get(id) else { return Verdict::moving().give(owed, &[]) };
    cell.push(Box::new(move |turn| match turn {
        Ok(turn) if Instant::now() < deadline => serve(turn, owed),
        Ok(_) => Verdict::Later("it was busy".to_owned()).give(owed, &[]),
        Err(verdict) => verdict.give(owed, &[]),
    }));
}

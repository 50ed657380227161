//! One ticket for each player across the pools of a kind.
//!
//! A last-writer-wins register holds the id of each player's latest exclusive ticket. A ticket
//! enters its queue only once the other nodes have that write, and its call checks the registers
//! before it returns a match. So an earlier call has either returned before the later ticket
//! enters its queue, or fails with `Replaced`.

use std::time::Duration;

use headcount_cluster::executor::sleep;
use headcount_presence::Error;

use super::protocol::Enqueue;
use crate::actors::kind::ActorKind;

/// The register outlives its ticket, so that a node that was paused or partitioned still learns
/// that its own ticket was replaced.
const REGISTER_TTL_SECS: i64 = 600;

/// The registers are polled, because a watch for each ticket could exhaust `max_watches`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Makes this the latest ticket of its players.
pub(super) fn register(kind: &ActorKind, request: &Enqueue) -> Result<(), Error> {
    let store = &kind.services.store;
    for player in &request.ticket.players {
        let key = kind.key("ticket", player);
        store.setex(key, &request.id, REGISTER_TTL_SECS)?;
    }
    Ok(())
}

/// Whether the local replica has a later ticket of one of the players.
pub(super) fn is_replaced(kind: &ActorKind, request: &Enqueue) -> bool {
    request.is_exclusive && requeued_players(kind, request).next().is_some()
}

/// The players of an exclusive ticket who have a later one.
pub(super) fn requeued_players<'a>(
    kind: &ActorKind,
    request: &'a Enqueue,
) -> impl Iterator<Item = &'a String> {
    request.ticket.players.iter().filter(|player| {
        let latest = kind.services.store.get(kind.key("ticket", player));
        matches!(latest, Ok(Some(id)) if id != request.id)
    })
}

/// Completes when the ticket has been replaced.
pub(super) async fn replaced(kind: &ActorKind, request: &Enqueue) {
    if !request.is_exclusive {
        return std::future::pending().await;
    }
    while !is_replaced(kind, request) {
        sleep(POLL_INTERVAL).await;
    }
}

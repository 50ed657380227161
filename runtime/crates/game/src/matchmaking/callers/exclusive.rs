//! One ticket for each player across the pools of a kind.
//!
//! A last-writer-wins register holds the id of each player's latest exclusive ticket. A ticket is
//! *tentative* until its matchmaker has admitted it, and only then writes the registers. It can be
//! matched once the other nodes have that write, and its call checks the registers before it returns
//! a match. So an earlier call has either returned by then, or fails with `Replaced`.
//!
//! The registers of two players can order two concurrent parties differently. Each ticket therefore
//! has a *timestamp*, which decides: the later ticket writes a register again if it has lost it.

use std::time::Duration;

use headcount_cluster::platform::executor::sleep;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{TICKET_PREFIX, TIMESTAMP_PREFIX};

use super::status::TicketEntry;
use crate::actors::placement::kind::ActorKind;
use crate::matchmaking::protocol::Enqueue;

/// The register outlives its ticket, so that a node that was paused or partitioned still learns
/// that its own ticket was replaced.
const REGISTER_TTL: Duration = Duration::from_mins(10);

/// The registers are polled, because a watch for each ticket could exhaust `max_watches`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Gives a ticket its timestamp. `age` is given if another submission has begun the ticket.
pub(super) fn prepare(kind: &ActorKind, request: &mut Enqueue, age: Option<Duration>) {
    let now = kind.services.store.now().0;
    let registered = age.and_then(|_| timestamp_of(kind, &request.id));
    let timestamp = if let Some(age) = age {
        registered.unwrap_or(now.saturating_sub(age.as_millis() as u64))
    } else {
        // Whatever the clocks say, it is later than the tickets that this node knows.
        let holders = request
            .ticket
            .players
            .iter()
            .filter_map(|it| holder(kind, it));
        let known = holders
            .filter_map(|id| timestamp_of(kind, &id))
            .chain(listed(kind, request).filter_map(|it| it.timestamp));
        known.map(|it| it.saturating_add(1)).fold(now, u64::max)
    };
    request.timestamp = Some(timestamp);
    request.is_tentative = registered.is_none();
}

/// Makes an admitted ticket the latest of its players, unless there is a later one.
pub(in crate::matchmaking) async fn register(
    kind: &ActorKind,
    request: &mut Enqueue,
) -> Result<(), Error> {
    while !is_replaced(kind, request) && (request.is_tentative || has_lost_register(kind, request))
    {
        write_registers(kind, request)?;
        request.is_tentative = false;
        // If a node does not confirm in time, the matchmaker's own check covers its tickets.
        kind.services.store.wait_for_replication().await;
    }
    Ok(())
}

/// Whether the local replica has a later ticket of one of the players.
pub(in crate::matchmaking) fn is_replaced(kind: &ActorKind, request: &Enqueue) -> bool {
    request.is_exclusive && requeued_players(kind, request).next().is_some()
}

/// The players of an exclusive ticket who have a later one.
pub(super) fn requeued_players<'a>(
    kind: &ActorKind,
    request: &'a Enqueue,
) -> impl Iterator<Item = &'a String> {
    request.ticket.players.iter().filter(|player| {
        holder(kind, player)
            .filter(|id| *id != request.id)
            .is_some_and(|id| {
                is_later(&id, timestamp_of(kind, &id), request).unwrap_or(!request.is_tentative)
            })
    })
}

/// Whether a later ticket of one of the players is waiting, and replaces this one if it is admitted.
pub(super) fn is_challenged(kind: &ActorKind, request: &Enqueue) -> bool {
    request.is_exclusive
        && listed(kind, request).any(|it| {
            it.ticket != request.id && is_later(&it.ticket, it.timestamp, request) == Some(true)
        })
}

/// Whether the ticket with this id is later than `request`, if both have timestamps.
pub(in crate::matchmaking) fn is_later(
    id: &str,
    timestamp: Option<u64>,
    request: &Enqueue,
) -> Option<bool> {
    Some((timestamp?, id) > (request.timestamp?, request.id.as_str()))
}

/// Completes when the ticket has been replaced. Until then, it keeps the registers from earlier ones.
pub(in crate::matchmaking) async fn replaced(kind: &ActorKind, request: &Enqueue) {
    if !request.is_exclusive {
        return std::future::pending().await;
    }
    while !is_replaced(kind, request) {
        if !request.is_tentative && has_lost_register(kind, request) {
            // If this fails, the next round tries again.
            drop(write_registers(kind, request));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn write_registers(kind: &ActorKind, request: &Enqueue) -> Result<(), Error> {
    // A node that has a register must have the timestamp, so that is written first and lasts longer.
    let key = kind.key(TIMESTAMP_PREFIX, &request.id);
    kind.write_record(
        &key,
        &request.timestamp,
        REGISTER_TTL + Duration::from_secs(1),
    )?;
    let store = &kind.services.store;
    for player in &request.ticket.players {
        store.setex(
            kind.key(TICKET_PREFIX, player),
            &request.id,
            REGISTER_TTL.as_secs() as i64,
        )?;
    }
    Ok(())
}

fn has_lost_register(kind: &ActorKind, request: &Enqueue) -> bool {
    let mut holders = request
        .ticket
        .players
        .iter()
        .filter_map(|it| holder(kind, it));
    holders.any(|id| id != request.id)
}

/// The id in a player's register.
fn holder(kind: &ActorKind, player: &str) -> Option<String> {
    let id = kind
        .services
        .store
        .get(kind.key(TICKET_PREFIX, player))
        .ok()??;
    String::from_utf8(id.into()).ok()
}

fn timestamp_of(kind: &ActorKind, ticket: &str) -> Option<u64> {
    kind.read_record(&kind.key(TIMESTAMP_PREFIX, ticket))
}

/// The waiting tickets of a ticket's players.
fn listed(kind: &ActorKind, request: &Enqueue) -> impl Iterator<Item = TicketEntry> {
    let players = request.ticket.players.iter();
    players.flat_map(|player| TicketEntry::all(kind, player).unwrap_or_default())
}

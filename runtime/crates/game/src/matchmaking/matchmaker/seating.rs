//! The matchmaker's calls to matches: it creates them, and reserves seats in them.

use std::time::Duration;

use headcount_presence::types::reserved_keys::OPEN_PREFIX;

use super::backfill::Admission;
use super::formation::MatchPlan;
use crate::actors::calls::router::ActorRouter;
use crate::actors::calls::wire::{ActorCall, SeatCall};
use crate::actors::placement::host_status::Hosts;
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::{ActorError, json};
use crate::matchmaking::grouping::{Criteria, Ticket};
use crate::matchmaking::protocol::{Reservation, disagreement};

/// The timeout for reserving a seat in a match. Other joins are blocked in the meantime.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reserves a group's seats in a new or a running actor, and returns its id.
pub(super) async fn seat(matches: &ActorRouter, plan: &MatchPlan) -> Result<String, ActorError> {
    if let Some((open, ticket)) = plan.admission() {
        let admission = json::record(&Admission {
            seated: open.seated.clone(),
            ticket: ticket.clone(),
        });
        matches
            .call(&open.id, ActorCall::Admit, admission.as_bytes())
            .await?;
        return Ok(open.id.clone());
    }
    let id = matches.kind.services.unique_token();
    matches
        .call(&id, ActorCall::Create, &plan.seating().encode())
        .await?;
    Ok(id)
}

/// Frees seats that nobody was offered. If that fails, their reservations expire.
pub(super) async fn free_seats(matches: ActorRouter, id: String, tickets: Vec<Ticket>) {
    for player in tickets.iter().flat_map(|it| &it.players) {
        let leave = ActorCall::Seat(SeatCall::Leave, player);
        drop(matches.call(&id, leave, &[]).await);
    }
}

/// Reserves a seat in the fullest open match on a reachable host, or else in a new match.
pub(in crate::matchmaking) async fn reserve(
    matches: &ActorRouter,
    pool: &str,
    player: String,
    seats: usize,
) -> Option<Reservation> {
    let kind = &matches.kind;
    let mut open = kind.listed_matches(OPEN_PREFIX, pool);
    let mut hosts = kind.hosts();
    let preferred = Hosts::read(kind).for_new_players();
    open.sort();
    for (_, id) in open {
        let claim = kind.claim(&id).ok()?;
        let seating = claim.as_ref().and_then(|claim| kind.stored_seating(claim));
        let has_seat = seating.as_ref().is_some_and(|it| it.contains(&player));
        if let Some(in_use) = seating.and_then(|it| it.seats).filter(|it| *it != seats) {
            let reason = disagreement(pool, &Criteria::new(in_use), &Criteria::new(seats));
            return Some(Reservation::Refused { reason });
        }
        let host = claim.map(|claim| claim.node);
        if host
            .as_ref()
            .is_none_or(|host| hosts.contains(host) && (has_seat || preferred.contains(host)))
        {
            let call = ActorCall::Seat(SeatCall::Reserve, &player);
            match matches.timeout(RESERVE_TIMEOUT).call(&id, call, &[]).await {
                Ok(_) => return Some(Reservation::Match(id)),
                Err(ActorError::NoSuchActor { .. }) => kind.update_listing(pool, &id, None),
                Err(ActorError::NoSeat { .. } | ActorError::Refused { .. }) => {}
                Err(_) => hosts.retain(|other| Some(other) != host.as_ref()),
            }
        }
    }
    let id = kind.services.unique_token();
    let snapshot = Seating::for_match(pool, seats, &[player], false).encode();
    matches.call(&id, ActorCall::Create, &snapshot).await.ok()?;
    Some(Reservation::Match(id))
}

//! The matchmaker's calls to matches: it creates them, and reserves seats in them.

use std::time::Duration;

use super::Found;
use super::backfill::{Admission, OpenMatch, players_by_team};
use super::grouping::{Criteria, Ticket};
use super::protocol::{Reservation, disagreement};
use crate::actors::ActorError;
use crate::actors::host_status::{HostStatus, Hosts};
use crate::actors::kind::ActorKind;
use crate::actors::router::ActorRouter;
use crate::actors::seat_assignment::Seating;
use crate::actors::wire::{ActorCall, SeatCall};

/// The timeout for reserving a seat in a match. Other joins are blocked in the meantime.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(1);

/// How many ids are tried for a match that must not start on a host of release 0.1.2.
const MAX_ID_ATTEMPTS: usize = 64;

/// Tickets that a pass has chosen for one match.
pub(super) struct Group {
    /// The ids of the tickets that wait for this group's offer.
    pub(super) waiting: Vec<String>,
    /// All tickets of the match. For a backfill, the new one is last.
    pub(super) tickets: Vec<Ticket>,
    pub(super) criteria: Criteria,
    pub(super) is_extended: bool,
    /// The running match, or `None` for a new one.
    pub(super) backfill: Option<OpenMatch>,
}

impl Group {
    /// Reserves the group's seats.
    pub(super) async fn seat(
        &self,
        matches: &ActorRouter,
        pool: &str,
    ) -> Result<Found, ActorError> {
        let id = if let Some((open, ticket)) = self.backfill.as_ref().zip(self.tickets.last()) {
            let admission = Admission {
                seated: open.seated.clone(),
                ticket: ticket.clone(),
            };
            let json = serde_json::to_vec(&admission).map_err(ActorError::invalid)?;
            matches.call(&open.id, ActorCall::Admit, &json).await?;
            open.id.clone()
        } else {
            let id = new_match_id(&matches.kind, self.is_extended).ok_or_else(|| {
                ActorError::invalid("no host of release 0.1.3 or later has room for the match")
            })?;
            let seating = Seating::for_tickets(pool, self.criteria.clone(), self.tickets.clone());
            let snapshot = seating.encode();
            matches.call(&id, ActorCall::Create, &snapshot).await?;
            id
        };
        let parties = self.tickets.iter().map(|ticket| ticket.players.clone());
        let teams = match self.criteria.teams {
            // The caller derives a single team from the players.
            1 => Vec::new(),
            count => players_by_team(&self.tickets, count),
        };
        Ok(Found {
            id,
            players: parties.flatten().collect(),
            teams,
        })
    }
}

/// Returns an id, which determines the match's host. A host of release 0.1.2 would discard the
/// tickets. It is recognized by publishing no status.
fn new_match_id(kind: &ActorKind, needs_tickets: bool) -> Option<String> {
    let mut ids = std::iter::repeat_with(|| kind.services.unique_token()).take(MAX_ID_ATTEMPTS);
    if !needs_tickets {
        return ids.next();
    }
    let hosts = Hosts::read(kind);
    ids.find(|id| {
        let host = hosts.for_new(&kind.key("actor", id));
        host.is_some_and(|host| HostStatus::read(kind, host).is_some())
    })
}

/// Reserves a seat in the fullest open match on a reachable host, or else in a new match.
pub(super) async fn reserve(
    matches: &ActorRouter,
    pool: &str,
    player: String,
    seats: usize,
) -> Option<Reservation> {
    let kind = &matches.kind;
    let mut open = kind.listed_matches("open", pool);
    let mut hosts = kind.hosts();
    open.sort();
    for (_, id) in open {
        let claim = kind.claim(&id).ok()?;
        let seating = claim.as_ref().and_then(|claim| kind.stored_seating(claim));
        if let Some(in_use) = seating.and_then(|it| it.seats).filter(|it| *it != seats) {
            let reason = disagreement(pool, &Criteria::new(in_use), &Criteria::new(seats));
            return Some(Reservation::Refused { reason });
        }
        let host = claim.map(|claim| claim.node);
        if host.as_ref().is_none_or(|host| hosts.contains(host)) {
            let call = ActorCall::Seat(SeatCall::Reserve, &player);
            match matches.timeout(RESERVE_TIMEOUT).call(&id, call, &[]).await {
                Ok(_) => return Some(Reservation::Match(id)),
                Err(ActorError::NoSuchActor { .. }) => kind.update_listing(pool, &id, None),
                Err(ActorError::NoSeat { .. }) => {}
                Err(_) => hosts.retain(|other| Some(other) != host.as_ref()),
            }
        }
    }
    let id = kind.services.unique_token();
    let snapshot = Seating::for_match(pool, seats, &[player], false).encode();
    matches.call(&id, ActorCall::Create, &snapshot).await.ok()?;
    Some(Reservation::Match(id))
}

//! Backfill: seats a waiting ticket in a running match.
//!
//! A match that wants players is in its pool's backfill list. The matchmaker reads the match's
//! tickets from its replicated snapshot, chooses a ticket, and asks the match to admit it. The
//! snapshot may be stale, so the match refuses unless its players are still the same.

use serde::{Deserialize, Serialize};

use super::grouping::{Criteria, Ticket, Vacancy};
use crate::actors::cell::ActorTurn;
use crate::actors::kind::ActorKind;
use crate::actors::wire::CallStatus;
use crate::actors::{Here, Hosted};

/// The value of an `Admit` call.
#[derive(Serialize, Deserialize)]
pub(super) struct Admission {
    /// The players that the match had when the ticket was chosen, sorted.
    pub(super) seated: Vec<String>,
    pub(super) ticket: Ticket,
}

/// A running match that asks for players.
pub(super) struct OpenMatch {
    pub(super) id: String,
    pub(super) seated: Vec<String>,
}

impl<A: Hosted> Here<A> {
    /// Returns the tickets from which a queue created this match, each with its team. They are
    /// available from [`Hosted::begin`] on, and are empty for any other actor.
    ///
    /// A player who has left stays listed until [backfill](Self::set_backfill) adds a ticket.
    pub fn tickets(&self) -> Vec<Ticket> {
        self.0.seating.borrow().tickets.clone()
    }

    /// Returns the players of the match's [`tickets`](Self::tickets), by team.
    pub fn teams(&self) -> Vec<Vec<String>> {
        let seating = self.0.seating.borrow();
        let count = seating.criteria.as_ref().map_or(0, |it| it.teams);
        players_by_team(&seating.tickets, count)
    }

    /// Sets whether the pool's queue fills this match's free seats with tickets that suit it. The
    /// setting is part of the snapshot, and is off at first.
    ///
    /// Returns false, and has no effect, if the match has no [`tickets`](Self::tickets).
    pub fn set_backfill(&self, is_wanted: bool) -> bool {
        let is_set = self.0.seating.borrow_mut().set_backfill(is_wanted);
        self.0.cell.wake();
        is_set
    }
}

impl<A: Hosted> ActorTurn<'_, A> {
    /// Reserves seats for a ticket. The snapshot is written before the reply.
    pub(in crate::actors) fn admit(&mut self, admission: &[u8]) -> CallStatus {
        let Admission { seated, ticket } = match serde_json::from_slice(admission) {
            Ok(admission) => admission,
            Err(error) => return CallStatus::Invalid(error.to_string()),
        };
        if !self.here.0.seating.borrow_mut().admit(&seated, &ticket) {
            return CallStatus::NoSeat;
        }
        let cell = &self.here.0.cell;
        for player in &ticket.players {
            cell.kind.index_seat(&cell.id, player, true);
        }
        self.prepare_reply();
        CallStatus::Done
    }
}

/// Returns the matches of a pool that ask for players with these criteria and run on a reachable
/// host, the fullest first.
pub(super) fn vacancies(
    kind: &ActorKind,
    pool: &str,
    criteria: &Criteria,
    is_excluded: impl Fn(&str) -> bool,
) -> (Vec<OpenMatch>, Vec<Vacancy>) {
    let mut listed = kind.listed_matches("backfill", pool);
    if listed.is_empty() {
        return Default::default();
    }
    listed.retain(|(_, id)| !is_excluded(id));
    listed.sort();
    let hosts = kind.hosts();
    let vacancy = |(_, id): (usize, String)| {
        let claim = kind.claim(&id).ok()?;
        let seating = kind.stored_seating(&claim.filter(|it| hosts.contains(&it.node))?)?;
        let vacancy = Vacancy {
            tickets: seating.seated_tickets(),
            free: seating.backfill_seats(),
        };
        let seated = seating.players();
        (vacancy.free > 0 && seating.criteria.as_ref() == Some(criteria))
            .then_some((OpenMatch { id, seated }, vacancy))
    };
    listed.into_iter().filter_map(vacancy).unzip()
}

pub(super) fn players_by_team(tickets: &[Ticket], count: usize) -> Vec<Vec<String>> {
    let team = |team| {
        let members = tickets.iter().filter(move |ticket| ticket.team == team);
        members.flat_map(|ticket| ticket.players.clone()).collect()
    };
    (0..count).map(team).collect()
}

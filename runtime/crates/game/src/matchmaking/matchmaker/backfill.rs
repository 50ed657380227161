//! Backfill: seats a waiting ticket in a running match.
//!
//! A match that wants players is in its pool's backfill list. The matchmaker reads the match's
//! tickets from its replicated snapshot, chooses a ticket, and asks the match to admit it. The
//! snapshot may be stale, so the match refuses unless its players are still the same.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::actors::calls::job::ActorTurn;
use crate::actors::calls::wire::CallStatus;
use crate::actors::{Here, Hosted};
use crate::matchmaking::Ticket;
use crate::matchmaking::ticket::players_by_team;

/// The value of an `Admit` call.
#[derive(Serialize, Deserialize)]
pub(in crate::matchmaking) struct Admission {
    /// The players that the match had when the ticket was chosen, sorted.
    pub(in crate::matchmaking) seated: Vec<String>,
    pub(in crate::matchmaking) ticket: Ticket,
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
        players_by_team(&seating.tickets, seating.team_count())
    }

    /// Returns the match's value of each attribute that its pool compares, such as its region.
    /// Backfill never changes them.
    pub fn attributes(&self) -> Value {
        self.0.seating.borrow().attributes()
    }

    /// Sets whether the pool's queue fills this match's free seats with tickets that suit it. The
    /// setting is part of the snapshot, and is off at first.
    ///
    /// Returns false, and has no effect, if the match has no [`tickets`](Self::tickets).
    ///
    /// The queue adds one ticket in each pass. A ticket suits the match if its party fits in one
    /// team, its attributes and the rule agree, and the remaining players' average rating is within
    /// its tolerance. Backfill skips the last 1,000 players whom this match has lost or refused.
    ///
    /// # Examples
    /// ```
    /// use actix::prelude::*;
    /// use headcount::actors::{Calls, Here, Hosted};
    ///
    /// struct Raid { here: Here<Self> }
    ///
    /// impl Actor for Raid { type Context = Context<Self>; }
    ///
    /// impl Hosted for Raid {
    ///     type Saved = ();
    ///     type Event = Vec<Vec<String>>;
    ///
    ///     fn calls(_: &mut Calls<Self>) {}
    ///     fn save(&self) {}
    ///     fn begin(here: Here<Self>, _: Option<()>) -> Self { Self { here } }
    ///     fn left(&mut self, _player: &str, _: &mut Context<Self>) {
    ///         self.here.set_backfill(true); // until you turn it off, for example in the last round
    ///     }
    ///     fn joined(&mut self, _player: &str, _: &mut Context<Self>) {
    ///         self.here.emit(&self.here.teams()); // includes the replacement
    ///     }
    /// }
    /// ```
    pub fn set_backfill(&self, is_wanted: bool) -> bool {
        let is_set = self.0.seating.borrow_mut().set_backfill(is_wanted);
        self.0.cell.wake();
        is_set
    }
}

impl<A: Hosted> ActorTurn<'_, A> {
    /// Reserves seats for a ticket. The snapshot is written before the reply.
    pub(crate) fn admit(&mut self, admission: &[u8]) -> CallStatus {
        let Admission { seated, ticket } = match serde_json::from_slice(admission) {
            Ok(admission) => admission,
            Err(error) => return CallStatus::Invalid(error.to_string()),
        };
        for player in &ticket.players {
            if self.actor.check_join(player).is_err() {
                self.here.0.seating.borrow_mut().exclude(player);
            }
        }
        if !self.here.0.seating.borrow_mut().admit(&seated, &ticket) {
            self.prepare_reply();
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

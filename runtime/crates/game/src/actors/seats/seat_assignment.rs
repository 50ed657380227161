//! Seat assignment of a match. Only the match tracks its seats, and they are part of its snapshot.
//!
//! A connected player has an ephemeral entry in a set, owned by a session on the player's node.
//! While that entry is missing, the seat stays reserved for up to `Hosted::COMEBACK`, or
//! `Hosted::JOIN_TIMEOUT` if the player has not joined yet. A move keeps the remaining time, so that a
//! deploy cannot prolong it. After a crash it begins again, because the snapshot may be outdated.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use crate::actors::calls::wire::SeatCall;
use crate::matchmaking::{Criteria, Ticket, Vacancy};

/// The maximum number of seats in a match. Every join writes all of them to the snapshot.
pub(crate) const MAX_SEATS: usize = 1000;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::struct_excessive_bools)] // every combination occurs
pub(crate) struct Seating {
    pub(crate) pool: Option<String>,
    /// The number of seats, or `None` for `MAX_SEATS`.
    pub(crate) seats: Option<usize>,
    is_closed: bool,
    /// Whether the players were chosen by a matchmaking queue.
    is_group: bool,
    players: BTreeMap<String, SeatedPlayer>,
    /// The criteria of the queue that created the match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) criteria: Option<Criteria>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) tickets: Vec<Ticket>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    wants_backfill: bool,
    /// The match's value of each compared attribute.
    #[serde(skip_serializing_if = "Value::is_null")]
    attributes: Value,
    /// The last `MAX_SEATS` players who have left or were refused. Backfill passes them over.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    excluded: Vec<String>,
    /// Removals that the driver has not reported yet, each with whether to notify the actor.
    #[serde(skip)]
    pub(in crate::actors) removed: Vec<(String, bool)>,
    /// Whether the snapshot and the pool's list are out of date.
    #[serde(skip)]
    pub(crate) has_changed: bool,
    /// Whether a [review](Self::expire_reservations) is needed.
    #[serde(skip)]
    pub(in crate::actors) needs_expiry_check: bool,
    /// When the next reservation expires.
    #[serde(skip)]
    pub(in crate::actors) next_expiry: Option<Instant>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct SeatedPlayer {
    has_joined: bool,
    #[serde(skip)]
    reserved_until: Option<Instant>,
    /// What was left of the reservation at a move, until the next host has resumed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    reserved_ms: Option<u64>,
}

impl Seating {
    /// Creates the seating of a new match in a pool, with seats reserved for these players.
    pub(crate) fn for_match(pool: &str, seats: usize, players: &[String], is_group: bool) -> Self {
        let players = players
            .iter()
            .map(|player| (player.clone(), SeatedPlayer::default()))
            .collect();
        Self {
            pool: Some(pool.to_owned()),
            seats: Some(seats),
            is_closed: is_group,
            is_group,
            players,
            ..Self::default()
        }
    }

    /// Creates the seating of a match that a queue has formed.
    pub(crate) fn for_tickets(
        pool: &str,
        criteria: Criteria,
        tickets: Vec<Ticket>,
        attributes: Value,
    ) -> Self {
        let seats = criteria.seats;
        let players: Vec<String> = tickets.iter().flat_map(|it| it.players.clone()).collect();
        Self {
            tickets,
            attributes,
            criteria: Some(criteria),
            ..Self::for_match(pool, seats, &players, true)
        }
    }

    /// Splits a snapshot. Its first line holds the seats, and the actor's own JSON follows if the
    /// actor has run.
    pub(crate) fn parse(snapshot: &[u8]) -> serde_json::Result<(Self, Option<&[u8]>)> {
        let mut lines = snapshot.splitn(2, |byte| *byte == b'\n');
        let seats = lines
            .next()
            .filter(|line| !line.is_empty())
            .map(serde_json::from_slice)
            .transpose()?;
        Ok((
            Self {
                needs_expiry_check: true,
                ..seats.unwrap_or_default()
            },
            lines.next(),
        ))
    }

    pub(in crate::actors) fn is_unused(&self) -> bool {
        self.pool.is_none() && self.players.is_empty() && !self.is_closed
    }

    /// Encodes the first line of a snapshot.
    pub(crate) fn encode(&self) -> Vec<u8> {
        if self.is_unused() {
            Vec::new()
        } else {
            serde_json::to_vec(self).expect("strings and numbers always serialize to JSON")
        }
    }

    pub(crate) fn players(&self) -> Vec<String> {
        self.players.keys().cloned().collect()
    }

    pub(crate) fn contains(&self, player: &str) -> bool {
        self.players.contains_key(player)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.players.is_empty()
    }

    /// Whether it has players, and each of them is absent.
    pub(in crate::actors) fn is_deserted(&self) -> bool {
        !self.is_empty() && (self.players.values()).all(|it| it.reserved_until.is_some())
    }

    pub(crate) fn free_seats(&self) -> usize {
        if self.is_closed {
            0
        } else {
            self.seats
                .unwrap_or(MAX_SEATS)
                .saturating_sub(self.players.len())
        }
    }

    pub(in crate::actors) fn set_open(&mut self, is_open: bool) {
        self.has_changed |= std::mem::replace(&mut self.is_closed, !is_open) == is_open;
    }

    /// Returns false if no queue can backfill this match.
    pub(crate) fn set_backfill(&mut self, is_wanted: bool) -> bool {
        if self.criteria.is_some() {
            self.has_changed |= std::mem::replace(&mut self.wants_backfill, is_wanted) != is_wanted;
        }
        self.criteria.is_some()
    }

    /// The number of seats that the queue should fill.
    pub(crate) fn backfill_seats(&self) -> usize {
        let seats = self.seats.filter(|_| self.wants_backfill).unwrap_or(0);
        seats.saturating_sub(self.players.len())
    }

    pub(crate) fn attributes(&self) -> Value {
        match &self.criteria {
            Some(criteria) if self.attributes.is_null() => {
                criteria.choose_attributes(&self.tickets, &Value::Null)
            }
            _ => self.attributes.clone(),
        }
    }

    pub(crate) fn team_count(&self) -> usize {
        self.criteria.as_ref().map_or(0, |it| it.teams)
    }

    /// What the match asks of a queue with these criteria.
    pub(crate) fn vacancy(&self, criteria: &Criteria) -> Option<Vacancy> {
        (self.backfill_seats() > 0 && self.criteria.as_ref() == Some(criteria)).then(|| Vacancy {
            tickets: self.seated_tickets(),
            free: self.backfill_seats(),
            attributes: self.attributes(),
            excluded: self.excluded.clone(),
        })
    }

    /// Keeps backfill from choosing a player.
    pub(crate) fn exclude(&mut self, player: &str) {
        if self.criteria.is_some() && !self.excluded.iter().any(|other| other == player) {
            if self.excluded.len() >= MAX_SEATS {
                self.excluded.remove(0);
            }
            self.excluded.push(player.to_owned());
            self.has_changed = true;
        }
    }

    /// Frees a seat at once. Returns whether the player had one.
    pub(crate) fn remove(&mut self, player: &str, should_notify: bool) -> bool {
        let had_seat = self.players.remove(player).is_some();
        if had_seat {
            self.exclude(player);
            self.removed.push((player.to_owned(), should_notify));
            self.has_changed = true;
            self.needs_expiry_check = true;
        }
        had_seat
    }

    /// Frees the seat of a player who has never joined.
    pub(in crate::actors) fn cancel_reservation(&mut self, player: &str) {
        if self.players.get(player).is_some_and(|it| !it.has_joined) {
            self.remove(player, self.is_group);
        }
    }

    /// Undoes [`admit`](Self::admit). Returns whether the ticket had seats.
    pub(crate) fn revoke(&mut self, ticket: &Ticket) -> bool {
        let had_seats = self.tickets.extract_if(.., |other| other == ticket).count() > 0;
        self.players
            .retain(|player, _| !(had_seats && ticket.players.contains(player)));
        had_seats
    }

    /// The tickets, without the players who have left.
    pub(super) fn seated_tickets(&self) -> Vec<Ticket> {
        let mut tickets = self.tickets.clone();
        tickets.retain_mut(|ticket| {
            ticket.players.retain(|player| self.contains(player));
            !ticket.players.is_empty()
        });
        tickets
    }

    /// Reserves seats for a backfill ticket that was chosen for the players `seated`. Returns
    /// whether the ticket has seats. Repeating the call changes nothing.
    pub(crate) fn admit(&mut self, seated: &[String], ticket: &Ticket) -> bool {
        let mut tickets = self.seated_tickets();
        if tickets.contains(ticket) {
            return true;
        }
        if !self.players.keys().eq(seated)
            || ticket.players.len() > self.backfill_seats()
            || ticket
                .players
                .iter()
                .any(|player| self.contains(player) || self.excluded.contains(player))
        {
            return false;
        }
        let seat = |player: &String| (player.clone(), SeatedPlayer::default());
        self.players.extend(ticket.players.iter().map(seat));
        tickets.push(ticket.clone());
        self.attributes = self.attributes();
        self.tickets = tickets;
        self.has_changed = true;
        self.needs_expiry_check = true;
        true
    }

    /// Returns whether the player has a seat.
    pub(crate) fn handle(&mut self, call: SeatCall, name: &str, now: Instant) -> bool {
        if matches!(call, SeatCall::Reserve | SeatCall::Join) && self.free_seats() > 0 {
            self.players.entry(name.to_owned()).or_default();
        }
        let Some(player) = self.players.get_mut(name) else {
            return false;
        };
        match call {
            SeatCall::Check => return true,
            SeatCall::Leave => player.reserved_until = Some(now),
            SeatCall::Reserve | SeatCall::Join => {
                *player = SeatedPlayer {
                    has_joined: player.has_joined || call == SeatCall::Join,
                    ..SeatedPlayer::default()
                };
                self.has_changed = true;
            }
        }
        self.needs_expiry_check = true;
        true
    }

    /// Records what is left of each reservation, for the last snapshot before a move.
    pub(in crate::actors) fn suspend_reservations(&mut self, now: Instant) {
        for player in self.players.values_mut() {
            if let Some(until) = player.reserved_until {
                player.reserved_ms = Some(until.saturating_duration_since(now).as_millis() as u64);
            }
        }
    }

    /// Frees the seats whose reservations have expired. Returns each player and whether to notify
    /// the actor.
    pub(in crate::actors) fn expire_reservations(
        &mut self,
        is_connected: impl Fn(&str) -> bool,
        now: Instant,
        join_timeout: Duration,
        reconnect_timeout: Duration,
    ) -> Vec<(String, bool)> {
        let reports_no_shows =
            self.is_group && self.players.values().any(|player| player.has_joined);
        let gone = self.players.extract_if(.., |name, player| {
            let grace = if let Some(remaining_ms) = player.reserved_ms.take() {
                self.has_changed = true;
                Duration::from_millis(remaining_ms)
            } else if player.has_joined {
                reconnect_timeout
            } else {
                join_timeout
            };
            player.reserved_until = player
                .reserved_until
                .or(now.checked_add(grace))
                .filter(|_| !is_connected(name));
            player.reserved_until.is_some_and(|until| until <= now)
        });
        let gone: Vec<_> = gone
            .map(|(name, player)| (name, player.has_joined || reports_no_shows))
            .collect();
        for (player, _) in &gone {
            self.exclude(player);
        }
        self.next_expiry = self
            .players
            .values()
            .filter_map(|player| player.reserved_until)
            .min();
        self.has_changed |= !gone.is_empty();
        self.needs_expiry_check = false;
        gone
    }
}

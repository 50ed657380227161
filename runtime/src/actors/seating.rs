//! Which players have a seat in a match. The match alone counts them, and they are a part of its save.
//!
//! A seated player has a row in a set, which belongs to a session on the player's node. While that row is missing, the
//! seat waits for the time to come back.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::wire::SeatCall;

/// Seats in one match. Each join saves them all.
pub(super) const MAX_SEATS: usize = 1000;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::struct_excessive_bools)] // each of their combinations occurs
pub(super) struct Seating {
    pub(super) pool: Option<String>,
    /// `None`: as many as may be.
    seats: Option<usize>,
    is_closed: bool,
    /// Whether a queue has chosen the players.
    is_group: bool,
    players: BTreeMap<String, Player>,
    /// Whether the save and the pool's list are behind.
    #[serde(skip)]
    pub(super) has_changed: bool,
    /// Whether a [review](Self::review) may find something.
    #[serde(skip)]
    pub(super) needs_review: bool,
    /// When the next seat stops waiting.
    #[serde(skip)]
    pub(super) due_at: Option<Instant>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Player {
    has_joined: bool,
    #[serde(skip)]
    awaited_until: Option<Instant>,
}

impl Seating {
    /// A new match of a pool, which waits for these players.
    pub(super) fn of_match(pool: &str, seats: usize, players: &[String], is_group: bool) -> Self {
        let players = players.iter().map(|player| (player.clone(), Player::default())).collect();
        Self {
            pool: Some(pool.to_owned()),
            seats: Some(seats),
            is_closed: is_group,
            is_group,
            players,
            ..Self::default()
        }
    }

    /// A save has the seats in its first line. The actor's own JSON follows, once it has run.
    pub(super) fn parse(save: &[u8]) -> serde_json::Result<(Self, Option<&[u8]>)> {
        let mut lines = save.splitn(2, |byte| *byte == b'\n');
        let seats = lines.next().filter(|line| !line.is_empty()).map(serde_json::from_slice).transpose()?;
        Ok((Self { needs_review: true, ..seats.unwrap_or_default() }, lines.next()))
    }

    /// The first line of a save.
    pub(super) fn line(&self) -> Vec<u8> {
        let is_unused = self.pool.is_none() && self.players.is_empty() && !self.is_closed;
        if is_unused { Vec::new() } else { serde_json::to_vec(self).expect("texts and numbers are JSON") }
    }

    pub(super) fn players(&self) -> Vec<String> {
        self.players.keys().cloned().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.players.is_empty()
    }

    pub(super) fn free(&self) -> usize {
        if self.is_closed { 0 } else { self.seats.unwrap_or(MAX_SEATS).saturating_sub(self.players.len()) }
    }

    pub(super) fn set_open(&mut self, is_open: bool) {
        self.has_changed |= std::mem::replace(&mut self.is_closed, !is_open) == is_open;
    }

    /// Returns whether the player has a seat.
    pub(super) fn handle(&mut self, call: SeatCall, name: &str, now: Instant) -> bool {
        if matches!(call, SeatCall::Reserve | SeatCall::Sit) && self.free() > 0 {
            self.players.entry(name.to_owned()).or_default();
        }
        let Some(player) = self.players.get_mut(name) else { return false };
        match call {
            SeatCall::Check => return true,
            SeatCall::Rise => player.awaited_until = Some(now),
            SeatCall::Reserve | SeatCall::Sit => {
                *player = Player { has_joined: player.has_joined || call == SeatCall::Sit, awaited_until: None };
                self.has_changed = true;
            }
        }
        self.needs_review = true;
        true
    }

    /// Frees the seats that have waited long enough. Returns their players, each with whether the actor must hear of
    /// it.
    pub(super) fn review(
        &mut self,
        is_there: impl Fn(&str) -> bool,
        now: Instant,
        comeback: Duration,
    ) -> Vec<(String, bool)> {
        let is_missed = self.is_group && self.players.values().any(|player| player.has_joined);
        let gone = self.players.extract_if(.., |name, player| {
            player.awaited_until = player.awaited_until.or(now.checked_add(comeback)).filter(|_| !is_there(name));
            player.awaited_until.is_some_and(|until| until <= now)
        });
        let gone: Vec<_> = gone.map(|(name, player)| (name, player.has_joined || is_missed)).collect();
        self.due_at = self.players.values().filter_map(|player| player.awaited_until).min();
        self.has_changed |= !gone.is_empty();
        self.needs_review = false;
        gone
    }
}

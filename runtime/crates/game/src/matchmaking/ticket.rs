//! What a caller gets back from a queue.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Ticket;

/// A match found by the queue. Each player connects to its `address`, or else
/// [`join`](crate::actors::Actors::join)s its actor within
/// [`JOIN_TIMEOUT`](crate::actors::Hosted::JOIN_TIMEOUT).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(alias = "MatchResult")]
pub struct Found {
    /// The id of the match.
    pub id: String,
    /// All players in the match, grouped by party.
    pub players: Vec<String>,
    /// The players of each team. A pool without [`teams`](super::Pool::teams) has one.
    #[serde(default)]
    pub teams: Vec<Vec<String>>,
    /// The match's value of each attribute that the pool compares, such as its region.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub attributes: Value,
    /// The address of its [game server](super::GameServer). A hosted actor has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// What the game server has [passed](super::Assignment::accept_with) to each of the caller's
    /// own players, such as a join token.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reservations: BTreeMap<String, Value>,
}

impl Found {
    pub(super) fn new(id: &str, tickets: &[Ticket], teams: usize, attributes: Value) -> Self {
        Self {
            id: id.to_owned(),
            players: tickets.iter().flat_map(|it| it.players.clone()).collect(),
            teams: players_by_team(tickets, teams),
            attributes,
            address: None,
            reservations: BTreeMap::new(),
        }
    }
}

pub(super) fn players_by_team(tickets: &[Ticket], count: usize) -> Vec<Vec<String>> {
    let team = |team| {
        let members = tickets.iter().filter(move |ticket| ticket.team == team);
        members.flat_map(|ticket| ticket.players.clone()).collect()
    };
    (0..count).map(team).collect()
}

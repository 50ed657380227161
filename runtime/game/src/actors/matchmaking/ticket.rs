//! What a caller passes to a queue, and what it gets back.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Ticket;
use crate::actors::json;
use headcount_rooms::Names;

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

impl Ticket {
    /// Creates a ticket for a party of one or more players.
    pub fn new(party: impl Names, rating: i32) -> Self {
        Self {
            players: party.names(),
            rating,
            ..Self::default()
        }
    }

    /// Sets an attribute to any value that serializes to JSON. If it does not, or contains an
    /// infinite or NaN float, submitting the ticket fails.
    #[must_use]
    pub fn attribute(mut self, name: impl AsRef<str>, value: impl Serialize) -> Self {
        if let Err(error) = set_attribute(&mut self.attributes, name.as_ref(), &value) {
            self.error = Some(error);
        }
        self
    }

    /// Sets how long the party has already waited, as in another pool. It keeps its
    /// place in the queue and its rating tolerance.
    #[must_use]
    pub fn waited(mut self, waited: Duration) -> Self {
        self.waited = waited;
        self
    }
}

pub(super) fn set_attribute(
    attributes: &mut Value,
    name: &str,
    value: &impl Serialize,
) -> Result<(), String> {
    let mut value = json::to_value(value)
        .map_err(|error| format!("the attribute {name:?} is invalid: {error}"))?;
    // A later check reports attributes that are not an object.
    if attributes.is_null() || attributes.is_object() {
        normalize_numbers(&mut value);
        attributes[name] = value;
    }
    Ok(())
}

/// Turns whole floats into integers, so that Rust's `2.0` equals JavaScript's `2`.
pub(super) fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Value::Number(number) => {
            let is_whole = |float: &f64| float.fract() == 0.0 && float.abs() < 2_f64.powi(53);
            if let Some(float) = number.as_f64().filter(is_whole) {
                *number = (float as i64).into();
            }
        }
        _ => {}
    }
}

//! Tickets, the criteria of a pool, and the lineups that a game's rule judges.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A party's request for a match: its players, its rating and the game's own attributes.
///
/// # Examples
/// ```
/// use headcount::actors::Ticket;
///
/// let ticket = Ticket::new(["ann", "bob"], 1510)
///     .attribute("mode", "capture")
///     .attribute("regions", ["eu", "us"]);
/// assert_eq!(ticket.attributes["mode"], "capture");
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Ticket {
    /// The party. Its players are placed in the same team.
    pub players: Vec<String>,
    /// The rating of each of the party's players, such as their average.
    pub rating: i32,
    /// A JSON object. Indexing it with a name that it lacks gives `Null`.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub attributes: Value,
    /// How long the party has waited.
    pub waited: Duration,
    /// The party's team, counted from 0. It is set in the tickets that a match receives.
    pub team: usize,
    /// Why an attribute could not be set. It is reported when the ticket is submitted.
    #[serde(skip)]
    pub(crate) error: Option<String>,
}

/// What the callers of a pool must agree on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Criteria {
    pub(crate) seats: usize,
    pub(crate) teams: usize,
    /// The attributes whose values must be equal, sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) equal: Vec<String>,
    /// The attributes whose lists must have an element in common, sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) overlapping: Vec<String>,
    /// The name of the game's rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule: Option<String>,
    /// How many players are enough once one of them has waited how long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) minimum: Option<(usize, Duration)>,
    /// How long the players have to accept a match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ready_check: Option<Duration>,
}

/// A proposed match, which a game's rule accepts or rejects. It may still have free seats.
#[derive(Debug)]
pub struct Lineup<'a> {
    pub(super) teams: Vec<Vec<&'a Ticket>>,
    pub(super) is_full: bool,
    pub(super) waited: Duration,
}

/// The elements of an attribute that is used as a set. A single value is a set of one.
pub(crate) fn elements(attribute: &Value) -> &[Value] {
    match attribute {
        Value::Array(elements) => elements,
        Value::Null => &[],
        value => std::slice::from_ref(value),
    }
}

/// Whether a server's attribute allows a match with this value. A missing one allows any.
pub(super) fn allows(attribute: &Value, value: &Value) -> bool {
    attribute.is_null() || attribute == value || elements(attribute).contains(value)
}

impl Criteria {
    pub(crate) fn new(seats: usize) -> Self {
        Self {
            seats,
            ..Self::default()
        }
    }

    /// The names of the compared attributes.
    pub(crate) fn compared(&self) -> impl Iterator<Item = &String> {
        self.equal.iter().chain(&self.overlapping)
    }

    /// Chooses a match's value of each compared attribute: the first that suits all its tickets and
    /// its server.
    pub(crate) fn choose_attributes(&self, tickets: &[Ticket], server: &Value) -> Value {
        let mut chosen = Value::Null;
        let Some(first) = tickets.first() else {
            return chosen;
        };
        for name in &self.equal {
            chosen[name] = first.attributes[name].clone();
        }
        for name in self
            .overlapping
            .iter()
            .filter(|name| !self.equal.contains(name))
        {
            let mut shared = elements(&first.attributes[name]).iter().filter(|value| {
                tickets
                    .iter()
                    .all(|it| elements(&it.attributes[name]).contains(value))
            });
            chosen[name] = shared
                .find(|value| allows(&server[name], value))
                .cloned()
                .into();
        }
        chosen
    }

    pub(crate) fn team_size(&self) -> usize {
        self.seats / self.teams
    }
}

impl Default for Criteria {
    fn default() -> Self {
        Self {
            seats: 0,
            teams: 1,
            equal: Vec::new(),
            overlapping: Vec::new(),
            rule: None,
            minimum: None,
            ready_check: None,
        }
    }
}

impl<'a> Lineup<'a> {
    /// The tickets of each team. A team may still be empty.
    pub fn teams(&self) -> &[Vec<&'a Ticket>] {
        &self.teams
    }

    /// The tickets of all teams.
    pub fn tickets(&self) -> impl Iterator<Item = &'a Ticket> {
        self.teams.iter().flatten().copied()
    }

    /// Whether the match would start with these tickets: every seat is taken, or it starts with
    /// fewer players after a wait.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// The waiting time of the oldest ticket that the matchmaker is trying to place. A rule can use
    /// it to relax over time.
    pub fn waited(&self) -> Duration {
        self.waited
    }
}

//! Tickets, the criteria of a pool, and the lineups that a game's rule judges.

use std::time::Duration;

use headcount_presence::Names;
use headcount_rpc::json;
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
pub struct Criteria {
    pub seats: usize,
    pub teams: usize,
    /// The attributes whose values must be equal, sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub equal: Vec<String>,
    /// The attributes whose lists must have an element in common, sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overlapping: Vec<String>,
    /// The name of the game's rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// How many players are enough once one of them has waited how long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minimum: Option<(usize, Duration)>,
    /// How long the players have to accept a match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_check: Option<Duration>,
}

/// A proposed match, which a game's rule accepts or rejects. It may still have free seats.
#[derive(Debug)]
pub struct Lineup<'a> {
    pub(crate) teams: Vec<Vec<&'a Ticket>>,
    pub(crate) is_full: bool,
    pub(crate) waited: Duration,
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

/// Why an attribute of a ticket could not be set.
pub fn attribute_error(ticket: &Ticket) -> Option<&String> {
    ticket.error.as_ref()
}

/// Sets an attribute of a ticket or a server.
pub fn set_attribute(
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
pub fn normalize_numbers(value: &mut Value) {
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

/// The elements of an attribute that is used as a set. A single value is a set of one.
pub fn elements(attribute: &Value) -> &[Value] {
    match attribute {
        Value::Array(elements) => elements,
        Value::Null => &[],
        value => std::slice::from_ref(value),
    }
}

/// Whether a server's attribute allows a match with this value. A missing one allows any.
pub(crate) fn allows(attribute: &Value, value: &Value) -> bool {
    attribute.is_null() || attribute == value || elements(attribute).contains(value)
}

impl Criteria {
    pub fn new(seats: usize) -> Self {
        Self {
            seats,
            ..Self::default()
        }
    }

    /// The names of the compared attributes.
    pub fn compared(&self) -> impl Iterator<Item = &String> {
        self.equal.iter().chain(&self.overlapping)
    }

    /// Chooses a match's value of each compared attribute: the first that suits all its tickets and
    /// its server.
    pub fn choose_attributes(&self, tickets: &[Ticket], server: &Value) -> Value {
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

    pub fn team_size(&self) -> usize {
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

//! The messages between a player's node and a matchmaker, and the checks that both apply to them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::grouping::{Criteria, Ticket, attribute_error, elements};
use actix::Message;
use headcount_cluster::{NodeId, WallMs};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Found;
use crate::actors::error::{check_name, excerpt};
use crate::actors::seats::seat_assignment::MAX_SEATS;
use crate::actors::{ActorError, json};

/// How long a ticket's final offer is kept for its resubmission.
pub(super) const OFFER_TTL: Duration = Duration::from_mins(1);

/// The maximum size of a ticket's attributes as JSON.
const MAX_ATTRIBUTE_BYTES: usize = 1024;

/// The maximum size of the attributes of a whole match, which are part of each of its snapshots.
const MAX_MATCH_ATTRIBUTE_BYTES: usize = 256 << 10;

/// The maximum nesting of a ticket's attributes. JSON parsers refuse very deep values.
const MAX_ATTRIBUTE_DEPTH: usize = 16;

/// The maximum number of `equal` and `overlapping` attributes of a pool.
pub(super) const MAX_COMPARED_ATTRIBUTES: usize = 16;

/// The maximum product of the lengths of a ticket's `overlapping` lists. The ticket is indexed once
/// for each combination.
const MAX_COMBINATIONS: usize = 64;

/// The most that a ticket is credited for its way to the matchmaker. It limits the effect of a wrong
/// clock.
const MAX_TRANSIT: Duration = Duration::from_secs(5);

const READY_CHECK_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_mins(10);

/// Requests a seat. The reply is `None` if the caller should retry.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Option<Reservation>")]
pub(super) struct Reserve {
    pub(super) player: String,
    pub(super) seats: usize,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Reservation {
    /// The id of a match that has reserved a seat for the player.
    Match(String),
    Refused {
        reason: String,
    },
}

/// Puts a ticket in the queue, or keeps it there.
#[derive(Clone, Message, Serialize, Deserialize)]
#[rtype(result = "Offer")]
pub(super) struct Enqueue {
    pub(super) id: String,
    pub(super) node: NodeId,
    #[serde(flatten)]
    pub(super) ticket: Arc<Ticket>,
    #[serde(flatten)]
    pub(super) criteria: Criteria,
    pub(super) widening: (u32, u32),
    /// The part of the ticket's waiting time that it brought from an earlier call.
    pub(super) credit: Duration,
    pub(super) is_exclusive: bool,
    /// Orders exclusive tickets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) timestamp: Option<u64>,
    /// Whether it only asks to be admitted, and must not be matched yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_tentative: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) max_tolerance: Option<u32>,
    /// The ready check that the ticket's node knows of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) known_check: Option<String>,
    /// The Unix time up to which the ticket's waiting time is counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sent_at_ms: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Offer {
    Match(Found),
    NotYet,
    Replaced,
    Refused(String),
    /// Like `NotYet`, while the party must accept a match.
    ReadyCheck {
        id: String,
        time_left: Duration,
    },
    Cancelled {
        player: String,
    },
    Declined {
        players: Vec<String>,
    },
    /// Like `NotYet`, for a tentative ticket that has entered the queue.
    Admitted,
}

/// A player's answer to a ready check, or request to leave the queue. The reply is whether it took
/// effect, or `None` if the caller should retry.
#[derive(Clone, Message, Serialize, Deserialize)]
#[rtype(result = "Option<bool>")]
pub(super) struct Answer {
    pub(super) ticket: String,
    pub(super) player: String,
    pub(super) is_ready: bool,
}

/// Says that a ticket's caller has stopped waiting.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
pub(super) struct Cancel {
    pub(super) ticket: String,
}

impl Enqueue {
    /// Counts the time on its way as waiting time. That includes the start of its matchmaker, which
    /// would otherwise decide the order between pools.
    pub(super) fn credit_transit(&mut self, now: WallMs) {
        let transit_ms = self.sent_at_ms.map_or(0, |at| now.0.saturating_sub(at));
        let transit = Duration::from_millis(transit_ms).min(MAX_TRANSIT);
        self.credit = self.credit.saturating_add(transit);
        let ticket = Arc::make_mut(&mut self.ticket);
        ticket.waited = ticket.waited.saturating_add(transit);
    }

    pub(super) fn check(&self) -> Result<(), ActorError> {
        check_party(&self.ticket.players, self.criteria.seats)?;
        check_criteria(&self.criteria)?;
        let size = self.ticket.players.len();
        let team_size = self.criteria.team_size();
        if size > team_size {
            return Err(ActorError::invalid(format!(
                "a party of {size} does not fit in a team of {team_size}"
            )));
        }
        check_attributes(&self.ticket, &self.criteria).map_err(ActorError::invalid)
    }
}

pub(super) fn check_party(party: &[String], seats: usize) -> Result<(), ActorError> {
    let size = party.len();
    if seats > MAX_SEATS || !(1..=seats).contains(&size) {
        return Err(ActorError::invalid(format!(
            "a party of {size} requested a match of {seats}; a match must have 1 to {MAX_SEATS} \
             seats, and a party at least 1 player and no more players than seats"
        )));
    }
    (party.iter()).try_for_each(|player| check_name("the player name", player))?;
    if BTreeSet::from_iter(party).len() < size {
        return Err(ActorError::invalid("a player is listed twice in the party"));
    }
    Ok(())
}

fn check_criteria(criteria: &Criteria) -> Result<(), ActorError> {
    let Criteria { seats, teams, .. } = criteria;
    if !seats.is_multiple_of(*teams) {
        return Err(ActorError::invalid(format!(
            "{seats} seats cannot be divided into {teams} teams of equal size"
        )));
    }
    if let Some((players, _)) = criteria.minimum
        && !((1..=*seats).contains(&players) && players.is_multiple_of(*teams))
    {
        return Err(ActorError::invalid(format!(
            "a minimum of {players} players must be from 1 to the {seats} seats, and a multiple of \
             the {teams} teams"
        )));
    }
    if let Some(timeout) = criteria
        .ready_check
        .filter(|it| !READY_CHECK_TIMEOUTS.contains(it))
    {
        return Err(ActorError::invalid(format!(
            "a ready check of {timeout:?} is out of range; give the players 100 ms to 10 minutes"
        )));
    }
    let compared = criteria.compared().count();
    if compared > MAX_COMPARED_ATTRIBUTES {
        return Err(ActorError::invalid(format!(
            "the pool compares at least {compared} attributes, but the limit is \
             {MAX_COMPARED_ATTRIBUTES}"
        )));
    }
    (criteria.rule.iter()).try_for_each(|rule| check_name("the rule name", rule))
}

fn check_attributes(ticket: &Ticket, criteria: &Criteria) -> Result<(), String> {
    let attributes = &ticket.attributes;
    if let Some(error) = attribute_error(ticket) {
        return Err(error.clone());
    }
    check_object("a ticket's attributes", attributes, criteria.seats)?;
    let mut equal = criteria.equal.iter();
    let mut overlapping = criteria.overlapping.iter();
    if let Some(name) = equal
        .find(|name| attributes[name].is_null())
        .or_else(|| overlapping.find(|name| elements(&attributes[name]).is_empty()))
    {
        return Err(format!(
            "the pool compares the attribute {:?}, but the ticket has no value for it",
            excerpt(name)
        ));
    }
    let lengths = (criteria.overlapping.iter()).map(|name| elements(&attributes[name]).len());
    let combinations = lengths.fold(1, usize::saturating_mul);
    if combinations > MAX_COMBINATIONS {
        return Err(format!(
            "the ticket's overlapping lists have {combinations} combinations, but the limit is \
             {MAX_COMBINATIONS}"
        ));
    }
    Ok(())
}

/// Checks the game's own values, of which a match stores up to `count`.
pub(super) fn check_object(what: &str, value: &Value, count: usize) -> Result<(), String> {
    if !value.is_null() && !value.is_object() {
        return Err(format!("{what} must be a JSON object"));
    }
    check_size(
        what,
        value,
        MAX_ATTRIBUTE_BYTES.min(MAX_MATCH_ATTRIBUTE_BYTES / count),
    )
}

pub(super) fn check_size(what: &str, value: &Value, limit: usize) -> Result<(), String> {
    if is_deeper_than(value, MAX_ATTRIBUTE_DEPTH) {
        return Err(format!(
            "{what} may be nested at most {MAX_ATTRIBUTE_DEPTH} levels deep"
        ));
    }
    match json::encode(value)?.len() {
        bytes if bytes > limit => Err(format!(
            "the JSON of {what} has {bytes} bytes, but the limit is {limit}"
        )),
        _ => Ok(()),
    }
}

fn is_deeper_than(value: &Value, levels: usize) -> bool {
    let is_deeper = |inner| is_deeper_than(inner, levels - 1);
    match value {
        Value::Array(elements) => levels == 0 || elements.iter().any(is_deeper),
        Value::Object(fields) => levels == 0 || fields.values().any(is_deeper),
        _ => false,
    }
}

/// The error for a caller whose criteria differ from those in use.
pub(super) fn disagreement(pool: &str, in_use: &Criteria, requested: &Criteria) -> String {
    let describe = |criteria: &Criteria| match criteria {
        Criteria { seats, .. } if *criteria == Criteria::new(*seats) => format!("{seats} seats"),
        Criteria {
            seats,
            teams,
            equal,
            overlapping,
            rule,
            minimum,
            ready_check,
        } => format!(
            "{seats} seats (teams: {teams}, equal: {equal:?}, overlapping: {overlapping:?}, rule: \
             {}, minimum: {}, ready check: {})",
            rule.as_deref().unwrap_or("none"),
            minimum.map_or("none".to_owned(), |(players, after)| format!(
                "{players} after {after:?}"
            )),
            ready_check.map_or("none".to_owned(), |timeout| format!("{timeout:?}")),
        ),
    };
    format!(
        "the pool {pool:?} is in use with {}, but this call requested {}; use the same options in \
         all callers, or another pool name",
        describe(in_use),
        describe(requested)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(criteria: Criteria, ticket: Ticket) -> Result<(), String> {
        let request = Enqueue {
            id: "1".to_owned(),
            node: NodeId::new("a").unwrap(),
            ticket: Arc::new(ticket),
            criteria,
            widening: (50, 25),
            credit: Duration::ZERO,
            is_exclusive: false,
            timestamp: None,
            is_tentative: false,
            max_tolerance: None,
            known_check: None,
            sent_at_ms: None,
        };
        request.check().map_err(|error| error.to_string())
    }

    fn ann() -> Ticket {
        Ticket::new("ann", 0)
    }

    #[test]
    fn a_match_that_release_0_1_2_stored_is_read() {
        let offer = json!({ "Match": { "id": "m", "players": ["ann"] } });
        assert!(matches!(serde_json::from_value(offer), Ok(Offer::Match(_))));
    }

    #[test]
    fn each_limit_holds_at_its_bound_and_fails_just_beyond_it() {
        let bytes = |seats, bytes: usize| {
            let filler = "x".repeat(bytes - r#"{"a":""}"#.len());
            check(Criteria::new(seats), ann().attribute("a", filler))
        };
        let depth = |levels| {
            let value = (1..levels).fold(json!(1), |inner, _| json!([inner]));
            check(Criteria::new(2), ann().attribute("a", value))
        };
        let compared = |count: usize| {
            let mut criteria = Criteria::new(2);
            criteria.equal = (0..count).map(|at| at.to_string()).collect();
            let ticket = (criteria.equal.iter()).fold(ann(), |it, name| it.attribute(name, 1));
            check(criteria, ticket)
        };
        let combinations = |a: u8, b: u8| {
            let mut criteria = Criteria::new(2);
            criteria.overlapping = vec!["a".into(), "b".into()];
            let ticket = ann().attribute("a", (0..a).collect::<Vec<_>>());
            check(criteria, ticket.attribute("b", (0..b).collect::<Vec<_>>()))
        };
        let teams = |teams, party: &[&str]| {
            let mut criteria = Criteria::new(4);
            criteria.teams = teams;
            check(criteria, Ticket::new(party, 0))
        };
        let float = |value: f64| check(Criteria::new(2), ann().attribute("a", [value]));
        let minimum = |players| {
            check(
                Criteria {
                    teams: 2,
                    minimum: Some((players, Duration::ZERO)),
                    ..Criteria::new(4)
                },
                ann(),
            )
        };
        let ready = |ms| {
            check(
                Criteria {
                    ready_check: Some(Duration::from_millis(ms)),
                    ..Criteria::new(4)
                },
                ann(),
            )
        };
        for (within, beyond, expected) in [
            (minimum(2), minimum(0), "minimum of 0"),
            (minimum(2), minimum(3), "minimum of 3"),
            (minimum(4), minimum(6), "minimum of 6"),
            (ready(100), ready(99), "out of range"),
            (ready(600_000), ready(600_001), "out of range"),
            (bytes(2, 1024), bytes(2, 1025), "the limit is 1024"),
            (bytes(1000, 262), bytes(1000, 263), "the limit is 262"),
            (depth(16), depth(17), "16 levels"),
            (compared(16), compared(17), "17 attributes"),
            (combinations(8, 8), combinations(5, 13), "65 combinations"),
            (combinations(1, 1), combinations(1, 0), "no value"),
            (teams(1, &["a"]), teams(0, &["a"]), "into 0 teams"),
            (teams(4, &["a"]), teams(3, &["a"]), "into 3 teams"),
            (teams(2, &["a", "b"]), teams(4, &["a", "b"]), "a team of 1"),
            (float(f64::MAX), float(f64::NAN), "NaN"),
        ] {
            assert_eq!(within, Ok(()));
            assert!(beyond.clone().unwrap_err().contains(expected), "{beyond:?}");
        }
    }

    #[test]
    fn a_whole_float_equals_its_integer() {
        assert_eq!(ann().attribute("a", [2.0]), ann().attribute("a", [2]));
    }
}

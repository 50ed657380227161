//! Detached tickets: those of Redis clients, which belong to no call and no connection.
//!
//! The client repeats its command, on any node, to keep the ticket alive and to read its state. The
//! first node submits the ticket. If that submission disappears, the node that gets the next
//! command continues it under the same id, so the ticket keeps its place and gets one match. In
//! between it is *orphaned*, and its players are still queued.
//!
//! The ticket's record is a hash, so that renewals and the outcome do not overwrite each other.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::sleep;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::DETACHED_PREFIX;
use serde_json::json;

use super::cancellation;
use super::client::MatchmakerRef;
use super::status::{self, Refusal, TicketEntry};
use super::submission::Submission;
use crate::actors::placement::kind::ActorKind;
use crate::actors::{ActorError, json};
use crate::matchmaking::protocol::Enqueue;
use crate::matchmaking::servers::PROPOSAL_TTL;
use crate::matchmaking::{Found, MatchStatus};

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The checks without a renewal after which a ticket leaves the queue: ten seconds. They are
/// counted, so that a pause of this node is not blamed on the client.
const MAX_IDLE_CHECKS: u32 = 40;
const MAX_IDLE_TIME: Duration = CHECK_INTERVAL.saturating_mul(MAX_IDLE_CHECKS);

#[derive(Clone)]
struct Record {
    kind: Arc<ActorKind>,
    key: String,
}

/// Starts, continues or renews a ticket, and returns its state as JSON.
pub(in crate::matchmaking) async fn poll(
    matchmaker: MatchmakerRef,
    request: Enqueue,
) -> Result<String, ActorError> {
    let kind = Arc::clone(&matchmaker.kind);
    let record = Record::new(&kind, &request.id);
    // The outcome is written before the entry is removed.
    let entry = TicketEntry::find(&kind, &request.ticket.players[0], &request.id)?;
    if let Some(outcome) = record.get("outcome") {
        return Ok(outcome);
    }
    let now = kind.services.store.now().0;
    record.set("renewed", &now.to_string())?;
    if let Some(entry) = entry {
        return Ok(json::record(&entry.status(&kind)));
    }
    let since: Option<u64> = record.get("since").and_then(|it| it.parse().ok());
    let age = since.map(|since| Duration::from_millis(now.saturating_sub(since)));
    let pool = matchmaker.pool().to_owned();
    let is_reused = since.is_none() && cancellation::forget(&kind, &request.id);
    let mut submission = Submission::new(matchmaker, request, age)?;
    submission.is_resumable = true;
    record.set("since", &since.unwrap_or(now).to_string())?;
    record.set("owner", &submission.token)?;
    let queued = json::record(&MatchStatus::Queued { pool: pool.clone() });
    submission.spawn(async move |submission| {
        if is_reused {
            record.kind.replicate().await;
        }
        record.run(submission, pool).await;
    });
    // The client's next command may reach another node.
    kind.services.store.wait_briefly_for_replication().await;
    Ok(queued)
}

/// The pool of an orphaned ticket, for a player whose status lists no ticket.
pub(super) fn orphaned_pool(kind: &Arc<ActorKind>, player: &str) -> Result<Option<String>, Error> {
    let is_alive = |ticket: &str| {
        let record = Record::new(kind, ticket);
        let renewed = record.get("renewed").and_then(|it| it.parse::<u64>().ok());
        let silence = |at: u64| Duration::from_millis(at.abs_diff(kind.services.store.now().0));
        renewed.is_some_and(|at| silence(at) < MAX_IDLE_TIME) && record.get("outcome").is_none()
    };
    let mut open = cancellation::open_tickets(kind, player)?.into_iter();
    Ok(open.find_map(|(ticket, pool)| is_alive(&ticket).then_some(pool)))
}

/// Ends a ticket that has no submission, if it is a detached one.
pub(in crate::matchmaking) fn record_cancellation(
    kind: &Arc<ActorKind>,
    ticket: &str,
    player: &str,
) {
    let record = Record::new(kind, ticket);
    let player = player.to_owned();
    if record.get("since").is_some()
        && record.get("outcome").is_none()
        && let Ok(outcome) = describe(Err(ActorError::Cancelled { player }))
    {
        // If this fails, the next command asks the matchmaker.
        drop(record.set("outcome", &outcome));
    }
}

impl Record {
    fn new(kind: &Arc<ActorKind>, ticket: &str) -> Self {
        Self {
            key: kind.key(DETACHED_PREFIX, ticket),
            kind: Arc::clone(kind),
        }
    }

    async fn run(&self, submission: &mut Submission, pool: String) {
        let token = submission.token.clone();
        let outcome = tokio::select! {
            biased;
            is_taken_over = self.abandoned(&token) => {
                submission.cancels = !is_taken_over;
                return;
            }
            outcome = submission.run() => outcome,
        };
        if let Some(refusal) = (outcome.as_ref().err()).and_then(|error| refusal(pool, error)) {
            status::record_refusal(&self.kind, &submission.request.ticket.players, &refusal);
        }
        match describe(outcome) {
            // If this fails, the next command asks the matchmaker again.
            Ok(outcome) => submission.is_resumable = self.set("outcome", &outcome).is_err(),
            Err(_) => submission.cancels = false,
        }
    }

    /// Returns true once another submission has taken over, and false once the client is silent.
    async fn abandoned(&self, token: &str) -> bool {
        let mut renewed = None;
        let mut idle_checks = 0;
        while idle_checks < MAX_IDLE_CHECKS {
            if self.get("owner").is_some_and(|owner| owner != token) {
                return true;
            }
            let previous = std::mem::replace(&mut renewed, self.get("renewed"));
            idle_checks = if previous == renewed {
                idle_checks + 1
            } else {
                0
            };
            sleep(CHECK_INTERVAL).await;
        }
        false
    }

    fn get(&self, field: &str) -> Option<String> {
        let value = self.kind.services.store.hget(&self.key, field).ok()??;
        String::from_utf8(value.into()).ok()
    }

    fn set(&self, field: &str, value: &str) -> Result<(), Error> {
        let store = &self.kind.services.store;
        store.hset(&self.key, field, value)?;
        store
            .expire(&self.key, PROPOSAL_TTL.as_secs() as i64)
            .map(drop)
    }
}

/// Returns `None` if a player has ended the ticket, or another node can continue it.
fn refusal(pool: String, error: &ActorError) -> Option<Refusal> {
    let is_by_player = matches!(
        error,
        ActorError::Cancelled { .. } | ActorError::Declined { .. } | ActorError::Replaced
    );
    let code = error.code().ok().filter(|_| !is_by_player)?;
    Some(Refusal {
        pool,
        code: code.to_owned(),
        message: error.to_string(),
    })
}

/// Returns a ticket's final state as JSON. Fails with an error of this node, after which another
/// can continue the ticket.
pub(in crate::matchmaking) fn describe(
    outcome: Result<Found, ActorError>,
) -> Result<String, Error> {
    let error = match outcome {
        Ok(found) => return Ok(json::record(&MatchStatus::Matched(found))),
        Err(error) => error,
    };
    let code = error.code().map_err(Error::clone)?;
    let mut failed = json!({ "state": "failed", "code": code, "message": error.to_string() });
    if let ActorError::Declined { players } = error {
        failed["players"] = players.into();
    }
    Ok(failed.to_string())
}

//! Player status: what any node can read of a player's ticket, match and result.
//!
//! A player has two keys. One has an ephemeral entry for each waiting ticket. The other names the
//! latest match, whose players and result are stored once for all. A ticket's node writes the
//! second before it removes its entry, so a matched player is never idle in between.
//!
//! Matches write the second key too, and may finish in any order. A third key, which only tickets
//! write, therefore says which match the player's latest ticket has got.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor::{self, timeout};
use headcount_cluster::platform::sync_stream::SyncStream;
use headcount_locks::store::Store;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{RESULT_PREFIX, STATUS_PREFIX};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use super::detached;
use crate::actors::placement::kind::ActorKind;
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::{ActorError, json};
use crate::key_listener::Listener;
use crate::matchmaking::Found;
use crate::matchmaking::protocol::check_size;
use crate::matchmaking::servers::{MATCH_TTL, MatchRecord};
use crate::matchmaking::stats::milliseconds;

const RESULT_TTL: Duration = Duration::from_hours(1);
pub(in crate::matchmaking) const MAX_RESULT_BYTES: usize = 64 << 10;

/// How long a follower waits for a match that its replica lacks, and how often it looks meanwhile.
const REPLICATION_WAIT: Duration = Duration::from_secs(1);
const REPLICATION_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often a follower checks whether a match has appeared later, or its server has vanished.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Where a player is on the way from the queue to a result.
///
/// It serializes to a flat object for a game's client, such as
/// `{"state": "readyCheck", "pool": "ranked", "timeLeft": 19980}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(
    tag = "state",
    rename_all = "camelCase",
    rename_all_fields = "camelCase"
)]
#[non_exhaustive]
pub enum MatchStatus {
    /// The player has no ticket, no match from a queue, and no recent result.
    Idle,
    /// The player's party is waiting.
    #[non_exhaustive]
    Queued {
        /// The name of the pool.
        pool: String,
    },
    /// A match is found, and starts if all players [`accept`](crate::matchmaking::Matchmaking::accept).
    #[non_exhaustive]
    ReadyCheck {
        /// The name of the pool.
        pool: String,
        /// How long the player has to answer.
        #[serde(with = "milliseconds")]
        time_left: Duration,
    },
    /// The player has a seat in this match.
    ///
    /// The status lasts until the seat is lost, the match ends or the player queues again, and for
    /// at most a day.
    Matched(Found),
    /// The player's last match has stored a result within the last hour. A player who has lost the
    /// seat gets it too, unless that player has queued again, or backfill has added a ticket since.
    #[non_exhaustive]
    Finished {
        /// The id of the match.
        id: String,
        /// What the game has stored.
        result: Value,
    },
}

/// A player's status and its changes. A slow reader gets only the latest status.
#[must_use = "the player is followed only until this is dropped"]
pub struct MatchStatuses(SyncStream<ClientStatus>);

/// A waiting ticket, in the key of each of its players.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::matchmaking) struct TicketEntry {
    pub(in crate::matchmaking) ticket: String,
    pub(in crate::matchmaking) pool: String,
    /// The Unix time at which its ready check ends.
    pub(super) ready_by_ms: Option<u64>,
    /// That of an exclusive ticket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::matchmaking) timestamp: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct LatestMatch {
    id: String,
    reservation: Option<Value>,
    has_result: bool,
    /// Whether its writer knew it as the match of the player's latest ticket. It is then void once
    /// there is a later ticket, as from the other side of a partition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_conditional: bool,
}

/// What a player's latest ticket has got.
#[derive(Default, Serialize, Deserialize)]
struct LatestTicket {
    found: Option<LatestMatch>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refused: Option<Refusal>,
}

/// Why a detached ticket was refused. It has no caller that could receive an error.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::matchmaking) struct Refusal {
    pub(in crate::matchmaking) pool: String,
    pub(super) code: String,
    pub(in crate::matchmaking) message: String,
}

/// A status as Redis clients and Node.js get it.
#[derive(Serialize)]
pub(in crate::matchmaking) struct ClientStatus {
    #[serde(flatten)]
    status: MatchStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<Refusal>,
}

/// A status, with what a follower needs to know about it.
struct Reading {
    status: MatchStatus,
    /// The ticket behind `Queued` or `ReadyCheck`.
    entry: Option<TicketEntry>,
    /// Whether `Queued` is due to an orphaned ticket, whose end changes none of the player's keys.
    is_orphaned: bool,
    /// Whether the player's match has ended, or has not been replicated yet.
    lacks_match: bool,
    refused: Option<Refusal>,
}

struct Follower {
    kind: Arc<ActorKind>,
    player: String,
    listener: Listener,
    reported: Option<Reading>,
}

fn tickets_key(kind: &ActorKind, player: &str) -> String {
    [STATUS_PREFIX, &kind.name, ":tickets:", player].concat()
}

fn match_key(kind: &ActorKind, player: &str) -> String {
    [STATUS_PREFIX, &kind.name, ":match:", player].concat()
}

fn latest_ticket_key(kind: &ActorKind, player: &str) -> String {
    [STATUS_PREFIX, &kind.name, ":latest:", player].concat()
}

impl TicketEntry {
    pub(super) fn write(
        &self,
        kind: &ActorKind,
        session: &Store,
        field: &str,
        players: &[String],
    ) -> Result<(), Error> {
        let entry = json::record(self);
        for player in players {
            session.hset(tickets_key(kind, player), field, &entry)?;
        }
        Ok(())
    }

    pub(in crate::matchmaking) fn all(kind: &ActorKind, player: &str) -> Result<Vec<Self>, Error> {
        let mut fields = kind.services.store.hgetall(tickets_key(kind, player))?;
        fields.sort();
        Ok(fields
            .iter()
            .filter_map(|(_, json)| serde_json::from_slice(json).ok())
            .collect())
    }

    pub(in crate::matchmaking) fn find(
        kind: &ActorKind,
        player: &str,
        ticket: &str,
    ) -> Result<Option<Self>, Error> {
        Ok(Self::all(kind, player)?
            .into_iter()
            .find(|it| it.ticket == ticket))
    }

    pub(in crate::matchmaking) fn status(&self, kind: &ActorKind) -> MatchStatus {
        let pool = self.pool.clone();
        let now = kind.services.store.now();
        match self.ready_by_ms {
            Some(at) => MatchStatus::ReadyCheck {
                pool,
                time_left: Duration::from_millis(at.saturating_sub(now.0)),
            },
            None => MatchStatus::Queued { pool },
        }
    }
}

/// Keeps an earlier match from showing again when a new ticket is cancelled.
pub(super) fn forget_matches(kind: &ActorKind, players: &[String]) {
    for player in players {
        LatestTicket::default().write(kind, player);
        kind.delete_record(&match_key(kind, player));
    }
}

/// Shows a refusal to those players whom no other ticket has got a match, until they queue again.
pub(super) fn record_refusal(kind: &ActorKind, players: &[String], refusal: &Refusal) {
    for player in players {
        let mut latest = LatestTicket::read(kind, player).unwrap_or_default();
        if latest.found.is_none() {
            latest.refused = Some(refusal.clone());
            latest.write(kind, player);
        }
    }
}

pub(super) fn enter_match(kind: &ActorKind, players: &[String], found: &Found) {
    for player in players {
        let latest = LatestMatch {
            id: found.id.clone(),
            reservation: found.reservations.get(player).cloned(),
            has_result: false,
            is_conditional: false,
        };
        // Errors are ignored here: a node that is full logs that itself.
        drop(kind.write_record(&match_key(kind, player), &latest, MATCH_TTL));
        LatestTicket {
            found: Some(latest),
            refused: None,
        }
        .write(kind, player);
    }
}

pub(crate) fn leave_match(kind: &ActorKind, player: &str, id: &str) {
    // A short match can have its result before the ticket's node has named the match.
    if LatestMatch::read(kind, player).is_some_and(|it| it.id == id && !it.has_result)
        && kind.services.store.exists(kind.key(RESULT_PREFIX, id)) == Ok(0)
    {
        kind.delete_record(&match_key(kind, player));
    }
}

/// Stores a result, and shows it to those of the match's players who have not moved on.
pub(crate) fn set_result(
    kind: &ActorKind,
    id: &str,
    seating: &Seating,
    result: &impl Serialize,
) -> Result<(), ActorError> {
    let result = json::to_value(result)
        .map_err(|error| ActorError::invalid(format!("the result is invalid: {error}")))?;
    check_size("a result", &result, MAX_RESULT_BYTES).map_err(ActorError::invalid)?;
    kind.write_record(&kind.key(RESULT_PREFIX, id), &result, RESULT_TTL)?;
    let queued: BTreeSet<_> = seating
        .tickets
        .iter()
        .flat_map(|it| it.players.clone())
        .collect();
    for player in queued.union(&BTreeSet::from_iter(seating.players())) {
        let has_joined_directly = !queued.contains(player);
        let is_of_latest_ticket = LatestTicket::read(kind, player).map(|it| it.has_found(id));
        let is_latest = match LatestMatch::read(kind, player) {
            Some(latest) => latest.id == id || has_joined_directly && latest.has_result,
            None => has_joined_directly || is_of_latest_ticket != Some(false),
        };
        if is_latest {
            let finished = LatestMatch {
                id: id.to_owned(),
                reservation: None,
                has_result: true,
                is_conditional: is_of_latest_ticket == Some(true),
            };
            kind.write_record(&match_key(kind, player), &finished, RESULT_TTL)?;
        }
    }
    Ok(())
}

pub(in crate::matchmaking) fn result(kind: &ActorKind, id: &str) -> Option<Value> {
    kind.read_record(&kind.key(RESULT_PREFIX, id))
}

pub(in crate::matchmaking) fn read(
    kind: &Arc<ActorKind>,
    player: &str,
) -> Result<MatchStatus, Error> {
    Ok(Reading::take(kind, player)?.status)
}

pub(in crate::matchmaking) fn read_for_client(
    kind: &Arc<ActorKind>,
    player: &str,
) -> Result<ClientStatus, Error> {
    Ok(Reading::take(kind, player)?.to_client_status())
}

impl Reading {
    fn take(kind: &Arc<ActorKind>, player: &str) -> Result<Self, Error> {
        // The keys are read in the opposite order of their writes.
        let entry = TicketEntry::all(kind, player)?
            .into_iter()
            .max_by_key(|it| it.ready_by_ms);
        let orphaned = match entry {
            Some(_) => None,
            None => detached::orphaned_pool(kind, player)?,
        };
        let latest = LatestMatch::read(kind, player).map(|it| it.status(kind, player));
        let lacks_match = matches!(latest, Some(None));
        let latest = latest.flatten().unwrap_or(MatchStatus::Idle);
        let is_matched = matches!(latest, MatchStatus::Matched(_));
        let entry = entry.filter(|it| it.ready_by_ms.is_some() || !is_matched);
        let orphaned = orphaned.filter(|_| !is_matched);
        let is_orphaned = orphaned.is_some();
        let unlisted = orphaned.map_or(latest, |pool| MatchStatus::Queued { pool });
        Ok(Self {
            status: entry.as_ref().map_or(unlisted, |it| it.status(kind)),
            entry,
            is_orphaned,
            lacks_match,
            refused: LatestTicket::read(kind, player).and_then(|it| it.refused),
        })
    }

    fn to_client_status(&self) -> ClientStatus {
        ClientStatus {
            status: self.status.clone(),
            refused: self.refused.clone(),
        }
    }

    fn repeats(&self, earlier: &Self) -> bool {
        if self.refused.is_some() && self.refused != earlier.refused {
            return false;
        }
        match (&self.status, &earlier.status) {
            (MatchStatus::Matched(a), MatchStatus::Matched(b)) => a.id == b.id,
            (MatchStatus::ReadyCheck { .. }, _) => self.entry == earlier.entry,
            (a, b) => a == b,
        }
    }
}

impl LatestTicket {
    fn read(kind: &ActorKind, player: &str) -> Option<Self> {
        kind.read_record(&latest_ticket_key(kind, player))
    }

    fn write(&self, kind: &ActorKind, player: &str) {
        let key = latest_ticket_key(kind, player);
        if kind.write_record(&key, self, RESULT_TTL).is_err() {
            // Memory is full. An outdated record would keep the next result from the player.
            kind.delete_record(&key);
        }
    }

    fn has_found(&self, id: &str) -> bool {
        self.found.as_ref().is_some_and(|it| it.id == id)
    }
}

impl LatestMatch {
    fn read(kind: &ActorKind, player: &str) -> Option<Self> {
        let stored: Self = kind.read_record(&match_key(kind, player))?;
        if stored.is_conditional
            && let Some(ticket) = LatestTicket::read(kind, player)
            && !ticket.has_found(&stored.id)
        {
            return ticket.found;
        }
        Some(stored)
    }

    fn status(self, kind: &ActorKind, player: &str) -> Option<MatchStatus> {
        let Self {
            id, reservation, ..
        } = self;
        if let Some(result) = result(kind, &id) {
            return Some(MatchStatus::Finished { id, result });
        }
        let (seating, address) = if MatchRecord::is_running(kind, &id) {
            MatchRecord::read(kind, &id).map(|it| (it.seating, Some(it.address)))?
        } else {
            (kind.stored_seating(&kind.claim(&id).ok()??)?, None)
        };
        seating.contains(player).then(|| {
            MatchStatus::Matched(Found {
                address,
                reservations: reservation
                    .map(|it| (player.to_owned(), it))
                    .into_iter()
                    .collect(),
                ..Found::new(
                    &id,
                    &seating.tickets,
                    seating.team_count(),
                    seating.attributes(),
                )
            })
        })
    }
}

impl Follower {
    async fn next(&mut self) -> Option<ClientStatus> {
        let mut lacking_since = None;
        while !self.kind.services.leaving.is_cancelled() {
            let mut change = std::pin::pin!(self.listener.next_change());
            let reading = Reading::take(&self.kind, &self.player).ok()?;
            if !reading.lacks_match {
                lacking_since = None;
            } else if lacking_since.get_or_insert_with(Instant::now).elapsed() < REPLICATION_WAIT {
                let _ = timeout(REPLICATION_POLL_INTERVAL, change).await;
                continue;
            }
            if !self.reported.as_ref().is_some_and(|it| reading.repeats(it)) {
                return Some(self.reported.insert(reading).to_client_status());
            }
            if let MatchStatus::Matched(Found {
                id,
                address: Some(_),
                ..
            }) = &reading.status
            {
                let interval = || {
                    MatchRecord::heartbeat_left(&self.kind, id)
                        .clamp(REPLICATION_POLL_INTERVAL, RECHECK_INTERVAL)
                };
                while timeout(interval(), &mut change).await.is_err()
                    && MatchRecord::is_running(&self.kind, id)
                {}
            } else if reading.is_orphaned {
                let _ = timeout(detached::CHECK_INTERVAL, change).await;
            } else if reading.lacks_match {
                let _ = timeout(RECHECK_INTERVAL, change).await;
            } else {
                change.await;
            }
        }
        None
    }
}

impl MatchStatuses {
    pub(in crate::matchmaking) fn open(kind: &Arc<ActorKind>, player: &str) -> Result<Self, Error> {
        let names = [tickets_key, match_key, latest_ticket_key]
            .map(|key| key(kind, player).split_off(STATUS_PREFIX.len()));
        let follower = Follower {
            listener: Listener::open(&kind.services, STATUS_PREFIX, &names)?,
            kind: Arc::clone(kind),
            player: player.to_owned(),
            reported: None,
        };
        let statuses =
            futures::stream::unfold(follower, async |mut it| Some((it.next().await?, it)));
        Ok(Self(SyncStream::new(statuses)))
    }

    /// Receives the next status, or `None` once the node leaves or stops. Cancel safe.
    pub async fn recv(&mut self) -> Option<MatchStatus> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), as the JSON that `MATCH STATUS` returns.
    #[doc(hidden)] // for the npm package
    pub async fn recv_json(&mut self) -> Option<String> {
        self.0.next().await.as_ref().map(json::record)
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<MatchStatus, TryRecvError> {
        executor::try_recv(self)
    }
}

impl Stream for MatchStatuses {
    type Item = MatchStatus;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = self.0.poll_next_unpin(context);
        next.map(|next| next.map(|it| it.status))
    }
}

impl fmt::Debug for MatchStatuses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MatchStatuses").finish_non_exhaustive()
    }
}

//! Matchmaking as text commands with JSON arguments: `MATCH` on the Redis port, and the npm package.
//!
//! No command depends on an earlier one having reached the same node, and each can be repeated.

use std::time::Duration;

use futures::stream::{self, BoxStream};
use headcount_cluster::platform::executor::timeout;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use xxhash_rust::xxh3::xxh3_128;

use super::callers::{detached, status};
use super::client_json::{
    JsonLimits, check_syntax, parse, parse_fields, parse_reservations, rounded,
};
use super::servers::{MatchRecord, Proposal};
use super::{Matchmaking, Pool, QueueStats, ServerInbox, Ticket};
use crate::actors::error::check_name;
use crate::actors::{ActorError, json};

/// Times are in milliseconds.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PoolOptions {
    #[serde(default)]
    name: String,
    seats: usize,
    teams: Option<usize>,
    #[serde(default)]
    equal: Vec<String>,
    #[serde(default)]
    overlapping: Vec<String>,
    rule: Option<String>,
    widening: Option<(u32, u32)>,
    max_tolerance: Option<u32>,
    min_players: Option<(usize, u64)>,
    ready_check: Option<u64>,
    #[serde(default)]
    exclusive: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TicketFields {
    players: Vec<String>,
    #[serde(deserialize_with = "rounded")]
    rating: i32,
    attributes: Map<String, Value>,
    #[serde(deserialize_with = "rounded")]
    waited: u64,
}

impl Matchmaking {
    /// Executes a command. The reply is null, a boolean, or a string that contains JSON.
    #[doc(hidden)]
    pub async fn execute(&self, command: &str, args: &[String]) -> Result<Value, ActorError> {
        let kind = self.kind();
        if self.server_pools.is_some() {
            kind.check_name()?;
        }
        let has_changed = match (command, args) {
            ("submit", [pool, ticket]) => {
                let outcome = self.parse_pool(pool)?.submit(parse_ticket(ticket)?).await;
                return Ok(detached::describe(outcome)?.into());
            }
            ("queue", [id, pool, ticket]) => {
                return Ok(self.queue_detached(id, pool, ticket).await?.into());
            }
            ("status", [player]) => {
                check_name("the player name", player)?;
                return Ok(reply(&status::read_for_client(kind, player)?));
            }
            ("accept", [player]) => return Ok(self.accept(player).await?.into()),
            ("cancel", [player]) => return Ok(self.cancel(player).await?.into()),
            ("stats", [pool]) => return Ok(reply(&QueueStats::read(kind, pool))),
            ("result", [id]) => return Ok(self.result(id).as_ref().map(reply).into()),
            ("offer", [server, seconds]) => return Ok(self.offer(server, seconds).await?.into()),
            ("extend", [assignment]) => return Ok(Proposal::extend(kind, assignment)?.into()),
            ("start", [assignment, reservations @ ..]) => {
                let reservations = reservations.first().map_or("null", String::as_str);
                return Ok(self.start(assignment, reservations).await?.into());
            }
            ("reject", [assignment, reason @ ..]) => {
                return Ok(Proposal::reject(kind, assignment, reason.first().cloned())
                    .await?
                    .into());
            }
            ("remove", [id, player]) => MatchRecord::remove_player(kind, id, player)?,
            ("end", [id]) => check_name("the match id", id).map(|()| MatchRecord::end(kind, id))?,
            ("end", [id, result]) => {
                let limits = JsonLimits::for_bytes(status::MAX_RESULT_BYTES);
                MatchRecord::finish(kind, id, &parse("the result", result, limits)?)?
            }
            _ => {
                return Err(ActorError::invalid(format!(
                    "there is no matchmaking command {command:?} with {} arguments",
                    args.len()
                )));
            }
        };
        kind.replicate().await;
        Ok(has_changed.into())
    }

    /// Like [`follow`](Self::follow), with the replies of the command `status`.
    #[doc(hidden)]
    pub fn follow_as_json(&self, player: &str) -> Result<BoxStream<'static, String>, ActorError> {
        self.kind().check_name()?;
        let statuses = self.follow(player)?;
        let texts = stream::unfold(statuses, async |mut it| Some((it.recv_json().await?, it)));
        Ok(Box::pin(texts))
    }

    async fn queue_detached(
        &self,
        id: &str,
        pool: &str,
        ticket: &str,
    ) -> Result<String, ActorError> {
        check_name("the ticket id", id)?;
        let pool = self.parse_pool(pool)?;
        let mut request = pool.request(String::new(), parse_ticket(ticket)?)?;
        let matchmaker = pool.matchmaker();
        // Clients need not coordinate their ids, and a changed ticket replaces the earlier one.
        let Ticket {
            players,
            rating,
            attributes,
            ..
        } = &*request.ticket;
        let identity = json::record(&(
            id,
            matchmaker.pool(),
            &request.criteria,
            players,
            rating,
            attributes,
        ));
        request.id = format!("{:032x}", xxh3_128(identity.as_bytes()));
        detached::poll(matchmaker, request).await
    }

    /// Offers a server until it gets an assignment. As in `BLPOP`, zero seconds mean no timeout.
    async fn offer(&self, server: &str, seconds: &str) -> Result<Option<String>, ActorError> {
        let limit = seconds
            .parse()
            .ok()
            .and_then(|it| Duration::try_from_secs_f64(it).ok());
        let limit = limit.ok_or(headcount_presence::Error::BadTimeout)?;
        let inbox = ServerInbox::from_json(self, server)?;
        let limit = if limit.is_zero() {
            Duration::MAX
        } else {
            limit
        };
        timeout(limit, inbox.next_json()).await.ok().transpose()
    }

    /// Accepts an assignment. Its number of players decides how large the reservations may be.
    async fn start(&self, assignment: &str, reservations: &str) -> Result<bool, ActorError> {
        check_syntax("the reservations", reservations)?;
        let Some(proposal) = Proposal::find(self.kind(), assignment).await? else {
            return Ok(false);
        };
        let limits = JsonLimits::for_bytes(proposal.max_reservations_bytes());
        let reservations = parse_reservations(reservations, limits)?;
        Proposal::accept(self.kind(), assignment, reservations).await
    }

    fn parse_pool(&self, json: &str) -> Result<Pool, ActorError> {
        let options: PoolOptions = parse_fields("the pool", json, JsonLimits::TICKET_OR_POOL)?;
        // A serializer without null, such as Unity's, writes zero for an unset number.
        let mut pool = self
            .pool(options.name, options.seats)
            .teams(options.teams.unwrap_or(1).max(1));
        pool = options.equal.iter().fold(pool, Pool::equal);
        pool = options.overlapping.iter().fold(pool, Pool::overlapping);
        if let Some(rule) = options.rule {
            pool = pool.rule(rule);
        }
        if let Some((at_first, each_second)) = options.widening {
            pool = pool.widening(at_first, each_second);
        }
        if let Some(difference) = options.max_tolerance {
            pool = pool.max_tolerance(difference);
        }
        if let Some((players, after)) = options.min_players {
            pool = pool.min_players(players, Duration::from_millis(after));
        }
        if let Some(timeout) = options.ready_check.filter(|it| *it > 0) {
            pool = pool.ready_check(Duration::from_millis(timeout));
        }
        Ok(if options.exclusive {
            pool.exclusive()
        } else {
            pool
        })
    }
}

fn parse_ticket(json: &str) -> Result<Ticket, ActorError> {
    let fields: TicketFields = parse_fields("the ticket", json, JsonLimits::TICKET_OR_POOL)?;
    let ticket =
        Ticket::new(fields.players, fields.rating).waited(Duration::from_millis(fields.waited));
    Ok(fields
        .attributes
        .into_iter()
        .fold(ticket, |it, (name, value)| it.attribute(name, value)))
}

fn reply(value: &impl Serialize) -> Value {
    json::record(value).into()
}

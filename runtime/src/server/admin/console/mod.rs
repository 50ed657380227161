//! The operator console: Redis-style commands, with replies formatted like those of
//! `redis-cli --no-raw`.
//!
//! The CLI runs a console on standard input, and every node accepts the same commands over a link
//! ([`RemoteConsole`](crate::RemoteConsole)).
//!
//! - `request`: command parser; `redis_commands`: fall-through to the Redis port's commands
//! - `reply`: reply formatting; `report`: `MEMBERS`, `STATS`, `HELP`; `actors`: `ACTORS`;
//!   `tracking`: `TRACK` and `UNTRACK`
//! - `subscriptions`: subscriptions and message forwarding; `session`: the server side of a remote
//!   console
//! - `remote`: the client side of a remote console

pub mod actors;
#[cfg(feature = "resp")]
mod redis_commands;
pub(crate) mod remote;
pub mod reply;
pub mod report;
pub mod request;
mod session;
pub mod subscriptions;
pub mod tracking;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::ClusterId;
pub use headcount_presence::api::tokenizer;
use headcount_presence::{Error, Presence, Reply};

use self::actors::ActorsCommand;
use self::request::ConsoleRequest;
pub(crate) use self::session::AdminSession;
use self::tracking::TrackCommand;
#[cfg(feature = "redis")]
use crate::RedisPresence;
#[cfg(feature = "redis")]
use crate::backend::redis::RedisNode;
#[cfg(feature = "redis")]
use crate::membership::MemberState;
use crate::{ClusterPresence, Node, Roster};

/// How long `SAVE` waits.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that can execute console commands.
pub trait ConsoleNode: Sync {
    /// The handle that executes data commands.
    type Presence: Presence;

    /// Returns the reply to `MEMBERS`.
    ///
    /// # Errors
    /// If the member list cannot be read.
    fn members(&self) -> impl Future<Output = Result<String, Error>> + Send;

    /// Executes `TRACK` or `UNTRACK`. Returns whether it has added or removed a session.
    ///
    /// # Errors
    /// Those of the write.
    fn track(&self, command: TrackCommand) -> impl Future<Output = Result<bool, Error>> + Send;

    /// Returns the roster in which `KICK` ends sessions.
    fn roster(&self, name: &str) -> Roster<()>;

    /// Removes a node that will not return (`FORGET`).
    ///
    /// # Errors
    /// A message that explains why the node was not removed.
    fn forget(&self, name: &str) -> Result<(), String>;

    /// Stops waiting for the rest of the cluster. Returns whether the node was waiting.
    fn proceed(&self) -> bool {
        false
    }

    /// Merges with another cluster (`MERGE`).
    ///
    /// # Errors
    /// A message that explains why nothing has changed.
    fn merge(&self, _other: ClusterId) -> Result<(), String> {
        Err("the Redis backend has no clusters to merge".to_owned())
    }

    /// Waits until the given number of nodes have all current data on disk.
    fn save(&self, _nodes: usize) -> impl Future<Output = Result<(), String>> + Send {
        async { Err("on the Redis backend, persistence is controlled by Redis".to_owned()) }
    }

    /// Executes a command of the Redis port's table, and returns the formatted reply. Returns
    /// `None` if this node has no such table, because the table works only on a cluster node's
    /// replica.
    fn execute_from_table(
        &self,
        _argv: Vec<Bytes>,
    ) -> impl Future<Output = Option<Result<String, Error>>> + Send {
        async { None }
    }

    /// Returns the reply to `ACTORS`.
    fn actors(&self, _command: ActorsCommand) -> impl Future<Output = String> + Send {
        async { reply::error("ERR the Redis backend has no hosted actors") }
    }

    /// Returns the reply to `STATS`.
    fn stats(&self) -> String;

    /// Returns the reply to `DIGEST`.
    ///
    /// # Errors
    /// If no digest is available.
    fn digest(&self) -> Result<u64, Error>;
}

impl ConsoleNode for Node {
    type Presence = ClusterPresence;

    async fn members(&self) -> Result<String, Error> {
        let me = (self.me(), self.stats().cluster.is_out_of_reach);
        let lines = report::members(
            &me,
            &self.member_details(),
            &self.timed_out(),
            &self.absent_disks(),
            self.voters().as_ref(),
        );
        Ok(match self.startup_wait() {
            Some(wait) => lines.replacen('\n', &format!("  {wait}\n"), 1),
            None => lines,
        })
    }

    async fn track(&self, command: TrackCommand) -> Result<bool, Error> {
        command.execute_in_cluster(self.presence()).await
    }

    fn roster(&self, name: &str) -> Roster<()> {
        self.roster(name)
    }

    fn forget(&self, name: &str) -> Result<(), String> {
        self.forget(name).map_err(|reason| reason.to_string())
    }

    fn proceed(&self) -> bool {
        self.proceed()
    }

    fn merge(&self, other: ClusterId) -> Result<(), String> {
        self.merge(other).map_err(|reason| reason.to_string())
    }

    async fn save(&self, nodes: usize) -> Result<(), String> {
        self.save(nodes, SAVE_TIMEOUT)
            .await
            .map_err(|error| error.to_string())
    }

    #[cfg(feature = "resp")]
    async fn execute_from_table(&self, argv: Vec<Bytes>) -> Option<Result<String, Error>> {
        redis_commands::execute(self, argv).await
    }

    async fn actors(&self, command: ActorsCommand) -> String {
        command.execute(self).await
    }

    fn stats(&self) -> String {
        report::stats(&self.stats())
    }

    fn digest(&self) -> Result<u64, Error> {
        Ok(self.digest())
    }
}

#[cfg(feature = "redis")]
impl ConsoleNode for RedisNode {
    type Presence = RedisPresence;

    async fn members(&self) -> Result<String, Error> {
        let members: Vec<(_, MemberState)> = self.ask_members().await?;
        Ok(report::redis_members(self.name(), &members))
    }

    async fn track(&self, command: TrackCommand) -> Result<bool, Error> {
        command.execute_on_redis(self).await
    }

    fn roster(&self, name: &str) -> Roster<()> {
        self.roster(name)
    }

    fn forget(&self, _: &str) -> Result<(), String> {
        Err("on the Redis backend, no node counts towards a majority".to_owned())
    }

    fn stats(&self) -> String {
        report::redis_stats(&self.stats())
    }

    fn digest(&self) -> Result<u64, Error> {
        let message = "a digest compares replicas, and the Redis backend has none; use DBSIZE on \
                       Redis to count its keys";
        Err(Error::backend("redis", message))
    }
}

/// Executes a request that has a single reply, and returns the formatted reply.
///
/// # Errors
/// The errors of the command.
pub async fn execute<N: ConsoleNode>(
    node: &N,
    presence: &N::Presence,
    request: ConsoleRequest,
) -> Result<String, Error> {
    // The Redis port's table has the refusal. On the Redis backend, no channel is reserved.
    #[cfg(feature = "resp")]
    if let ConsoleRequest::Run(command) | ConsoleRequest::RunOwned(command) = &request
        && let crate::Command::Publish { topic, message } = command
        && headcount_resp::is_reserved_channel(topic)
        && let argv = vec!["publish".into(), topic.clone(), message.clone()]
        && let Some(refusal) = node.execute_from_table(argv).await
    {
        return refusal;
    }
    Ok(match request {
        ConsoleRequest::Run(command) => reply::render(&command.execute(presence).await?),
        ConsoleRequest::RunAtomic(command) => {
            reply::render(&command.execute(&presence.atomic()).await?)
        }
        ConsoleRequest::RunOwned(command) => {
            reply::render(&command.execute(&presence.owned()).await?)
        }
        ConsoleRequest::Table {
            argv: message,
            error,
            ..
        } => node
            .execute_from_table(message)
            .await
            .unwrap_or(Err(error))?,
        ConsoleRequest::WrongPrefix(message) => reply::error(&message),
        ConsoleRequest::Track(command) => {
            reply::render(&Reply::Integer(node.track(command).await?.into()))
        }
        ConsoleRequest::Kick {
            roster,
            player,
            reason,
        } => {
            let sessions = node
                .roster(&roster)
                .kick_with_reason(player, reason)
                .await?;
            reply::render(&Reply::Integer(sessions as i64))
        }
        ConsoleRequest::Members => node.members().await?,
        ConsoleRequest::Forget(names) => forget(node, &names),
        ConsoleRequest::Merge(other) => match node.merge(other) {
            Ok(()) => reply::render(&Reply::Ok),
            Err(reason) => reply::error(&format!("ERR cannot merge: {reason}")),
        },
        ConsoleRequest::Proceed if node.proceed() => reply::render(&Reply::Ok),
        ConsoleRequest::Proceed => {
            reply::error("ERR this node is not waiting for more nodes, so nothing has changed")
        }
        ConsoleRequest::Save(nodes) => match node.save(nodes).await {
            Ok(()) => reply::render(&Reply::Ok),
            Err(reason) => reply::error(&format!("ERR {reason}")),
        },
        ConsoleRequest::Actors(command) => node.actors(command).await,
        ConsoleRequest::Stats => node.stats(),
        ConsoleRequest::Digest => format!("\"{:016x}\"\n", node.digest()?),
        ConsoleRequest::Ping(None) => "PONG\n".to_owned(),
        ConsoleRequest::Ping(Some(message)) => reply::bulk(&message),
        ConsoleRequest::Help => report::HELP.to_owned(),
        ConsoleRequest::Quit => reply::error(
            "ERR QUIT only ends a console that reads standard input; to stop this node, send \
             SIGTERM to its process",
        ),
        ConsoleRequest::Subscribe(..) | ConsoleRequest::Unsubscribe(..) => reply::error(
            "ERR subscriptions must be handled by the console client, not sent to the node as \
             commands",
        ),
    })
}

/// Tries every name, so that a node that has returned or is already forgotten keeps no other.
fn forget(node: &impl ConsoleNode, names: &[String]) -> String {
    let (mut forgotten, mut failures) = (Vec::new(), Vec::new());
    for name in names.iter().collect::<BTreeSet<_>>() {
        let quoted = reply::quote_if_needed(name.as_bytes());
        match node.forget(name) {
            Ok(()) => forgotten.push(quoted),
            Err(reason) => failures.push(format!("cannot forget {quoted}: {reason}")),
        }
    }
    if failures.is_empty() {
        return reply::render(&Reply::Ok);
    }
    if !forgotten.is_empty() {
        failures.push(format!("forgot only {}", forgotten.join(" ")));
    }
    reply::error(&format!("ERR {}", failures.join("; ")))
}

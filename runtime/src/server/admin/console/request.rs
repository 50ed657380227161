//! The console command parser.
//!
//! A line is one of the console's own commands, or a [`Command`], which runs on every backend. Any
//! other line is passed on to the command table of the Redis port. Command names are
//! case-insensitive, and a wrong number of arguments produces Redis's error message.

use std::num::NonZeroUsize;

use bytes::Bytes;
use headcount_cluster::ClusterId;

use super::actors::ActorsCommand;
use super::subscriptions::SubscriptionType;
use super::tracking::TrackCommand;
use crate::{Command, Error};

/// A parsed console command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsoleRequest {
    Run(Command),
    /// Like [`ConsoleRequest::Run`], but writes ephemeral entries owned by the node.
    RunOwned(Command),
    /// Like [`ConsoleRequest::Run`], but increments atomically on the leader.
    RunAtomic(Command),
    /// A command, or a form of one, that only the Redis port's command table has.
    Table {
        argv: Vec<Bytes>,
        needs_ready: bool,
        /// The reply of a node that has no command table.
        error: Error,
    },
    /// A command with a prefix that does not apply to it. Holds the error message.
    WrongPrefix(String),
    Subscribe(SubscriptionType, Vec<Bytes>),
    /// With no names, unsubscribes from everything of this kind.
    Unsubscribe(SubscriptionType, Vec<Bytes>),
    Track(TrackCommand),
    /// Ends a player's sessions in a roster.
    Kick {
        roster: String,
        player: String,
        reason: String,
    },
    Members,
    /// Removes nodes that will not return.
    Forget(Vec<String>),
    /// Stops waiting for the rest of the cluster.
    Proceed,
    /// Merges with another cluster.
    Merge(ClusterId),
    /// Waits until this many nodes have all current data on disk.
    Save(usize),
    Actors(ActorsCommand),
    Stats,
    Digest,
    Ping(Option<Bytes>),
    Help,
    Quit,
}

impl ConsoleRequest {
    /// Whether the request must wait until the node is ready, because it could otherwise read
    /// incomplete data.
    pub fn needs_ready(&self) -> bool {
        match self {
            Self::Table { needs_ready, .. } => *needs_ready,
            Self::Run(_)
            | Self::RunOwned(_)
            | Self::RunAtomic(_)
            | Self::Subscribe(..)
            | Self::Track(_)
            | Self::Kick { .. }
            | Self::Actors(_)
            | Self::Digest
            | Self::Save(_) => true,
            Self::WrongPrefix(_)
            | Self::Unsubscribe(..)
            | Self::Members
            | Self::Forget(_)
            | Self::Proceed
            | Self::Merge(_)
            | Self::Stats
            | Self::Ping(_)
            | Self::Help
            | Self::Quit => false,
        }
    }

    /// Whether the request changes nothing, so that it can be repeated.
    pub fn is_read(&self) -> bool {
        match self {
            Self::Run(command) | Self::RunOwned(command) => matches!(
                command,
                Command::Channels { .. }
                    | Command::Exists { .. }
                    | Command::Ttl { .. }
                    | Command::Get { .. }
                    | Command::Smembers { .. }
                    | Command::Sismember { .. }
                    | Command::Scard { .. }
                    | Command::Sinter { .. }
                    | Command::Hget { .. }
                    | Command::Hgetall { .. }
                    | Command::Hexists { .. }
                    | Command::Hlen { .. }
                    | Command::Llen { .. }
                    | Command::Lrange { .. }
            ),
            #[cfg(feature = "resp")]
            Self::Table { argv, .. } => {
                headcount_resp::execution::console::lookup(argv).is_some_and(|it| it.is_read)
            }
            #[cfg(not(feature = "resp"))]
            Self::Table { .. } => false,
            Self::Members | Self::Stats | Self::Digest | Self::Ping(_) | Self::Help => true,
            Self::RunAtomic(_)
            | Self::WrongPrefix(_)
            | Self::Subscribe(..)
            | Self::Unsubscribe(..)
            | Self::Forget(_)
            | Self::Proceed
            | Self::Merge(_)
            | Self::Save(_)
            | Self::Track(_)
            | Self::Kick { .. }
            | Self::Actors(_)
            | Self::Quit => false,
        }
    }

    /// Parses the arguments of a command line.
    ///
    /// # Errors
    /// [`Error::WrongArity`], and the errors of [`Command::parse`].
    pub fn parse(parts: &[Bytes]) -> Result<Self, Error> {
        let Some((name, args)) = parts.split_first() else {
            return Err(Error::Syntax);
        };
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let request = match (name.as_str(), args.len()) {
            ("owned", 1..) => Command::parse(args).map(Self::RunOwned).or_else(|error| {
                wrong_prefix(error, "OWNED", "the data commands that HELP lists")
            })?,
            ("atomic", 1..) => parse_atomic(args)
                .or_else(|error| wrong_prefix(error, "ATOMIC", "counter commands such as INCR"))?,
            ("subscribe", 1..) => Self::Subscribe(SubscriptionType::Topic, args.to_vec()),
            ("psubscribe", 1..) => Self::Subscribe(SubscriptionType::Pattern, args.to_vec()),
            ("unsubscribe", _) => Self::Unsubscribe(SubscriptionType::Topic, args.to_vec()),
            ("punsubscribe", _) => Self::Unsubscribe(SubscriptionType::Pattern, args.to_vec()),
            ("track", 3..) => {
                Self::Track(TrackCommand::parse(&args[..2], Some(&args[2]), &args[3..])?)
            }
            ("untrack", 2..) => Self::Track(TrackCommand::parse(&args[..2], None, &args[2..])?),
            ("kick", 2 | 3) => parse_kick(args)?,
            ("members", 0) => Self::Members,
            ("forget", 1..) => {
                let name = |arg: &Bytes| String::from_utf8_lossy(arg).into_owned();
                Self::Forget(args.iter().map(name).collect())
            }
            ("stats" | "info", 0) => Self::Stats,
            ("info", 1..) => fall_through(parts, Error::WrongArity { command: name })?,
            ("proceed", 0) => Self::Proceed,
            ("merge", 1) => Self::Merge(parse_cluster_id(&args[0])?),
            ("save", 0) => Self::Save(1),
            ("save", 1) => Self::Save(
                String::from_utf8_lossy(&args[0])
                    .parse::<NonZeroUsize>()
                    .map_err(|_| Error::NotAnInteger)?
                    .get(),
            ),
            ("actors", _) => Self::Actors(ActorsCommand::parse(args)?),
            ("digest", 0) => Self::Digest,
            ("ping", 0 | 1) => Self::Ping(args.first().cloned()),
            ("help", _) => Self::Help,
            ("quit" | "exit", 0) => Self::Quit,
            (
                "owned" | "atomic" | "subscribe" | "psubscribe" | "members" | "forget" | "stats"
                | "digest" | "proceed" | "merge" | "save" | "ping" | "quit" | "exit" | "track"
                | "untrack" | "kick",
                _,
            ) => {
                return Err(Error::WrongArity { command: name });
            }
            _ => Command::parse(parts)
                .map(Self::Run)
                .or_else(|error| fall_through(parts, error))?,
        };
        Ok(request)
    }
}

/// Returns a request for the command table if that knows the rejected command, or more forms of it.
/// Otherwise returns the error.
#[cfg_attr(not(feature = "resp"), allow(unused_variables))]
fn fall_through(parts: &[Bytes], error: Error) -> Result<ConsoleRequest, Error> {
    #[cfg(feature = "resp")]
    if let Some(entry) = headcount_resp::execution::console::lookup(parts)
        && (matches!(error, Error::UnknownCommand { .. })
            || entry.has_valid_arity && matches!(error, Error::WrongArity { .. } | Error::Syntax))
    {
        return Ok(ConsoleRequest::Table {
            argv: parts.to_vec(),
            needs_ready: entry.needs_ready,
            error,
        });
    }
    Err(error)
}

/// Adds an explanation if the command after a prefix is unknown. Returns other errors unchanged.
fn wrong_prefix(error: Error, prefix: &str, scope: &str) -> Result<ConsoleRequest, Error> {
    match error {
        Error::UnknownCommand { .. } => Ok(ConsoleRequest::WrongPrefix(format!(
            "{error}: the prefix {prefix} applies only to {scope}"
        ))),
        error => Err(error),
    }
}

fn parse_kick(args: &[Bytes]) -> Result<ConsoleRequest, Error> {
    let text = |index: usize| {
        let bytes = args.get(index).map_or_default(|it| it.to_vec());
        String::from_utf8(bytes).map_err(|_| Error::Syntax)
    };
    Ok(ConsoleRequest::Kick {
        roster: text(0)?,
        player: text(1)?,
        reason: text(2)?,
    })
}

fn parse_cluster_id(text: &[u8]) -> Result<ClusterId, Error> {
    let id = String::from_utf8_lossy(text).parse();
    id.map_err(|_| Error::Syntax)
}

/// Parses the command after `ATOMIC`. Only counter commands are accepted, because the prefix would
/// not affect others.
fn parse_atomic(args: &[Bytes]) -> Result<ConsoleRequest, Error> {
    let command = Command::parse(args)?;
    if matches!(
        command,
        Command::Incrby { .. } | Command::Hincrby { .. } | Command::Hincrbyex { .. }
    ) {
        return Ok(ConsoleRequest::RunAtomic(command));
    }
    let name = String::from_utf8_lossy(&args[0]).to_ascii_lowercase();
    Err(Error::UnknownCommand {
        command: format!("atomic {name}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<ConsoleRequest, Error> {
        let parts: Vec<Bytes> = line
            .split(' ')
            .map(|name| Bytes::copy_from_slice(name.as_bytes()))
            .collect();
        ConsoleRequest::parse(&parts)
    }

    #[test]
    fn console_requests_are_distinguished_from_data_commands() {
        let sadd = Command::Sadd {
            key: "lobby".into(),
            members: vec!["alice".into()],
        };
        let table = [
            ("SADD lobby alice", ConsoleRequest::Run(sadd.clone())),
            ("OWNED SADD lobby alice", ConsoleRequest::RunOwned(sadd)),
            (
                "subscribe a b",
                ConsoleRequest::Subscribe(SubscriptionType::Topic, vec!["a".into(), "b".into()]),
            ),
            (
                "UNSUBSCRIBE",
                ConsoleRequest::Unsubscribe(SubscriptionType::Topic, vec![]),
            ),
            (
                "PSubscribe a*",
                ConsoleRequest::Subscribe(SubscriptionType::Pattern, vec!["a*".into()]),
            ),
            ("MEMBERS", ConsoleRequest::Members),
            (
                "FORGET a b",
                ConsoleRequest::Forget(vec!["a".into(), "b".into()]),
            ),
            ("MERGE 1f", ConsoleRequest::Merge("1f".parse().unwrap())),
            ("PING", ConsoleRequest::Ping(None)),
            ("PING hi", ConsoleRequest::Ping(Some("hi".into()))),
            ("exit", ConsoleRequest::Quit),
            ("HELP sadd", ConsoleRequest::Help),
        ];
        for (line, expected) in table {
            assert_eq!(parse(line), Ok(expected), "{line}");
        }
    }

    #[test]
    fn the_prefix_atomic_makes_a_command_atomic() {
        let request = parse("ATOMIC INCR tickets");
        assert!(matches!(request, Ok(ConsoleRequest::RunAtomic(_))));
    }

    #[test]
    fn a_prefix_that_does_not_apply_is_named_in_the_error() {
        for (line, start) in [
            (
                "OWNED MEMBERS",
                "ERR unknown command 'members': the prefix OWNED",
            ),
            (
                "ATOMIC MGET a",
                "ERR unknown command 'mget': the prefix ATOMIC",
            ),
            (
                "ATOMIC SADD lobby a",
                "ERR unknown command 'atomic sadd': the prefix ATOMIC",
            ),
        ] {
            let request = parse(line);
            assert!(
                matches!(&request, Ok(ConsoleRequest::WrongPrefix(message)) if message.starts_with(start)),
                "{line}: {request:?}"
            );
        }
    }

    #[test]
    fn parse_errors_use_redis_error_messages() {
        for (line, expected) in [
            (
                "SUBSCRIBE",
                "ERR wrong number of arguments for 'subscribe' command",
            ),
            ("OWNED", "ERR wrong number of arguments for 'owned' command"),
            (
                "OWNED SADD lobby",
                "ERR wrong number of arguments for 'sadd' command",
            ),
            (
                "ATOMIC",
                "ERR wrong number of arguments for 'atomic' command",
            ),
            (
                "MEMBERS all",
                "ERR wrong number of arguments for 'members' command",
            ),
            ("JUMP", "ERR unknown command 'jump'"),
        ] {
            assert_eq!(parse(line).unwrap_err().to_string(), expected, "{line}");
        }
    }
}

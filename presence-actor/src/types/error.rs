//! Command errors.
//!
//! Messages begin with Redis's error codes (`WRONGTYPE`, `ERR`, `OOM`), because the console and the
//! Redis protocol server forward them unchanged.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::disconnect_reason::DisconnectReason;
use crate::types::reply::{STREAM_TYPE_NAME, Type};

/// The result of a command.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a command failed. The state is unchanged unless the variant says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The key holds a different type than the command requires.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value: {} holds a {found}, the command needs a {needed}", printable(.key))]
    WrongType {
        /// The key.
        key: Bytes,
        /// The type that the key holds.
        found: Type,
        /// The type that the command requires.
        needed: Type,
    },
    /// The key holds a type that this API does not support. It is a Redis client's stream, or
    /// another program has written it to a shared backend.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value: {} holds a {found}, the command needs a {needed}", printable(.key))]
    ForeignType {
        /// The key.
        key: Bytes,
        /// The backend's name for the type that the key holds.
        found: String,
        /// The type that the command requires.
        needed: Type,
    },
    /// A Redis client's stream command names a key of another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value: {} holds a {found}, the command needs a stream", printable(.key))]
    NotAStream {
        /// The key.
        key: Bytes,
        /// The type that the key holds.
        found: Type,
    },
    /// The value is not a 64-bit signed integer.
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    /// The hash field's value is not a 64-bit signed integer.
    #[error("ERR hash value is not an integer")]
    HashValueNotAnInteger,
    /// A score is NaN or is not a number at all, or the sum of two scores would be NaN.
    #[error("ERR the score is not a number (NaN); check the calculation that produced it")]
    NotANumber,
    /// The result would not fit into 64 bits.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// The expiry is not positive although the command requires that, or it overflows the clock's
    /// range.
    #[error("ERR invalid expire time in '{command}' command")]
    InvalidExpiry {
        /// The command's name in lower case.
        command: &'static str,
    },
    /// The timeout is negative, or not a number of seconds.
    #[error("ERR timeout is not a float or out of range, or negative")]
    BadTimeout,
    /// The executing node is over its memory limit. Commands that add no data still work.
    #[error(
        "OOM command not allowed: on the node that executes it, data uses {used} bytes, over the \
         limit of {limit} (max_memory_bytes); delete keys, or restart with a higher limit"
    )]
    OutOfMemory {
        /// The bytes used by that node's keys and entries, by its own accounting.
        used: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// An argument is larger than its limit.
    #[error("ERR {what} of {bytes} bytes is over the limit of {limit} ({name})")]
    TooLarge {
        /// A description of the argument.
        what: &'static str,
        /// Its size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
        /// The limit's name in [`Limits`](crate::types::limits::Limits).
        name: &'static str,
    },
    /// There are more arguments, subscriptions, watches or calls than their limit allows.
    #[error("ERR {count} {what} are over the limit of {limit} ({name})")]
    TooMany {
        /// A description of what was counted.
        what: &'static str,
        /// The number that exceeded the limit.
        count: usize,
        /// The limit.
        limit: usize,
        /// The limit's name in [`Limits`](crate::types::limits::Limits).
        name: &'static str,
    },
    /// The topic or pattern begins with the prefix that is reserved for internal messages between
    /// nodes.
    #[error(
        "ERR topics and patterns that begin with a zero byte and \"headcount:\" are reserved; \
         choose another name"
    )]
    ReservedTopic,
    /// The name of an account, a player, a match or a topic with history is empty.
    #[error("ERR the {what} is empty; check the value that your program passes")]
    EmptyName {
        /// A description of the argument.
        what: &'static str,
    },
    /// A limit of a topic's history is out of range, or a message id is malformed.
    #[error("ERR {reason}")]
    InvalidHistory {
        /// What was expected.
        reason: &'static str,
    },
    /// The number of arguments does not fit the command.
    #[error("ERR wrong number of arguments for '{command}' command")]
    WrongArity {
        /// The command's name in lower case.
        command: String,
    },
    /// There is no such command.
    #[error("ERR unknown command '{command}'")]
    UnknownCommand {
        /// The given name, truncated to 64 characters.
        command: String,
    },
    /// The arguments do not match the command's syntax.
    #[error("ERR syntax error")]
    Syntax,
    /// The handle asks for more confirmations than this node has peers. Nothing was written.
    #[error(
        "ERR the write needs the confirmation of {wanted} peers, but this node knows only {known}"
    )]
    TooFewPeers {
        /// The confirmations that the handle asks for.
        wanted: usize,
        /// The peers that are Up or Down.
        known: usize,
    },
    /// Too few peers confirmed the write in time. This node keeps the write and continues to
    /// replicate it.
    #[error(
        "ERR only {confirmed} of {wanted} peers confirmed the write in time; this node keeps it \
         and continues to replicate it"
    )]
    NotConfirmed {
        /// The peers that confirmed in time.
        confirmed: usize,
        /// The confirmations that were needed.
        wanted: usize,
    },
    /// This node is not ready, or the leader cannot execute the command now. It can be retried,
    /// and had no effect, except that a pop may have removed an element. This node then puts the element
    /// back, which can be after later pops. If this node stops first, the element is lost.
    #[error("TRYAGAIN {0}")]
    TryAgain(TryAgain),
    /// The leader stopped responding, was partitioned away or lags far behind, or this node
    /// left before the reply arrived. The command may have been executed, or may still be.
    #[error(
        "ERR the outcome is unknown: the leader stopped responding or was partitioned \
         from other nodes, or its link is saturated, or this node left first; the command may have been \
         executed, or may still be"
    )]
    OutcomeUnknown,
    /// The leader rejected a command that this node allows, because the two nodes have
    /// different limits.
    #[error("ERR the leader ({home}) refused the command: {reason}")]
    RefusedByHome {
        /// The name of the leader.
        home: String,
        /// The reason reported by the leader.
        reason: String,
    },
    /// An atomic write was attempted through an owned or session handle. The leader
    /// performs the write, so its entries cannot be owned by this node or session.
    #[error(
        "ERR this command writes on the leader, so its entries cannot be owned by a node \
         or a session; use a handle for shared entries, or `Node::lock` for a lock that is \
         released when its node stops"
    )]
    AtomicOwned,
    /// An increment or append was refused because the value is ephemeral, and the result would
    /// outlive it.
    #[error(
        "ERR the value is an ephemeral entry, and the result would outlive its owner; let the \
         owner write the new value, or use a shared key"
    )]
    EphemeralValue,
    /// The backend, for example Redis, failed or cannot execute the command. The command
    /// [may have been executed](Self::may_have_been_executed) anyway.
    #[error("ERR {backend}: {message}")]
    Backend {
        /// The backend's name.
        backend: &'static str,
        /// What happened, and what to do.
        message: String,
        /// Whether the backend may have executed the command, or may still do so.
        is_outcome_unknown: bool,
    },
    /// The node of this handle has left or stopped. A node stops when its last clone is dropped.
    #[error(
        "ERR this node has left the cluster, or has stopped because its last clone was dropped; \
         keep the node while you use its handles, or start a new node to continue. \
         From a roster's guard, this can also mean that a kick, a later login or a resume has ended its session"
    )]
    Closed,
    /// Too few voters have room on their volumes. Commands that
    /// add no data still work.
    #[error(
        "OOM command not allowed: the volume of the voter {node} is nearly full; delete keys, or \
         enlarge the voters' volumes"
    )]
    DiskFull {
        /// The name of one such voter.
        node: String,
    },
    /// A node has left, but it may have had the only copy of the data, and could not save it.
    #[error("DATALOST {reason}")]
    DataLost {
        /// What is lost, and how to prevent that.
        reason: String,
    },
    /// A page of presences was requested with no players, or with too many.
    #[error(
        "ERR the size of a page must be from 1 to {limit} players; read a larger topic in several \
         pages"
    )]
    InvalidPageSize {
        /// The largest size.
        limit: usize,
    },
    /// A value for a roster, a channel or a typed hash cannot be serialized as JSON.
    #[error("ERR the value cannot be serialized as JSON: {reason}; change its type")]
    NotSerializable {
        /// The serializer's error, for example that a map's keys are not strings.
        reason: String,
    },
    /// A stored value is not of the type of its typed hash or counter.
    #[error("ERR a value in {} is not a valid `{expected}`; if servers run different versions, give new fields a default", printable(.key))]
    Undecodable {
        /// The key.
        key: Bytes,
        /// The name of the type.
        expected: &'static str,
    },
    /// A duration that a roster was given is too short or too long.
    #[error("ERR `{name}` must be {allowed}")]
    InvalidDuration {
        /// The method or the argument.
        name: &'static str,
        /// Its range.
        allowed: &'static str,
    },
    /// A roster has refused to resume a session.
    #[error(
        "NOTRESUMED the session cannot be resumed, because {}; log in again only when the player asks for it",
        .reason.explanation()
    )]
    #[non_exhaustive]
    NotResumed {
        /// `Requested`, `Replaced`, `SeatLost` or `Expired`.
        reason: DisconnectReason,
        /// The text of the kick, if it had one.
        kick_reason: Option<String>,
    },
    /// A roster without a session cannot have info.
    #[error("EMPTYROSTER the roster has no session, so it cannot have info; track a player first")]
    EmptyRoster,
}

impl Error {
    /// Whether the command may have taken effect, or may still do so, although it failed. Check the
    /// data before you retry such a command, unless it is idempotent.
    pub fn may_have_been_executed(&self) -> bool {
        matches!(
            self,
            Self::OutcomeUnknown
                | Self::NotConfirmed { .. }
                | Self::Backend {
                    is_outcome_unknown: true,
                    ..
                }
        )
    }

    /// A backend's error for a command that it has not executed.
    pub fn backend(backend: &'static str, message: impl Into<String>) -> Self {
        Self::Backend {
            backend,
            message: message.into(),
            is_outcome_unknown: false,
        }
    }

    /// A backend's error for a command that it may have executed.
    pub fn unknown_outcome(backend: &'static str, message: &str) -> Self {
        Self::Backend {
            backend,
            message: format!("the outcome is unknown: {message}"),
            is_outcome_unknown: true,
        }
    }

    /// The error of a command that needs another type than the stream at `key`.
    pub(crate) fn holds_stream(key: &[u8], needed: Type) -> Self {
        Self::ForeignType {
            key: Bytes::copy_from_slice(key),
            found: STREAM_TYPE_NAME.to_owned(),
            needed,
        }
    }
}

/// Why a command must be retried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum TryAgain {
    /// There can be no leader, because too few voters are Up, and the others may be running behind a
    /// partition or have results on their disks.
    #[error("there is no leader, because only {up} of the {known} nodes that vote are up; {}", remedy(.absent))]
    #[non_exhaustive]
    NoMajority {
        /// Voters that are Up, including this node if it is one.
        up: usize,
        /// The number of voters.
        known: usize,
        /// The nodes to restart, or to pass to `FORGET` if they have stopped for good.
        absent: Vec<String>,
    },
    /// The leader was unreachable or could not serve in time, because nodes are joining or
    /// leaving or disagree about the membership. A pop [may have removed an element](Error::TryAgain).
    #[error(
        "the leader did not serve the command in time; nodes are joining or leaving, or \
         some cannot reach each other; it had no effect, except that a pop may have removed an \
         element, which this node puts back unless it stops first"
    )]
    NoAnswer,
    /// Too few peers confirmed a pop in time, and the element was put back.
    #[error(
        "only {confirmed} of {wanted} peers confirmed the pop in time, so the element was put back"
    )]
    PopNotConfirmed {
        /// The peers that confirmed in time.
        confirmed: usize,
        /// The confirmations that were needed.
        wanted: usize,
    },
    /// The leader's queue of waiting commands is full.
    #[error("too many commands are queued on the leader")]
    Overloaded,
    /// Not more than half of the `voters` are Up and caught up.
    #[error(
        "only {up} of {voters} voters are up and have caught up; \
         restart or reconnect the missing voters; in a new or upgraded cluster, all must meet once"
    )]
    NoVoters {
        /// Voters that are Up and caught up, including this node if it is one.
        up: usize,
        /// The total number of voters.
        voters: usize,
    },
    /// The key has expired according to this node's data file, which may be stale until the node
    /// has synchronized with the other persistent nodes.
    #[error(
        "the key has expired according to this node's data file, which may be out of date; wait \
         until the node is ready and the other nodes with a data_dir have started, or FORGET those \
         that are permanently lost"
    )]
    StaleExpiry,
    /// Too many nodes were restarted while another is absent, or a new cluster is incomplete. The
    /// absent node may hold results that the others would return a second time.
    #[error(
        "only {caught_up} of the {known} known nodes may vote, because an absent node may hold \
         the results of earlier atomic commands; {}",
        remedy(.absent)
    )]
    #[non_exhaustive]
    NotCaughtUp {
        /// Nodes that are Up and count towards a majority, this one included where it does.
        caught_up: usize,
        /// The number of voters, or before the first election of known nodes.
        known: usize,
        /// The nodes to start, or to pass to `FORGET`, as far as their names are known.
        absent: Vec<String>,
    },
    /// The leader has not answered a call of `try_track` within `home_wait`.
    #[error(
        "the request for a seat was not decided in time, and took no seat; the leader is being \
         elected, or is paused, overloaded or unreachable; try again"
    )]
    SeatNotDecided,
    /// This node lacks the cluster's data. An asynchronous call has waited for `home_wait`.
    #[error(
        "this node is not ready, so the call had no effect; await `ready` before the first call, or \
         try again. The node {reason}"
    )]
    #[non_exhaustive]
    NotReady {
        /// What the node is waiting for, as a sentence without its subject.
        reason: String,
    },
    /// This node lacks the session that a call wants to resume, and cannot ask every node that may have it.
    #[error(
        "this node does not know the session, and cannot reach a node that may have it; try again, \
         preferably on another server"
    )]
    SessionNotLocated,
}

/// How an operator brings back a leader.
fn remedy(absent: &[String]) -> String {
    if absent.is_empty() {
        return "start all `cluster_size` nodes, or run `PROCEED` on this node if the missing ones are not running".to_owned();
    }
    format!(
        "restart or reconnect {}. If you are sure that no such process is running or will return, \
         run `FORGET {}` on this node",
        absent.join(", "),
        absent.join(" ")
    )
}

/// Formats a key for an error message: non-printable bytes are escaped, and it is truncated to 64
/// bytes.
fn printable(key: &Bytes) -> String {
    let shown = key.get(..64.min(key.len())).unwrap_or_default();
    let rest = if key.len() > shown.len() { "..." } else { "" };
    format!("\"{}{rest}\"", shown.escape_ascii())
}

//! Client requests in a plan.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Clients from this number on stand for Redis clients: the entries of their sessions have a grace
/// period, and a new incarnation of their node does not write them again.
pub const FIRST_REDIS_CLIENT: u32 = 2_000_000;

/// A client's request to its node: a read, a write or a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientRequest {
    /// A command as typed in the console, with arguments separated by spaces.
    Command {
        /// The kind of handle to execute it through.
        via: HandleKind,
        /// The command's name, followed by its arguments.
        words: String,
    },
    /// A compare-and-set. The reply is the replaced value, nil if the key was missing, or 0 if the
    /// comparison failed.
    CompareAndSet {
        /// The key.
        key: String,
        /// The expected value. If `None`, the client uses the value that it reads on its node.
        expected: Option<String>,
        /// The new value. `None` deletes the key.
        new: Option<String>,
        /// The TTL of the new value, in seconds.
        seconds: Option<i64>,
    },
    /// Watches a key and keeps a copy of it, until the process ends.
    Watch {
        /// The key.
        key: String,
    },
    /// Watches a topic's presences and keeps a copy of them, until the process ends.
    Follow {
        /// The topic.
        topic: String,
    },
    /// Tracks the client's presence in a topic, replacing its previous presence.
    Track {
        /// The topic.
        topic: String,
        /// The presence's metadata.
        meta: String,
    },
    /// Ends the client's presence.
    Untrack,
    /// Subscribes to a topic.
    Subscribe {
        /// The topic.
        topic: String,
    },
    /// Unsubscribes from a topic.
    Unsubscribe {
        /// The topic.
        topic: String,
    },
    /// Subscribes to all topics that match a pattern.
    SubscribePattern {
        /// The pattern.
        pattern: String,
    },
    /// Unsubscribes from a pattern.
    UnsubscribePattern {
        /// The pattern.
        pattern: String,
    },
    /// Stops reading from the client's subscriptions and watches until [`Listen`](Self::Listen).
    Dawdle,
    /// Resumes reading.
    Listen,
    /// Ends the session that owns the client's ephemeral entries. Its next session write starts a
    /// new session.
    EndSession,
    /// Cancels the pending request, such as an atomic command or a blocking pop.
    GiveUp,
}

/// The kind of handle that a command goes through.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum HandleKind {
    /// Entries are shared, and outlive their writer.
    #[default]
    Shared,
    /// Entries are owned by the node.
    Node,
    /// Entries are owned by the client's session.
    Session,
    /// Increments are atomic, and run on the leader.
    #[serde(alias = "homed")] // in saved plans
    Atomic,
    /// The call returns when one other node has the write.
    Peer,
    /// The call returns when more than half of the nodes have the write.
    Majority,
    /// The call returns when every node that is Up has the write.
    All,
}

impl fmt::Display for ClientRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command {
                via: HandleKind::Shared,
                words,
            } => f.write_str(words),
            Self::Command { via, words } => write!(f, "{words} ({via:?})"),
            Self::CompareAndSet {
                key,
                expected,
                new,
                seconds,
            } => {
                let (expected, new) = (
                    expected.as_deref().unwrap_or("the value read"),
                    new.as_deref().unwrap_or("nothing"),
                );
                let ttl = seconds.map_or_else(String::new, |seconds| format!(" for {seconds} s"));
                write!(f, "compare {key} with {expected} and set {new}{ttl}")
            }
            Self::Watch { key } => write!(f, "watch {key}"),
            Self::Follow { topic } => write!(f, "watch presence in {topic}"),
            Self::Track { topic, meta } => write!(f, "track in {topic} with {meta}"),
            Self::Untrack => f.write_str("untrack"),
            Self::Subscribe { topic } => write!(f, "subscribe {topic}"),
            Self::Unsubscribe { topic } => write!(f, "unsubscribe {topic}"),
            Self::SubscribePattern { pattern } => write!(f, "psubscribe {pattern}"),
            Self::UnsubscribePattern { pattern } => write!(f, "punsubscribe {pattern}"),
            Self::Dawdle => f.write_str("stop reading"),
            Self::Listen => f.write_str("resume reading"),
            Self::EndSession => f.write_str("end the session"),
            Self::GiveUp => f.write_str("cancel the wait"),
        }
    }
}

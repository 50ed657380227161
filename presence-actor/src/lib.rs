//! Replicated data and pub/sub for one node, and the actor that exchanges both with peers.
//!
//! The core, [`State`](core::State), is a deterministic state machine: it takes commands and frames
//! and returns frames and events, with no I/O, clock or task. Two thin shells wrap it.
//! [`ClusterPresence`] lets any thread read and write without a round trip, and
//! [`PresenceActor`](actor::PresenceActor) handles all traffic with peers.
//!
//! # Layout
//! A module may only use modules that are listed before it.
//! - [`values`], [`reply`], [`error`], [`integer`], [`args`]: argument and result types; `ack`:
//!   write acknowledgement levels; `score`: scores of sorted sets
//! - `home_requires`, [`limits`], `batch_sizes`: settings, limits and batch sizes; [`stats`]:
//!   metrics; `uptime`: the node's running time; `session_numbers`: allocation of session numbers
//! - `work`: a count of visited entries, for tests; `histogram`: latency histograms
//! - `borrowed_bytes`, `blob`, `inline_vec`, `segmented_map`, `small_map`: compact byte strings and
//!   collections
//! - `hot_names`: the most frequently used names; `health`: the conditions that affect a node
//! - `database`: the numbered databases of the Redis protocol; `notification_flags`: which keyspace
//!   notifications are enabled
//! - `message_id`: ids of history messages and stream entries
//! - `term_origin`: the origins of the operations in the Raft log
//! - `dot`, `element`, `atomic/`, `op`: replicated operations, and the atomic command results that
//!   they may carry
//! - `encoding/`: how transaction markers, fences, expiries, histories and streams are encoded
//! - `dump`: the value of a key, for copying it
//! - [`pubsub`]: topics, patterns, interest, subscriptions
//! - [`checks`]: command validation that needs no stored data
//! - `consensus/`: the log entries and messages of Raft
//! - `wire`: frames; `outbox/`: the send queue for each peer
//! - `journal`: the records that a node persists
//! - `presences/`: how tracked sessions are stored as entries, and indexed
//! - `store/`: keys and entries, their visibility to readers, and change notifications
//! - `origin/`: per-origin operation streams, their logs, and causal buffering
//! - [`core`]: the state machine that combines the above
//! - [`api`]: the command trait; [`tokenizer`], [`parsed_command`]: commands parsed from text
//! - `log`: log messages
//! - [`handle`], [`actor`], [`watch`], [`track`], `immediate`, [`local`], `history/`: the shells
//! - `sorted_index/`: the order of a hash's numeric values, for leaderboards and sorted sets

mod ack;
pub mod actor;
pub mod api;
pub mod args;
mod atomic;
mod batch_sizes;
mod blob;
mod borrowed_bytes;
pub mod checks;
mod consensus;
pub mod core;
mod database;
mod dot;
mod dump;
mod element;
mod encoding;
pub mod error;
pub mod handle;
mod health;
mod histogram;
mod history;
mod home_requires;
mod hot_names;
mod immediate;
mod inline_vec;
pub mod integer;
mod journal;
pub mod limits;
pub mod local;
mod log;
mod message_id;
mod notification_flags;
mod op;
mod origin;
mod outbox;
pub mod parsed_command;
mod presences;
pub mod pubsub;
pub mod reply;
mod score;
mod segmented_map;
mod session_numbers;
mod small_map;
mod sorted_index;
pub mod stats;
mod store;
mod term_origin;
pub mod tokenizer;
pub mod track;
mod uptime;
pub mod values;
pub mod watch;
mod wire;
mod work;

/// Internals for servers that execute batches of commands directly on the [`State`](core::State),
/// under one lock.
#[doc(hidden)]
pub mod internal {
    pub use crate::atomic::{
        AtomicCommand, AtomicReply, Edit, ReplacePolicy, SetExpiry, WriteCondition,
    };
    pub use crate::atomic::{NewEntry, NewEntryId, StreamTrim, TrimThreshold};
    pub use crate::blob::Blob;
    pub use crate::core::Voters;
    pub use crate::core::atomic::primary::PrimaryStatus;
    pub use crate::core::replica::client_sessions::ClientSession;
    pub use crate::core::replica::client_writes::ClientSlot;
    pub use crate::core::replica::rewrite::ListEdit;
    pub use crate::core::replica::streams::StreamView;
    pub use crate::core::replica::table_view::{NamedValue, Table};
    pub use crate::core::write_mark::WriteMark;
    pub use crate::database::Database;
    pub use crate::dump::{Contents, KeyDump, Loaded, StreamDump};
    pub use crate::element::{ElementKey, End};
    pub use crate::encoding::award_record;
    pub use crate::encoding::stream::{StreamEntry, StreamTotals};
    pub use crate::health::{Condition, DiskSpace, Health, SlowCause, Symptom};
    pub use crate::histogram::{Histogram, HistogramTotals};
    pub use crate::hot_names::READS_PER_SAMPLE;
    pub use crate::message_id::StreamId;
    pub use crate::notification_flags::NotificationFlags;
    pub use crate::presences::keys::{
        COUNTS_CHANNEL_PREFIX, DIFFS_CHANNEL_PREFIX, client_presence_location, session_field,
        topic_key,
    };
    pub use crate::presences::presences_from_fields;
    pub use crate::pubsub::glob::matches;
    pub use crate::pubsub::listener::{ListenerMessage, MessageListener, SHARD_PREFIX};
    pub use crate::pubsub::subscription_registry::SubscriptionId;
    pub use crate::score::{ReplaceScore, Score, ScoreUpdate};
    pub use crate::session_numbers::SessionNumbers;
    pub use crate::sorted_index::{LiveIndex, SortedScores};
    pub use crate::store::watches::Isolation;
    #[cfg(debug_assertions)]
    pub use crate::work::visited_entries;
}

pub use crate::core::consensus::ForgetError;
pub use crate::core::notices::MemoryPressure;
pub use crate::core::replica::inspect::{InspectLimits, KeyInfo, KeyItem};
pub use crate::core::replication::readiness::ReadyBy;
pub use ack::Ack;
pub use api::{Presence, Result};
pub use args::{Arg, ArgBytes, Args};
pub use dot::Owner;
pub use error::{Error, TryAgain};
pub use handle::ClusterPresence;
pub use history::{History, HistoryEvent, HistoryMessage, HistorySubscription};
pub use home_requires::{HomeRequires, UnknownRequirement};
pub use immediate::ImmediatePresence;
pub use limits::Limits;
pub use local::LocalPresence;
pub use message_id::MessageId;
pub use parsed_command::Command;
pub use pubsub::{Event, Subscribers, Subscription};
pub use reply::{Reply, Ttl, Type};
pub use stats::Stats;
pub use track::{
    CountUpdate, CountUpdates, Diff, PresenceCount, PresenceDiffs, PresencePage, PresenceRef,
    Presences, Present, Tracked, Tracking,
};
pub use values::Values;
pub use watch::{Author, Change, ChangeKind, Watch, WatchEvent, Watching};

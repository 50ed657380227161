//! Replicated data and pub/sub for one node, and the actor that exchanges both with peers.
//!
//! The core, [`State`](protocol::State), is a deterministic state machine: it takes commands and frames
//! and returns frames and events, with no I/O, clock or task. Two thin shells wrap it.
//! [`PresenceActor`](actor::PresenceActor) owns it and handles all traffic with peers, and
//! [`ClusterPresence`] lets any thread run commands on it without a round trip.
//!
//! Each layer uses only those before it: [`types`], `collections`, [`telemetry`], [`simulation`],
//! `format`, `crdts`, [`pubsub`], [`replica`], [`protocol`], [`api`] and [`actor`].

pub mod actor;
pub mod api;
mod collections;
mod crdts;
mod format;
pub mod protocol;
pub mod pubsub;
pub mod replica;
pub mod simulation;
pub mod telemetry;
pub mod types;

/// Internals for servers that execute [batches](api::batch) of commands under one lock.
#[doc(hidden)]
pub mod internal {
    pub use crate::api::history::checks::{Retention, check_history_topic};
    pub use crate::api::sorted_index::{LiveIndex, SortedScores};
    pub use crate::collections::blob::Blob;
    #[cfg(debug_assertions)]
    pub use crate::collections::work::visited_entries;
    pub use crate::format::atomic::{
        AtomicCommand, AtomicReply, Edit, ReplacePolicy, SetExpiry, WriteCondition,
    };
    pub use crate::format::atomic::{NewEntry, NewEntryId, StreamTrim, TrimThreshold};
    pub use crate::format::dump::{Contents, KeyDump, Loaded, StreamDump};
    pub use crate::format::element::{ElementKey, End};
    pub use crate::format::encoding::award_record;
    pub use crate::format::encoding::stream::{StreamEntry, StreamTotals};
    pub use crate::protocol::Voters;
    pub use crate::protocol::replication::write_mark::WriteMark;
    pub use crate::pubsub::glob::matches;
    pub use crate::pubsub::listener::{ListenerMessage, MessageListener, SHARD_PREFIX};
    pub use crate::pubsub::subscription_registry::SubscriptionId;
    pub use crate::replica::commands::rewrite::ListEdit;
    pub use crate::replica::commands::streams::StreamView;
    pub use crate::replica::presences::keys::{
        COUNTS_CHANNEL_PREFIX, DIFFS_CHANNEL_PREFIX, client_presence_location, join_names,
        mark_field, marks_key, parse_field, session_field, split_names, topic_key,
    };
    pub use crate::replica::presences::login::{
        EndOrder, KickOrder, Login, LoginTime, OrderTarget, SessionOptions,
    };
    pub use crate::replica::presences::mark::{Cause, Departure, Mark};
    pub use crate::replica::presences::visit::{Token, VisitId, VisitSession};
    pub use crate::replica::presences::{StoredRef, TopicListing, presences_from_fields};
    pub use crate::replica::reads::presence_inspect::{
        PresenceInspector, SessionInfo, SessionList,
    };
    pub use crate::replica::reads::presence_totals::{PresenceTotals, TopicScan};
    pub use crate::replica::reads::table_view::{NamedValue, Table};
    pub use crate::replica::sessions::client_sessions::ClientSession;
    pub use crate::replica::sessions::client_writes::ClientSlot;
    pub use crate::replica::sessions::session_numbers::SessionNumbers;
    pub use crate::replica::store::watching::watches::Isolation;
    pub use crate::telemetry::health::{Condition, DiskSpace, Health, SlowCause, Symptom};
    pub use crate::telemetry::histogram::{Histogram, HistogramTotals};
    pub use crate::telemetry::hot_names::READS_PER_SAMPLE;
    pub use crate::types::database::Database;
    pub use crate::types::disconnect_reason::Eviction;
    pub use crate::types::message_id::StreamId;
    pub use crate::types::notification_flags::NotificationFlags;
    pub use crate::types::score::{ReplaceScore, Score, ScoreUpdate};
}

pub use api::handle::ClusterPresence;
pub use api::history::{History, HistoryEvent, HistoryMessage, HistorySubscription};
pub use api::immediate::ImmediatePresence;
pub use api::local::LocalPresence;
pub use api::parsed_command::Command;
pub use api::presence::{Presence, Result};
pub use api::track::{
    CountUpdate, CountUpdates, Diff, PresenceCount, PresenceDiffs, PresencePage, PresenceRef,
    Presences, Present, Tracked, Tracking,
};
pub use api::watch::{Author, Change, ChangeKind, Watch, WatchEvent, Watching};
pub use format::dot::Owner;
pub use protocol::consensus::ForgetError;
pub use protocol::monitoring::notices::MemoryPressure;
pub use protocol::replication::readiness::ReadyBy;
pub use pubsub::{Event, Subscribers, Subscription};
pub use replica::reads::inspect::{InspectLimits, KeyInfo, KeyItem};
pub use telemetry::stats::Stats;
pub use types::ack::Ack;
pub use types::args::{Arg, ArgBytes, Args};
pub use types::disconnect_reason::DisconnectReason;
pub use types::error::{Error, TryAgain};
pub use types::home_requires::{HomeRequires, UnknownRequirement};
pub use types::limits::Limits;
pub use types::message_id::MessageId;
pub use types::name_lists::Names;
pub use types::reply::{Reply, Ttl, Type};
pub use types::values::Values;

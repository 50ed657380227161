//! Embedded presence and pub/sub for multi-node game servers, with no Redis to run. Every node
//! holds a full replica of the data.
//!
//! A [`Node`] discovers its peers through a list of seeds. Nodes replicate sets, hashes, counters,
//! strings and lists as eventually consistent CRDTs, and send pub/sub messages directly to the
//! nodes that have subscribers. Programs read and write through [`Presence`], whose methods are
//! named after Redis commands.
//!
//! ```
//! use headcount::{Node, Presence};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
//! node.ready().await?;
//! let presence = node.presence();
//!
//! presence.sadd("lobby", "alice").await?;
//! presence.hset("room:1", "players", 5).await?;
//! let mut chat = presence.subscribe("chat").await?;
//! presence.publish("chat", "hello all").await?;
//!
//! assert_eq!(presence.smembers("lobby").await?, ["alice"]);
//! assert!(chat.recv().await.is_some());
//! node.leave().await;
//! # Ok(())
//! # }
//! ```
//!
//! The futures work on any executor, and a game loop needs none: see [`Call`] and [`block_on`].
//! Continue with [`roster`] for who is online, [`channel`] for messages, [`presence`] for data, or
//! [`actors`] for matches. The manual, with its tutorials and guides, starts at
//! `docs/README.md` in the repository.
//!
//! Inside a tokio runtime, headcount uses that runtime, so enable its I/O and time drivers.

mod any_node;
mod any_presence;
mod api;
#[doc(hidden)] // for the CLI
pub mod backup;
mod call;
pub mod channel;
pub mod config;
pub mod data;
#[doc(hidden)] // for the CLI
pub mod doctor;
mod json;
mod metrics;
pub mod node;
mod persistence;
#[cfg(feature = "redis")]
mod redis_node;
pub mod roster;
mod server;
pub mod service;
#[doc(hidden)] // for the simulations
pub mod simulation;
mod start;

/// Storage backends: implementations of [`Presence`] that do not use a cluster of nodes.
///
/// A backend executes commands and returns the same results as a node. Argument validation, types
/// and error messages come from `headcount-presence`.
#[cfg(feature = "redis")]
pub mod backend {
    /// Redis backend: the presence API for teams that already run Redis and want to keep it.
    ///
    /// Keys, values and topics are stored as ordinary Redis data, so other programs can use them.
    /// Start with [`RedisNode`](redis::RedisNode) or [`RedisPresence`](redis::RedisPresence).
    pub mod redis {
        #[doc(inline)]
        pub use headcount_redis::{
            Import, ImportError, ImportRefusal, ImportRefusedKeys, ImportReport, RedisBuilder,
            RedisClients, RedisMember, RedisMemberEvent, RedisMembers, RedisPresence, RedisStats,
        };

        pub use crate::redis_node::{RedisNode, RedisNodeBuilder};
        #[doc(hidden)] // former names
        pub use crate::{Refusal, Refused};
    }
}

#[doc(hidden)] // for the simulations
pub mod disk {
    pub use crate::persistence::{DiskError, DiskStorage, FileKind, StorageOp};
}

#[doc(inline)]
pub use api::{
    matchmaking, membership, players, presence, pubsub, requests, rooms, tracking, transport,
};
pub use bytes::Bytes;
pub use call::{Call, block_on};
pub use channel::Channel;
pub use config::{Config, HomeRequires};
#[doc(inline)]
pub use headcount_cluster::VERSION;
#[doc(inline)]
pub use headcount_game::actors;
#[doc(inline)]
pub use headcount_locks::Lock;
pub use node::{AnyNode, Node};
pub use presence::{ClusterPresence, Error, LocalPresence, Presence, Watching};
pub use rooms::SocketEvent;
pub use roster::Roster;
pub use tracking::Tracking;

// These names are documented in the modules, and released programs import them from here.
#[doc(hidden)]
pub use self::{
    config::{ClusterKey, ConfigError, KeyError, KeyMode, Limits, RespMode},
    membership::{
        GoneReason, Incarnation, Member, MemberDetails, MemberEvent, MemberState, Members, NodeId,
        Origin,
    },
    node::{
        ClientError, ClusterStats, DiskError, ForgetError, LeaveReport, NodeBuilder, NodeError,
        NodeStats, Ready, ReadyBy, RemoteConsole, SaveError, Stats, StopReason,
    },
    players::{Leaderboard, LeaderboardEntry, PlayerSession, Players, StatusChange, StatusChanges},
    presence::{
        Ack, AnyPresence, Arg, ArgBytes, Args, Author, Change, ChangeKind, Command,
        ImmediatePresence, Reply, TryAgain, Ttl, Type, Values, Watch, WatchEvent,
    },
    pubsub::{
        Event, History, HistoryEvent, HistoryMessage, HistorySubscription, MessageId, Subscription,
    },
    requests::{Asked, Replies, RequestError, Requests, ServeError, Serving},
    rooms::{
        Acks, DisconnectReason, Emitter, Names, Packet, RoomChange, RoomChanges, Rooms, RoomsError,
        Selection, Socket, SocketInfo,
    },
    tracking::{
        CountUpdate, CountUpdates, Diff, PresenceCount, PresenceDiffs, PresencePage, PresenceRef,
        Presences, Present, Tracked,
    },
};
#[cfg(feature = "redis")]
#[doc(hidden)]
pub use backend::redis::{
    Import, ImportError, ImportRefusal, ImportRefusedKeys, ImportReport, RedisBuilder,
    RedisClients, RedisMember, RedisMemberEvent, RedisMembers, RedisNode, RedisNodeBuilder,
    RedisPresence, RedisStats,
};
#[doc(hidden)] // for the npm package
pub use headcount_presence::api::track::Ending as SessionEnding;
#[cfg(feature = "redis")]
#[doc(hidden)] // for the npm package
pub use headcount_redis::CallKind as RedisCallKind;
#[cfg(feature = "http")]
#[doc(hidden)]
pub use node::LastWarnings;
#[cfg(feature = "socketioxide")]
#[doc(hidden)]
pub use rooms::{Acknowledgements, HeadcountAdapter, SocketIoError, SocketIoState};
#[doc(hidden)] // for the CLI
pub use server::admin::console;

// Former names, which released programs use.
#[doc(hidden)]
pub use headcount_cluster::ClusterKey as Key;
#[doc(hidden)]
pub use headcount_game::{Leaderboard as Ranking, LeaderboardEntry as Ranked};
#[cfg(feature = "redis")]
#[doc(hidden)]
pub use headcount_redis::{ImportRefusal as Refusal, ImportRefusedKeys as Refused};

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
//! Continue with [`roster`] for who is online, [`channel`] and [`history`] for messages, [`presence`] for data, or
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
pub mod history;
mod metrics;
pub mod node;
mod persistence;
#[cfg(feature = "redis")]
mod redis_node;
#[doc(hidden)] // for the CLI and the npm package
pub mod relays;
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
    }
}

#[doc(hidden)] // for the simulations
pub mod disk {
    pub use crate::persistence::{DiskError, DiskStorage, FileKind, StorageOp};
}

#[doc(inline)]
pub use api::{
    matchmaking, membership, players, presence, pubsub, requests, rooms, roster, tracking,
    transport,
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
pub use node::{AnyNode, ClientError, Node, NodeBuilder, NodeError, RemoteConsole};
pub use players::Leaderboard;
pub use presence::{
    Ack, AnyPresence, ChangeKind, ClusterPresence, Command, Error, ImmediatePresence,
    LocalPresence, Presence, Reply, Values, WatchEvent, Watching,
};
pub use pubsub::{Event, HistoryEvent, MessageId};
pub use requests::Asked;
pub use rooms::{DisconnectReason, Emitter, Rooms, RoomsError, SocketEvent};
pub use roster::Roster;
pub use tracking::{Diff, PresenceRef, Tracked, Tracking};

#[cfg(feature = "redis")]
pub use backend::redis::{Import, RedisPresence};
#[cfg(feature = "http")]
pub use node::LastWarnings;
#[cfg(feature = "socketioxide")]
pub use rooms::HeadcountAdapter;

#[doc(hidden)] // for the npm package
pub use headcount_presence::api::handle::Access;
#[doc(hidden)] // for the npm package
pub use headcount_presence::api::track::Ending as SessionEnding;
#[cfg(feature = "redis")]
#[doc(hidden)] // for the npm package
pub use headcount_redis::CallKind as RedisCallKind;
#[doc(hidden)] // for the CLI
pub use server::admin::console;

//! Embedded presence, pub/sub and match hosting for game servers, with no Redis to run. Every node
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
//! The futures work on any executor. A game loop needs none: see [`ImmediatePresence`], [`Call`]
//! and [`block_on`].
//!
//! # API by task
//! | to | start with | related items |
//! |---|---|---|
//! | run a node | [`Node`], [`NodeBuilder`] | [`Ready`], [`ReadyBy`], [`LeaveReport`], [`StopReason`], [`NodeError`], [`VERSION`] |
//! | configure it | [`Config`] | [`Limits`], [`HomeRequires`], [`RespMode`], [`ClusterKey`], [`KeyMode`], [`ConfigError`], [`KeyError`] |
//! | read and write data | [`Presence`] | [`ClusterPresence`], [`LocalPresence`], [`Ack`], [`Ttl`], [`Type`], [`Values`], [`Error`], [`TryAgain`] |
//! | pass arguments, or commands as values | [`Arg`], [`Command`] | [`Args`], [`ArgBytes`], [`Bytes`], [`Names`], [`Reply`] |
//! | publish and subscribe | [`Presence::subscribe`] | [`Subscription`], [`Event`] |
//! | resume a topic's history | [`History`] | [`HistorySubscription`], [`HistoryEvent`], [`HistoryMessage`], [`MessageId`] |
//! | track who is present | [`Tracking`] | [`Tracked`], [`Presences`], [`Present`], [`PresenceRef`], [`PresenceDiffs`], [`Diff`], [`PresenceCount`], [`PresencePage`], [`CountUpdates`], [`CountUpdate`] |
//! | choose the backend by a setting | [`AnyNode`] | [`AnyPresence`] |
//! | send messages from actix actors | [`service::PresenceService`] |  |
//! | watch a key | [`Watching`] | [`Watch`], [`WatchEvent`], [`Change`], [`ChangeKind`], [`Author`] |
//! | log players in | [`Players`] | [`PlayerSession`], [`StatusChanges`], [`StatusChange`], [`DisconnectReason`] |
//! | broadcast to clients | [`Rooms`], [`Emitter`] | [`Socket`], [`SocketEvent`], [`SocketInfo`], [`Selection`], [`Packet`], [`Acks`], [`RoomChanges`], [`RoomChange`], [`RoomsError`] |
//! | host matches | [`actors::Hosted`] | [`actors::Actors`], [`actors::Here`], [`actors::Seat`] |
//! | match players | [`actors::Pool`] | [`actors::Matchmaking`], [`actors::Ticket`], [`actors::GameServer`] |
//! | rank players | [`Leaderboard`] | [`LeaderboardEntry`] |
//! | take a lock | [`Lock`] |  |
//! | call other nodes | [`Requests`] | [`Asked`], [`Serving`], [`Replies`], [`RequestError`], [`ServeError`] |
//! | work without `async` | [`ImmediatePresence`] | [`Call`], [`block_on`] |
//! | list the nodes | [`Members`] | [`Member`], [`MemberDetails`], [`MemberEvent`], [`MemberState`], [`GoneReason`], [`NodeId`], [`Incarnation`], [`Origin`] |
//! | operate a cluster | [`NodeStats`], [`RemoteConsole`] | [`Stats`], [`ClusterStats`], [`ClientError`], [`ForgetError`], [`SaveError`], [`DiskError`] |
#![cfg_attr(
    feature = "http",
    doc = " | show warnings on the dashboard (feature `http`) | [`LastWarnings`] |  |"
)]
#![cfg_attr(
    feature = "redis",
    doc = " | store the data in Redis (feature `redis`) | [`RedisNode`], [`RedisPresence`] | [`RedisNodeBuilder`], [`RedisBuilder`], [`RedisClients`], [`RedisMembers`], [`RedisMember`], [`RedisMemberEvent`], [`RedisStats`] |"
)]
#![cfg_attr(
    feature = "redis",
    doc = " | import from Redis (feature `redis`) | [`Import`] | [`ImportReport`], [`ImportRefusedKeys`], [`ImportRefusal`], [`ImportError`] |"
)]
#![cfg_attr(
    feature = "socketioxide",
    doc = " | connect Socket.IO servers (feature `socketioxide`) | [`HeadcountAdapter`] | [`SocketIoState`], [`Acknowledgements`], [`SocketIoError`] |"
)]
//!
//! The following sections show four features that Redis does not have. Where one node is enough,
//! the examples use [`LocalPresence`], an in-process implementation with the same methods as a
//! node's handle.
//!
//! # `owned`: ephemeral entries
//! Entries written through [`owned`](Presence::owned) disappear from all nodes when the writing
//! node leaves or crashes. Entries written through [`session`](Presence::session) are removed when
//! the session handle is dropped, for example when a player disconnects.
//!
//! ```
//! use headcount::{ChangeKind, Node, Presence, WatchEvent, Watching};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let first = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
//! # let seed = first.me().addr.to_string();
//! # let second = Node::builder("game-2").listen("127.0.0.1:0").seeds([seed]).start().await?;
//! # second.ready().await?;
//! let mut online = first.presence().watch("online").await?;
//! second.presence().owned().sadd("online", "bob").await?;
//! let Some(WatchEvent::Change(came)) = online.recv().await else { panic!("the node runs") };
//! assert_eq!(came.kind, ChangeKind::Added);
//!
//! second.leave().await;
//! let Some(WatchEvent::Change(left)) = online.recv().await else { panic!("the node runs") };
//! assert_eq!(left.kind, ChangeKind::Removed);
//! # first.leave().await;
//! # Ok(())
//! # }
//! ```
//!
//! # `track`: presence tracking
//! [`track`](Tracking::track) marks a player as present until the returned guard is dropped.
//! [`watch_presences`](Tracking::watch_presences) streams the joins and leaves on any node.
//!
//! ```
//! use headcount::{LocalPresence, Tracking};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let presence = LocalPresence::new();
//! let seat = presence.track("room:1", "alice", "level 7").await?;
//! let mut room = presence.watch_presences("room:1").await?;
//! assert_eq!(room.recv().await.expect("the node runs").arrived, ["alice"]);
//!
//! drop(seat);
//! assert_eq!(room.recv().await.expect("the node runs").gone, ["alice"]);
//! # Ok(())
//! # }
//! ```
//!
//! # `watch`: change notifications
//! [`watch`](Watching::watch) yields every change to a key, made on any node, with the old and the
//! new value.
//!
//! ```
//! use headcount::{LocalPresence, Presence, WatchEvent, Watching};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let presence = LocalPresence::new();
//! let mut room = presence.watch("room:1").await?;
//! presence.hset("room:1", "map", "desert").await?;
//! let Some(WatchEvent::Change(change)) = room.recv().await else { panic!("the node runs") };
//! assert_eq!(change.field.unwrap(), "map");
//! assert_eq!(change.new.unwrap(), "desert");
//! # Ok(())
//! # }
//! ```
//!
//! # `atomic`: atomic commands
//! Counters are CRDTs, so two nodes that increment concurrently may both see the same result. An
//! increment through [`atomic`](Presence::atomic) runs on the key's home node and is atomic across
//! the cluster, as are pops, [`set_nx`](Presence::set_nx) and
//! [`compare_and_set`](Presence::compare_and_set).
//!
//! ```
//! use headcount::{LocalPresence, Presence};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let presence = LocalPresence::new();
//! assert_eq!(presence.atomic().incr("ticket").await?, 1);
//! assert_eq!(presence.atomic().incr("ticket").await?, 2);
//! assert!(presence.set_nx("seat:7", "alice").await?);
//! assert!(!presence.set_nx("seat:7", "bob").await?, "alice has the seat");
//! # Ok(())
//! # }
//! ```
//!
//! # Layout
//! Each module may depend only on the modules listed before it.
//! - `call`: [`Call`] and [`block_on`], for synchronous code
//! - [`config`]: settings from a file, the environment and flags
//! - `persistence/`: the data file in the node's data directory
//! - [`node`]: [`Node`] and its builder; `redis_node`: their equivalents for the Redis
//!   backend
//! - `any_presence`, `any_node`: either backend, chosen at run time; [`service`]: an actix actor
//! - `backup/`: backup and restore; `doctor/`: checks of settings and of a running cluster
//! - `metrics/`: counters and gauges, and their export
//! - `server/`: servers for processes that are not cluster members
//!   - `server/admin`: the operator console, also available through [`RemoteConsole`]
//!   - `server/http`: health probes, metrics and the dashboard
//! - `start/`: the node's thread, which wires these modules together
//! - `bin/`: the CLI, with its console and demo
//!
//! This crate re-exports everything that users need from the internal ones: `headcount-cluster`
//! (membership and links), `headcount-presence` (data and pub/sub), `headcount-rpc` (requests),
//! `headcount-redis` (the Redis backend), `headcount-rooms` ([`Rooms`]), `headcount-game` ([actors]
//! and the other game features) and `headcount-resp` (the Redis protocol server).

mod any_node;
mod any_presence;
#[doc(hidden)] // for the CLI
pub mod backup;
mod call;
pub mod config;
#[doc(hidden)] // for the CLI
pub mod doctor;
mod metrics;
pub mod node;
mod persistence;
#[cfg(feature = "redis")]
mod redis_node;
mod server;
pub mod service;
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
    /// Start with [`RedisNode`](crate::RedisNode) or [`RedisPresence`](crate::RedisPresence).
    pub mod redis {
        pub use crate::{
            Import, ImportError, ImportRefusal, ImportRefusedKeys, ImportReport, RedisBuilder,
            RedisClients, RedisMember, RedisMemberEvent, RedisMembers, RedisNode, RedisNodeBuilder,
            RedisPresence, RedisStats,
        };
        #[doc(hidden)] // former names
        pub use crate::{Refusal, Refused};
    }
}

#[doc(hidden)] // for the simulations
pub mod disk {
    pub use crate::persistence::{DiskError, DiskStorage, FileKind, StorageOp};
}

pub use any_node::AnyNode;
pub use any_presence::AnyPresence;
pub use bytes::Bytes;
pub use call::{Call, block_on};
pub use config::{Config, ConfigError, RespMode};
#[doc(inline)]
pub use headcount_cluster::{
    ClusterKey, ClusterStats, GoneReason, Incarnation, KeyError, KeyMode, Member, MemberDetails,
    MemberState, NodeId, Origin, VERSION,
};
#[doc(inline)]
pub use headcount_game::{
    Leaderboard, LeaderboardEntry, Lock, PlayerSession, Players, StatusChange, StatusChanges,
    actors,
};
#[doc(inline)]
pub use headcount_presence::{
    Ack, Arg, ArgBytes, Args, Author, Change, ChangeKind, Command, CountUpdate, CountUpdates, Diff,
    Error, Event, ForgetError, HomeRequires, ImmediatePresence, Limits, LocalPresence, Presence,
    PresenceCount, PresenceDiffs, PresencePage, PresenceRef, Presences, Present, Reply, Stats,
    Subscription, Tracked, Tracking, TryAgain, Ttl, Type, Values, Watch, WatchEvent, Watching,
};
#[doc(inline)]
pub use headcount_presence::{
    History, HistoryEvent, HistoryMessage, HistorySubscription, MessageId,
};
#[cfg(feature = "redis")]
#[doc(inline)]
pub use headcount_redis::{
    Import, ImportError, ImportRefusal, ImportRefusedKeys, ImportReport, RedisBuilder,
    RedisClients, RedisMember, RedisMemberEvent, RedisMembers, RedisPresence, RedisStats,
};
#[cfg(feature = "socketioxide")]
#[doc(inline)]
pub use headcount_rooms::{Acknowledgements, HeadcountAdapter, SocketIoError, SocketIoState};
#[doc(inline)]
pub use headcount_rooms::{
    Acks, DisconnectReason, Emitter, Names, Packet, RoomChange, RoomChanges, Rooms, RoomsError,
    Selection, Socket, SocketEvent, SocketInfo,
};
#[doc(inline)]
pub use headcount_rpc::client::ClientError;
#[doc(inline)]
pub use headcount_rpc::{Asked, Replies, RequestError, Requests, ServeError, Serving};
pub use node::{
    ClusterPresence, LeaveReport, MemberEvent, Members, Node, NodeBuilder, NodeError, NodeStats,
    Ready, ReadyBy, SaveError, StopReason,
};
#[doc(inline)]
pub use persistence::DiskError;
#[cfg(feature = "redis")]
pub use redis_node::{RedisNode, RedisNodeBuilder};
#[doc(hidden)] // for the CLI
pub use server::admin::console;
#[doc(inline)]
pub use server::admin::console::remote::RemoteConsole;
#[cfg(feature = "http")]
pub use server::http::LastWarnings;

// Former names, which released programs use.
#[doc(hidden)]
pub use headcount_cluster::ClusterKey as Key;
#[doc(hidden)]
pub use headcount_game::{Leaderboard as Ranking, LeaderboardEntry as Ranked};
#[cfg(feature = "redis")]
#[doc(hidden)]
pub use headcount_redis::{ImportRefusal as Refusal, ImportRefusedKeys as Refused};

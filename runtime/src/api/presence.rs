//! Shared data: sets, hashes, counters, strings and lists.
//!
//! [`Presence`] has the commands, which are named after those of Redis. These handles implement it:
//! - [`ClusterPresence`], from a [`Node`](crate::Node)
//! - [`AnyPresence`], if a setting chooses between a cluster and Redis
//! - [`LocalPresence`], in one process, for tests and for the examples below
//!
//! [`ImmediatePresence`] offers the commands that never wait, without `async`. Arguments are
//! anything that implements [`Arg`], and a [`Command`] is a command as a value.
//!
//! # Ephemeral entries
//! Entries written through [`owned`](Presence::owned) disappear from all nodes when the writing
//! node leaves or crashes. Entries written through [`session`](Presence::session) are removed when
//! the session handle is dropped, for example when a player disconnects.
//!
//! ```
//! use headcount::presence::{ChangeKind, WatchEvent};
//! use headcount::{Node, Presence, Watching};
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
//! # Change notifications
//! [`watch`](Watching::watch) yields every change to a key, made on any node, with the old and the
//! new value.
//!
//! ```
//! use headcount::presence::{LocalPresence, WatchEvent};
//! use headcount::{Presence, Watching};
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
//! # Atomic commands
//! Counters are CRDTs, so two nodes that increment concurrently may both see the same result. An
//! increment through [`atomic`](Presence::atomic) runs on the leader and is atomic across
//! the cluster, as are pops, [`set_nx`](Presence::set_nx) and
//! [`compare_and_set`](Presence::compare_and_set).
//!
//! ```
//! use headcount::Presence;
//! use headcount::presence::LocalPresence;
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

#[doc(inline)]
pub use headcount_presence::{
    Ack, Arg, ArgBytes, Args, Author, Change, ChangeKind, ClusterPresence, Command, Error,
    ImmediatePresence, LocalPresence, Presence, Reply, Result, TryAgain, Ttl, Type, Values, Watch,
    WatchEvent, Watching,
};

pub use crate::any_presence::AnyPresence;

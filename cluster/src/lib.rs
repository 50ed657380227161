//! Cluster membership and node-to-node transport.
//!
//! A [`Cluster`] is one node's view of the cluster. It discovers peers through a seed list, reports nodes that join and
//! leave, and keeps one ordered link to each peer. Payloads are opaque to it. Membership uses chitchat's gossip over
//! UDP and links use TCP, both on one advertised `ip:port`.
//!
//! # Layout
//! Pure logic, without IO, clocks or tasks:
//! - [`core`]: the protocol state machine: which nodes are alive, which are linked and which must be dialed
//! - [`id`], [`clock`]: the origin and the timestamp of a write
//! - [`config`], [`limits`], [`pace`]: settings, fixed limits, and retry intervals and timeouts
//! - [`codec`]: binary serialization
//! - [`link`]: frames, handshake decisions and the bounded outbox
//! - [`backoff`]: retry delays
//! - [`ring`]: the choice of a key's home node
//! - [`ports`]: port ranges
//! - [`knobs`]: internal limits that simulations shrink
//!
//! Shells, which perform IO and supply time for the core:
//! - [`net`]: the network abstraction, the listener, the dialer, link sessions and clients
//! - [`seal`]: encryption of that network with the cluster key
//! - `gossip`: chitchat, over the same network abstraction
//! - [`cluster`]: the handle that connects these parts
//! - [`event`]: the events reported to the layer above
//!
//! Everything runs on one thread, inside a tokio `LocalSet`, and is deterministic given its network, clock and seed.

pub mod backoff;
pub mod clock;
pub mod cluster;
pub mod codec;
pub mod config;
pub mod core;
pub mod counters;
mod details;
mod error;
pub mod event;
mod gossip;
pub mod id;
pub mod knobs;
pub mod limits;
pub mod link;
pub mod net;
pub mod pace;
pub mod ports;
pub mod ring;
pub mod seal;

pub use clock::{ClockAhead, ClusterClock, Hlc, HlcClock, SystemClock, WallClock, WallMs};
pub use cluster::Cluster;
pub use config::{ClusterConfig, ConfigError};
pub use core::Parting;
pub use counters::ClusterStats;
pub use details::MemberDetails;
pub use error::StartError;
pub use event::{Class, ClusterEvent, GoneReason, Member, MemberState};
pub use id::{Incarnation, InvalidNodeId, NodeId, Origin};
pub use link::{Link, LinkFull};
pub use net::admission::{Client, Place};
pub use net::client::{ClientDialer, Connected};
pub use net::{Network, TokioNetwork, World};
pub use ring::home;
pub use seal::{Key, KeyError, KeyMode, Keyring};

/// This build's version of headcount, such as `0.1.3`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

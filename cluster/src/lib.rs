//! Cluster membership and node-to-node transport.
//!
//! A [`Cluster`] is one node's view of the cluster. It discovers peers through a seed list, reports
//! nodes that join and leave, and keeps one ordered link to each peer. Payloads are opaque to it.
//! Membership uses chitchat's gossip over UDP and links use TCP, both on one advertised `ip:port`.
//!
//! The protocol is the state machine in [`core`], without IO or tasks. [`net`], [`encryption`] and
//! gossip supply it with bytes and time. They all run on one thread, inside a tokio `LocalSet`, and
//! are deterministic given their network, clock and seed.

pub mod cluster;
pub mod config;
pub mod core;
pub mod counters;
pub mod encryption;
mod error;
pub mod event;
mod founding_obstacle;
mod gossip;
pub mod keyring;
pub mod link;
pub mod net;
mod network;
pub mod platform;
pub mod primitives;

pub use cluster::Cluster;
pub use config::{ClusterConfig, ConfigError};
pub use core::{LeaveOutcome, OtherCluster};
pub use counters::ClusterStats;
pub use error::StartError;
pub use event::ClusterEvent;
pub use founding_obstacle::{FoundingObstacle, SeedCensus};
pub use keyring::{ClusterKey, KeyError, KeyMode, Keyring};
pub use link::{Class, Link, LinkSendError};
pub use net::client_admission::{Client, ClientSlot};
pub use net::client_dialer::{ClientDialer, NodeConnection};
pub use net::{Network, TokioNetwork, World};
pub use primitives::clock::{
    ClockAhead, ClusterClock, Hlc, HlcClock, SystemClock, WallClock, WallMs,
};
pub use primitives::id::{Incarnation, InvalidNodeId, NodeId, Origin};
pub use primitives::identity::{ClusterId, ClusterIdentity, StoredIdentity};
pub use primitives::member::{GoneReason, Member, MemberDetails, MemberState};
pub use primitives::rendezvous::home;

/// This build's version of headcount, as `major.minor.patch`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

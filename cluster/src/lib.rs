//! Cluster membership and node-to-node transport.
//!
//! A [`Cluster`] is one node's view of the cluster. It discovers peers through a seed list, reports
//! nodes that join and leave, and keeps one ordered link to each peer. Payloads are opaque to it.
//! Membership uses chitchat's gossip over UDP and links use TCP, both on one advertised `ip:port`.
//!
//! # Layout
//! Each module may depend only on the modules listed before it. Pure logic, without IO or tasks:
//! - [`limits`], [`timing`], [`backoff`]: fixed limits, intervals and timeouts, and retry delays
//! - [`knobs`]: internal limits that simulations shrink
//! - [`id`], [`clock`]: the origin and the timestamp of a write
//! - [`codec`]: binary serialization; [`ports`]: port ranges
//! - [`rendezvous`]: the choice of a key's home node
//! - [`member`]: a member's identity and state; [`probe`]: liveness probes
//! - [`keyring`]: cluster keys; [`config`]: settings
//! - [`link`]: frames, handshake decisions and the bounded outbox
//! - [`event`]: the events reported to the layer above; `error`: startup errors
//! - [`counters`]: the node's metrics
//! - [`core`]: the protocol state machine: which nodes are alive, which are linked and which must
//!   be dialed
//!
//! Shells, which perform IO and supply time for the core:
//! - `network`: the network abstraction
//! - [`encryption`]: encryption of that network with the cluster key
//! - `gossip`: chitchat, over the same network abstraction
//! - [`net`]: the listener, the dialer, link sessions and clients
//! - [`cluster`]: the handle that connects these parts
//!
//! Everything runs on one thread, inside a tokio `LocalSet`, and is deterministic given its
//! network, clock and seed. The exceptions are for the layers above:
//! - [`spawner`]: further threads; [`tcp`]: listeners for other protocols
//! - [`open_files`]: the process's limit on files and sockets
//! - [`executor`]: timers and tasks for callers outside tokio; [`sync_stream`]: their receivers

pub mod backoff;
pub mod clock;
pub mod cluster;
pub mod codec;
pub mod config;
pub mod core;
pub mod counters;
pub mod encryption;
mod error;
pub mod event;
pub mod executor;
mod gossip;
pub mod id;
pub mod keyring;
pub mod knobs;
pub mod limits;
pub mod link;
pub mod member;
pub mod net;
mod network;
pub mod open_files;
pub mod ports;
pub mod probe;
pub mod rendezvous;
pub mod spawner;
pub mod sync_stream;
pub mod tcp;
pub mod timing;

pub use clock::{ClockAhead, ClusterClock, Hlc, HlcClock, SystemClock, WallClock, WallMs};
pub use cluster::Cluster;
pub use config::{ClusterConfig, ConfigError};
pub use core::LeaveOutcome;
pub use counters::ClusterStats;
pub use error::StartError;
pub use event::ClusterEvent;
pub use id::{Incarnation, InvalidNodeId, NodeId, Origin};
pub use keyring::{ClusterKey, KeyError, KeyMode, Keyring};
pub use link::{Class, Link, LinkSendError};
pub use member::{GoneReason, Member, MemberDetails, MemberState};
pub use net::client_admission::{Client, ClientSlot};
pub use net::client_dialer::{ClientDialer, NodeConnection};
pub use net::{Network, TokioNetwork, World};
pub use rendezvous::home;

/// This build's version of headcount, such as `0.1.3`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

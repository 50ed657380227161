//! The protocol of an idle connection, which lets a peer's kernel report the end of its process.
//!
//! After the handshake, each end sends a [`Greeting`], and then nothing more while the connection is
//! open. Invariant: a node that has sent its greeting, and keeps running, writes [`STILL_RUNNING`]
//! before it closes the connection. A FIN that directly follows the greeting therefore means that the
//! node has ended, unless a proxy has sent it.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::primitives::id::Incarnation;

/// The byte that precedes the close of an idle connection by a node that keeps running.
pub const STILL_RUNNING: u8 = 1;

/// What one end of an idle connection reports about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// Its own address on this connection, if its network reports that.
    pub local: Option<SocketAddr>,
    /// The address at which it sees the other end.
    pub remote: SocketAddr,
    /// Whether it has bound the address that it advertises, which is not so behind a forwarded port.
    pub binds_advertised: bool,
    /// The first incarnation of its process, which tells a restart from a reincarnation.
    pub first_incarnation: Incarnation,
}

impl Greeting {
    /// Whether both ends see the same two addresses, so that no proxy is between them.
    pub fn matches(&self, other: &Self) -> bool {
        // The scope of an IPv6 address is a number that only its machine knows.
        let is_same = |local: Option<SocketAddr>, remote: SocketAddr| {
            local.is_some_and(|it| (it.ip(), it.port()) == (remote.ip(), remote.port()))
        };
        is_same(self.local, other.remote) && is_same(other.local, self.remote)
    }
}

/// Which end of a connection a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// It has dialed.
    Outbound,
    /// It has accepted.
    Inbound,
}

/// How an idle connection has ended after the peer's greeting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdleEnd {
    /// The peer has written [`STILL_RUNNING`].
    Announced,
    /// A FIN has arrived without that byte.
    Fin,
    /// It was reset or has failed, which a firewall can cause too.
    Failed,
}

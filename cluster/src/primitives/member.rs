//! Cluster members: their identity, their state, and diagnostic details for operators.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::primitives::id::{Incarnation, NodeId, Origin};

/// One incarnation of a node, and its address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node's name.
    pub node: NodeId,
    /// The incarnation, which identifies this run of the node.
    pub incarnation: Incarnation,
    /// The advertised address: gossip by UDP, links by TCP.
    pub addr: SocketAddr,
}

impl Member {
    /// The origin under which this member writes.
    pub fn origin(&self) -> Origin {
        Origin::of(&self.node, self.incarnation)
    }
}

/// The state of a member, as seen by this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MemberState {
    /// The member has responded within the detection time.
    Up,
    /// The member has crashed, has not responded for the detection time, or cannot exchange data with
    /// the cluster. Its ephemeral entries are hidden, but not deleted.
    Down,
    /// The member left gracefully, was Down for the whole grace period, or restarted. Its ephemeral
    /// entries are deleted. It can be Up again only if this node was cut off from most of the cluster,
    /// and has since taken a new incarnation itself.
    Gone,
}

/// Why a member is [`MemberState::Gone`]. This is a wire type: append variants, never reorder them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GoneReason {
    /// It left gracefully.
    Left,
    /// It was Down for the whole grace period.
    #[doc(alias = "timed_out")]
    GraceOver,
    /// A newer incarnation of the same node was seen.
    Superseded,
    /// Another node reported it as Gone, without a reason.
    Reported,
    /// An operator removed it with `FORGET`. Other nodes may report it as `Left`.
    Forgotten,
}

/// A node's information about another member: its state and the health of the connection to it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberDetails {
    /// The member.
    pub member: Member,
    /// The member's current state.
    pub state: MemberState,
    /// How long it has been in that state.
    pub state_for: Duration,
    /// How long the current link to the member has been up, or `None` if there is no link.
    pub linked_for: Option<Duration>,
    /// The round-trip time of the link. `None` until measured.
    pub round_trip: Option<Duration>,
    /// How far the member's wall clock is ahead of this node's, in milliseconds.
    pub clock_ahead_ms: Option<i64>,
    /// Whether the member is running but unreachable from some nodes, so that it is avoided as
    /// the leader.
    #[doc(alias = "unreachable")]
    pub is_left_out: bool,
    /// Whether the member's gossip arrives over UDP. If not, gossip falls back to the TCP link.
    pub has_datagrams: bool,
    /// Its version of headcount. `None` for a moment after it has joined.
    pub version: Option<String>,
    /// Its `zone` setting. `None` if it has none, and for a moment after it has joined.
    pub zone: Option<String>,
}

impl MemberDetails {
    /// Creates the details of a member about which only the state is known.
    pub fn new(member: Member, state: MemberState) -> Self {
        let (state_for, linked_for, round_trip, clock_ahead_ms) =
            (Duration::ZERO, None, None, None);
        Self {
            member,
            state,
            state_for,
            linked_for,
            round_trip,
            clock_ahead_ms,
            is_left_out: false,
            has_datagrams: true,
            version: None,
            zone: None,
        }
    }
}

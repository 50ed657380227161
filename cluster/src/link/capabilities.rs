//! Link capabilities: what the nodes at both ends of a link support.
//!
//! They follow from the protocol version of the handshake, and are never sent. All layers share that
//! version, so this module also lists the capabilities of the layers above.

/// The capabilities of a link. The default has none, and stands for a missing link.
#[derive(Debug, Clone, Copy, Default)]
pub struct Capabilities {
    version: u16,
}

impl Capabilities {
    /// The capabilities of a link protocol version.
    pub const fn of(version: u16) -> Self {
        Self { version }
    }

    /// Whether both ends support a capability.
    #[inline]
    pub const fn has(self, capability: Capability) -> bool {
        self.version >= capability.first_version()
    }
}

/// An addition to the link protocol.
#[derive(Debug, Clone, Copy)]
pub enum Capability {
    /// Nodes answer [pings](super::frame::ControlFrame::Ping).
    Pings,
    /// The frames of voters.
    Votes,
    /// A sender reports the messages that it has dropped.
    MissedMessages,
    /// Large messages are sent in parts.
    MessageParts,
    /// Acknowledgements are delayed unless the writer is waiting for them.
    DelayedAcks,
    /// A home node executes edits of strings, fields and members.
    Edits,
    /// It also executes edits of streams, histories and scores.
    StreamAndScoreEdits,
    /// A pong includes the sender's [clock correction](crate::primitives::clock::Correction).
    ClockCorrections,
    /// Nodes answer [liveness probes](crate::primitives::probe) and check requests.
    LivenessProbes,
    /// Atomic commands and their replies list their causal dependencies, and nodes serve fetches.
    Causality,
    /// Nodes compare their replicas.
    Digests,
    /// A primary can be the home node of every key.
    Primary,
    /// Nodes check deadlines before they remove expired keys.
    ExpiryChecks,
    /// Large frames are sent in fragments.
    Fragments,
    /// The frames `Restored` and `RedisHost`.
    Restores,
    /// `majority` uses Raft.
    Raft,
    /// Every node serves requests for its copies of snapshots until it leaves.
    Copies,
    /// The frame `LeaveAck`.
    LeaveAcks,
    /// `DiskFull`, as a frame and as a rejection.
    FullDisks,
    /// Nodes vote on conflicting claims of an actor.
    ClaimVotes,
    /// Nodes distinguish tools from other nodes.
    Tools,
    /// Messages are acknowledged, and resume on the next link.
    Resumption,
    /// Nodes request every acknowledgement that they wait for.
    RequestedAcks,
    /// The frame `LeaseRenewal`.
    LeaseRenewals,
    /// Nodes detect slow nodes.
    SlowNodeProbes,
    /// The frame `OpsUnavailable`.
    OpsUnavailable,
    /// Nodes hold the packets of rooms, and reply to `PublishQuery`.
    HeldPackets,
    /// The frame `Position`.
    Positions,
    /// A home node executes the edit of a rate limiter.
    RateLimitEdits,
}

impl Capability {
    /// The first link protocol version that has it. A released number never changes.
    #[inline]
    pub const fn first_version(self) -> u16 {
        match self {
            Self::Pings | Self::Votes | Self::MissedMessages => 2,
            Self::MessageParts => 3,
            Self::DelayedAcks => 4,
            Self::Edits => 5,
            Self::StreamAndScoreEdits
            | Self::ClockCorrections
            | Self::LivenessProbes
            | Self::Causality
            | Self::Digests
            | Self::Primary => 6,
            Self::ExpiryChecks | Self::Fragments | Self::Restores | Self::Raft | Self::Copies => 7,
            Self::LeaveAcks | Self::FullDisks | Self::ClaimVotes | Self::Tools => 8,
            Self::Resumption | Self::RequestedAcks | Self::LeaseRenewals | Self::SlowNodeProbes => {
                9
            }
            Self::OpsUnavailable | Self::HeldPackets => 10,
            Self::Positions => 11,
            Self::RateLimitEdits => 12,
        }
    }
}

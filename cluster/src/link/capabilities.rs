//! Link capabilities: what the nodes at both ends of a link support.
//!
//! They follow from the protocol version of the handshake, and are never sent. All layers share that
//! version, so this module lists the capabilities of the layers above.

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

/// An addition to the link protocol since its [oldest supported version](super::handshake::PROTOCOL_MIN).
#[derive(Debug, Clone, Copy)]
pub enum Capability {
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
    /// The frame `Verdict`.
    Verdicts,
}

impl Capability {
    /// The first link protocol version that has it. A released number never changes.
    #[inline]
    pub const fn first_version(self) -> u16 {
        match self {
            Self::Resumption | Self::RequestedAcks | Self::LeaseRenewals | Self::SlowNodeProbes => {
                9
            }
            Self::OpsUnavailable | Self::HeldPackets => 10,
            Self::Positions => 11,
            Self::RateLimitEdits | Self::Verdicts => 12,
        }
    }
}

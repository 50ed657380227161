//! Write identifiers: an entry's dot (origin and sequence number), timestamp and owner.
//!
//! An origin is 64 bits on the wire and a 32-bit index in memory ([`OriginIx`]), because every
//! entry carries one. Invariant: an index is only meaningful inside the state that assigned it; it
//! never leaves the node.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::time::Duration;

use headcount_cluster::Hlc;
use serde::{Deserialize, Serialize};

/// The longest reconnect window.
pub(crate) const MAX_WINDOW_SECONDS: u32 = 600;

/// An origin's index in this node's origin table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct OriginIx(
    /// The index plus one. It is never zero, which leaves a niche for enum layouts
    /// ([`crate::collections::inline_vec`]).
    NonZeroU32,
);

impl OriginIx {
    pub(crate) fn new(index: usize) -> Self {
        Self(NonZeroU32::MIN.saturating_add(index as u32))
    }

    pub(crate) fn index(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// The owner of an entry: none (shared), its origin, or a session of its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Owner(pub(crate) u32);

impl Owner {
    /// Outlives its writer.
    pub const SHARED: Self = Self(0);
    /// Removed with the node that wrote it.
    pub const NODE: Self = Self(1);

    /// The numbers of sessions in the node's own process.
    pub(crate) const SESSIONS: RangeInclusive<u32> = 2..=*Self::WINDOWS.start() - 1;
    /// The owners of roster sessions with a reconnect window: one for each second of its length.
    pub(crate) const WINDOWS: RangeInclusive<u32> = (1 << 31) - MAX_WINDOW_SECONDS..=(1 << 31) - 1;
    /// The numbers of the sessions of clients, whose entries have a grace period.
    pub(crate) const CLIENTS: RangeInclusive<u32> = 1 << 31..=u32::MAX;

    /// The `n`-th session of an origin, from 0.
    pub(crate) fn session(n: u32) -> Self {
        Self(n.saturating_add(2))
    }

    /// The owner whose entries outlast their node by this time, in whole seconds from one on.
    pub(crate) fn of_window(window: Duration) -> Self {
        let seconds = window.as_secs().clamp(1, MAX_WINDOW_SECONDS.into()) as u32;
        Self(Self::WINDOWS.start() + seconds - 1)
    }

    pub(crate) fn window(self) -> Option<Duration> {
        let seconds = || u64::from(self.0 - Self::WINDOWS.start() + 1);
        (Self::WINDOWS.contains(&self.0)).then(|| Duration::from_secs(seconds()))
    }

    /// One owner for all those whose entries are shown and hidden together.
    pub(crate) fn visibility_class(self) -> Self {
        if self.is_client() {
            Self(*Self::CLIENTS.start())
        } else if Self::SESSIONS.contains(&self.0) {
            Self::NODE
        } else {
            self
        }
    }

    pub(crate) fn is_shared(self) -> bool {
        self == Self::SHARED
    }

    pub(crate) fn is_client(self) -> bool {
        Self::CLIENTS.contains(&self.0)
    }
}

/// What identifies an entry's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tag {
    pub(crate) origin: OriginIx,
    pub(crate) owner: Owner,
    pub(crate) seq: u64,
    pub(crate) stamp: Hlc,
}

//! Presence without a cluster: the same core with zero peers.
//!
//! For tests, single servers, and code that should work with or without a cluster. It needs no
//! runtime or background task: reads hide expired keys, and writes remove them.

use std::sync::Arc;

use headcount_cluster::{SystemClock, WallClock};

use crate::api::handle::{ClusterPresence, HasHandle, Shared};
use crate::api::immediate::ImmediatePresence;
use crate::protocol::State;
use crate::types::limits::Limits;

/// A presence without a cluster: the data and topics of this process alone, for tests and for a
/// single server.
///
/// ```
/// # use headcount_presence as headcount;
/// use headcount::{LocalPresence, Presence};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let presence = LocalPresence::new();
/// presence.sadd("lobby", ["alice", "bob"]).await?;
/// assert_eq!(presence.scard("lobby").await?, 2);
/// # Ok::<(), headcount_presence::Error>(())
/// # }).unwrap();
/// ```
#[derive(Debug, Clone)]
pub struct LocalPresence {
    handle: ClusterPresence,
}

impl LocalPresence {
    /// An empty presence with the default limits.
    pub fn new() -> Self {
        Self::with_limits(Limits::default(), Arc::new(SystemClock))
    }

    /// Returns a synchronous handle to the same data and topics, with the same owner.
    pub fn immediate(&self) -> ImmediatePresence {
        ImmediatePresence::new(self.handle.without_waiting())
    }

    /// Rejects all commands, and ends subscriptions and watches.
    #[doc(hidden)] // for the Redis backend
    pub fn close_state(&self) {
        drop(self.handle.shared().write_topics(State::close));
    }

    /// Creates an empty presence with the given limits and clock.
    #[doc(hidden)]
    pub fn with_limits(limits: Limits, clock: Arc<dyn WallClock>) -> Self {
        Self {
            handle: ClusterPresence::new(&Shared::without_actor(
                State::local(limits, random_seed()),
                clock,
            )),
        }
    }
}

impl Default for LocalPresence {
    fn default() -> Self {
        Self::new()
    }
}

impl HasHandle for LocalPresence {
    fn handle(&self) -> &ClusterPresence {
        &self.handle
    }

    fn with_handle(&self, handle: ClusterPresence) -> Self {
        Self { handle }
    }
}

/// Without a node there is no outer shell to supply randomness, so the seed is generated here.
#[allow(clippy::disallowed_methods)]
fn random_seed() -> u64 {
    rand::random()
}

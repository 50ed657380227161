//! The interface between the suite and a backend.

use headcount::config::Limits;
use headcount::{AnyPresence, Presence};

use crate::behaviour::Behaviour;

/// A backend with one node or several, started for one case and stopped with it.
pub(crate) trait Backend: Sized + Send + Sync + 'static {
    type Presence: Presence + Into<AnyPresence>;

    /// Its column heading in the manual.
    #[cfg(feature = "redis")]
    const NAME: &'static str;
    const BEHAVIOUR: Behaviour;

    /// Starts the nodes and waits until they are connected and ready.
    async fn start(limits: Limits) -> Self;

    /// A handle for each live node. A write through it is on all nodes when the call returns.
    fn nodes(&self) -> Vec<Self::Presence>;

    /// A handle for each node, whose writes do not wait for replication.
    fn unacknowledged(&self) -> Vec<Self::Presence> {
        self.nodes()
    }

    /// Makes the last node leave gracefully. Returns a handle to it.
    async fn leave(&mut self) -> Self::Presence;

    /// Crashes the last node.
    async fn crash(&mut self);
}

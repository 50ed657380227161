//! What a node remembers of its side of a partition, for the [vote](crate::actors::placement::conflicts).

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_cluster::{NodeId, WallMs};
use headcount_locks::store::Store;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// How long a node that has become ready may need to see all running nodes.
const JOIN_TIME: Duration = Duration::from_secs(2);

/// The greater one has the more recent saves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SideMembership {
    /// The node has only loaded the side's data from its file.
    Stored,
    /// It was ready while it was apart from some other nodes.
    Serving,
}

pub(crate) struct SideHistory {
    has_loaded_file: bool,
    pub(crate) started_at: WallMs,
    ready_at: Option<Instant>,
    /// The nodes that have been running ever since this one joined. `None` while it is joining.
    constant_nodes: Option<BTreeSet<NodeId>>,
    /// When more than half of the nodes were last unreachable.
    pub(crate) outnumbered_at: Option<WallMs>,
}

impl SideHistory {
    /// Call it before the data of any peer arrives.
    pub(super) fn new(store: &Store, me: &NodeId) -> Self {
        Self {
            has_loaded_file: store.read(|view| view.is_registered_as_persistent(me)),
            started_at: store.now(),
            ready_at: None,
            constant_nodes: None,
            outnumbered_at: None,
        }
    }

    pub(super) fn update(&mut self, store: &Store) {
        if store.is_outnumbered() {
            self.outnumbered_at = Some(store.now());
        }
        let running = store.running_nodes();
        if let Some(nodes) = &mut self.constant_nodes {
            nodes.retain(|node| running.contains(node));
        } else if store.is_ready()
            && self.ready_at.get_or_insert_with(Instant::now).elapsed() >= JOIN_TIME
        {
            self.constant_nodes = Some(running);
        }
    }

    /// How this node belongs to a side, in a heal between these nodes. One that has started empty during
    /// the heal belongs to none, because chance has decided whose data it got first.
    pub(crate) fn membership(&self, running: &BTreeSet<NodeId>) -> Option<SideMembership> {
        match &self.constant_nodes {
            Some(nodes) if !running.is_subset(nodes) => Some(SideMembership::Serving),
            Some(_) | None => self.has_loaded_file.then_some(SideMembership::Stored),
        }
    }
}

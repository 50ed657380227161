//! What a node remembers of its side of a partition, for the [vote](crate::actors::placement::conflicts).

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_cluster::{NodeId, WallMs};
use headcount_locks::store::Store;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// How long a node that has become ready may need to see all running nodes.
const JOIN_TIME: Duration = Duration::from_secs(2);

/// A node that lacks a majority for this long is on a side that has lost it. A shorter time can be
/// part of the heal.
const OUTAGE_TIME: Duration = Duration::from_secs(20);

/// How long after an outage the node still counts as having served nothing. It covers a vote.
const OUTAGE_MEMORY: Duration = Duration::from_secs(20);

/// The greater one has the more recent saves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SideMembership {
    /// The node has only loaded the side's data from its file, or has been waiting for a majority.
    Idle,
    /// It had a leader while it was apart from some other nodes.
    Serving,
}

pub(crate) struct SideHistory {
    has_loaded_file: bool,
    pub(crate) started_at: WallMs,
    ready_at: Option<Instant>,
    /// The nodes that have been running ever since this one joined. `None` while it is joining.
    constant_nodes: Option<BTreeSet<NodeId>>,
    lacks_majority_since: Option<Instant>,
    /// The last moment of an outage. A restart from a file ends one.
    outage_at: Option<Instant>,
    proceeded_at: Option<WallMs>,
}

impl SideHistory {
    /// Call it before the data of any peer arrives.
    pub(super) fn new(store: &Store, me: &NodeId) -> Self {
        let has_loaded_file = store.read(|view| view.is_registered_as_persistent(me));
        Self {
            has_loaded_file,
            started_at: store.now(),
            ready_at: None,
            constant_nodes: None,
            lacks_majority_since: None,
            proceeded_at: None,
            outage_at: has_loaded_file.then(Instant::now),
        }
    }

    pub(super) fn update(&mut self, store: &Store) {
        if !store.lacks_majority() {
            self.lacks_majority_since = None;
        } else if (self.lacks_majority_since.get_or_insert_with(Instant::now)).elapsed()
            >= OUTAGE_TIME
        {
            self.outage_at = Some(Instant::now());
        }
        // A side that ends its outage by itself serves from then on.
        if std::mem::replace(&mut self.proceeded_at, store.proceeded_at()) != self.proceeded_at {
            (self.lacks_majority_since, self.outage_at) = (None, None);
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
        let was_apart = (self.constant_nodes.as_ref()).is_some_and(|it| !running.is_subset(it));
        let had_outage = self
            .outage_at
            .is_some_and(|at| at.elapsed() < OUTAGE_MEMORY);
        if was_apart && !had_outage {
            Some(SideMembership::Serving)
        } else {
            (was_apart || self.has_loaded_file).then_some(SideMembership::Idle)
        }
    }
}

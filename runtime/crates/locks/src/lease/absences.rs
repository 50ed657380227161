//! Absent nodes, which may be running behind a partition.
//!
//! A side that *proceeds* without a majority takes over the locks and actors of the other, and its
//! writes would simply replace theirs at the heal. So when a node goes missing, the side that has kept
//! its majority *reasserts* what it holds, by writing it again. The heal then shows concurrent values,
//! between which the nodes can choose.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::{NodeId, Origin};
use tokio::time::Instant;

use crate::store::View;
use crate::topology::Topology;

/// How long after a silent failure the writes are due. The failover comes first.
const DELAY: Duration = Duration::from_secs(3);

/// The same for a persistent node that has exited, which is usually back before. If it restarts
/// behind a partition, its cold start takes longer than this.
const DELAY_AFTER_EXIT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Absences {
    /// The peers that were Up at the last update.
    present: BTreeMap<NodeId, Origin>,
    /// The missing nodes for which nothing has been reasserted yet, and since when they are missing.
    missing: BTreeMap<NodeId, (Origin, Instant)>,
}

impl Absences {
    /// Returns whether locks and claims must be reasserted now.
    pub(super) fn update(&mut self, topology: &Topology, view: View<'_>) -> bool {
        let up = topology.peers.iter().filter(|(_, peer)| peer.is_up);
        let up = up.map(|(node, peer)| (node.clone(), peer.origin)).collect();
        for (node, origin) in std::mem::replace(&mut self.present, up) {
            self.missing.insert(node, (origin, Instant::now()));
        }
        self.missing.retain(|node, (origin, _)| {
            !self.present.contains_key(node)
                && (view.has_persistence() || !view.has_exited(*origin))
        });
        let is_overdue = |(origin, since): &(Origin, Instant)| {
            let delay = if view.has_exited(*origin) {
                DELAY_AFTER_EXIT.min(view.limits().grace / 2)
            } else {
                DELAY
            };
            since.elapsed() >= delay
        };
        let is_due = self.missing.values().any(is_overdue) && !view.lacks_majority();
        if is_due {
            self.missing.clear();
        }
        is_due
    }
}

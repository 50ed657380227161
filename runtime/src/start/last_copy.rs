//! The warning of a leaving node that takes the only copy of the data with it.
//!
//! An acknowledged leave does not show that the peer stays: two nodes that leave at the same moment
//! acknowledge each other. So a node looks for peers that still serve requests, after they have
//! acknowledged that it no longer does. Of two such nodes, at least one sees that the other leaves.

use std::collections::BTreeSet;

use headcount_cluster::{Cluster, LeaveOutcome, NodeId};
use headcount_presence::types::reserved_keys::GET_COPY_REQUEST;

use crate::backup;
use crate::node::Node;

/// The target of the log lines of a leave, which the npm package writes before the process exits.
pub(super) const LOG_TARGET: &str = "headcount::leave";

/// The peers that have the data and are not leaving.
pub(super) struct StayingPeers(BTreeSet<NodeId>);

impl StayingPeers {
    /// The peers must have acknowledged that this node has withdrawn its request handlers.
    pub(super) fn find(node: &Node, cluster: &Cluster) -> Self {
        let ready = node.shared.read(|state, _| state.merged_peers());
        let serving = node.dispatcher.other_nodes(GET_COPY_REQUEST);
        let links = cluster.links();
        let staying = links.iter().filter(|link| {
            ready.contains(&link.peer().origin()) && serving.contains(&link.peer().node)
        });
        Self(staying.map(|link| link.peer().node.clone()).collect())
    }

    /// Warns if none of them has acknowledged the leave of a node that has data and no data file.
    pub(super) fn warn_if_last(&self, node: &Node, outcome: &LeaveOutcome) {
        let me = node.me().node;
        let has_successor = outcome.confirmed.iter().any(|peer| self.0.contains(peer));
        if has_successor || me.is_tool() || node.disk.is_some() || !backup::has_data(&node.shared) {
            return;
        }
        if !outcome.unconfirmed.is_empty() {
            tracing::warn!(target: LOG_TARGET, node = %me, "no other node acknowledged that this node is leaving; if none \
                is running, the data is lost when this node stops");
        } else if node.shared.read(|state, _| state.has_persistence()) {
            tracing::warn!(target: LOG_TARGET, node = %me, "this node is the last to leave and has no data file, so what was \
                written after the persistent nodes stopped is lost; stop those last");
        } else {
            tracing::warn!(target: LOG_TARGET, node = %me, "this node is the last to leave and has no data file, so the \
                cluster's data is lost; to keep it, set `data_dir` (`dataDir` in Node.js), or stop a node \
                only while another is ready");
        }
    }
}

//! A node's cluster identity, and the operator's merge of two clusters.

use std::collections::BTreeSet;

use headcount_cluster::{Cluster, ClusterId, OtherCluster};
use headcount_presence::internal::{Condition, Symptom};

use super::Node;

/// The node has not met that cluster, so nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node has met no other cluster with the id {0} in the last 30 s; `headcount doctor` lists \
     those that the nodes have met, and a seed of one cluster must lead to the other"
)]
pub struct MergeError(ClusterId);

/// What the node's thread publishes about identities, and the merges that it has yet to begin.
#[derive(Debug, Default)]
pub(super) struct IdentityCache {
    id: Option<ClusterId>,
    others: Vec<OtherCluster>,
    mergeable: BTreeSet<ClusterId>,
    merges: BTreeSet<ClusterId>,
}

impl IdentityCache {
    pub(super) fn refresh(&mut self, cluster: &Cluster) {
        for id in std::mem::take(&mut self.merges) {
            cluster.merge(id);
        }
        self.id = cluster.id();
        self.others = cluster.other_clusters();
        self.mergeable = cluster.mergeable_ids();
    }

    pub(super) fn symptoms(&self) -> impl Iterator<Item = Symptom> {
        let others = self.others.iter();
        others.map(|other| Condition::OtherCluster.because(other.to_string()))
    }
}

impl Node {
    /// Returns the id of this node's cluster, which its founder has drawn. A ready node always has
    /// one. After a merge, it is that of the older cluster.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.member_cache.identity.lock().id
    }

    /// Merges this node's cluster with another that has the same name and keys. Their data is mixed
    /// for good. The merge begins within a few seconds.
    ///
    /// # Errors
    /// [`MergeError`] unless this node's seeds lead to that cluster, or its seeds to this node.
    pub fn merge(&self, other: ClusterId) -> Result<(), MergeError> {
        let mut cache = self.member_cache.identity.lock();
        if !cache.mergeable.contains(&other) {
            return Err(MergeError(other));
        }
        cache.merges.insert(other);
        Ok(())
    }
}

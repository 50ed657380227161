//! The reasons for which a node must not found a cluster, and their texts for operators. The rules
//! are in [`core`](crate::core).

use std::fmt;
use std::net::SocketAddr;

use crate::link::handshake::Refusal;
use crate::primitives::id::NodeId;
use crate::primitives::identity::ClusterId;

/// The most missing seeds that a description names.
const MAX_NAMED_SEEDS: usize = 5;

/// Why a node must not found a cluster. Its `Display` continues "this node".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundingObstacle {
    /// At most half of its seeds' machines are present.
    SeedsMissing(SeedCensus),
    /// A seed leads to a cluster that may or may not be this node's.
    OtherCluster {
        /// The address of its node.
        addr: SocketAddr,
        /// Its id.
        id: ClusterId,
    },
    /// A seed refuses it, so several new nodes may have the same mistake in their settings.
    Refused(SocketAddr, Refusal),
    /// It has met a ready node, and has lost it before it had the data.
    ClusterLost(NodeId),
}

impl FoundingObstacle {
    /// What an operator should do.
    pub fn remedy(&self) -> String {
        match self {
            Self::SeedsMissing(_) => "Start those nodes, or correct `seeds`, DNS or the firewall. Do not stop the \
                nodes that are ready. If there are none, `headcount ask ADDRESS PROCEED` starts a cluster without \
                the missing machines"
                .to_owned(),
            Self::OtherCluster { id, .. } => format!(
                "Correct `seeds` or `data_dir`. If this node does belong to that cluster, `headcount ask ADDRESS \
                 MERGE {id}` joins it, with all of this node's data"
            ),
            Self::Refused(..) => "Give this node the settings of the nodes that are ready, and do not stop those. \
                If that node belongs to another cluster, remove it from `seeds`"
                .to_owned(),
            Self::ClusterLost(_) => "Start or reconnect that node. If its data is lost for good, `headcount ask \
                ADDRESS PROCEED` starts a cluster without it"
                .to_owned(),
        }
    }
}

impl fmt::Display for FoundingObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SeedsMissing(census) => write!(
                f,
                "is waiting for its seeds: it has found no running cluster, and starts one only when it sees \
                 most of their machines, but {census}"
            ),
            Self::OtherCluster { addr, id } => write!(
                f,
                "is waiting for its seeds: they lead to {addr}, which belongs to the cluster {id}, but this node's \
                 other seeds or its data file suggest another cluster"
            ),
            Self::Refused(addr, refusal) => {
                write!(f, "is waiting for its seeds: {addr} refuses it: {refusal}")
            }
            Self::ClusterLost(node) => write!(
                f,
                "is waiting for its cluster: it has met the ready node {node}, but cannot load the data from it"
            ),
        }
    }
}

/// How many of the seeds' machines are present, that is, run this node or a linked one at a seed's
/// port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SeedCensus {
    /// How many are present.
    pub present: usize,
    /// The address or name of each of the others, and why it is not present.
    pub missing: Vec<(String, String)>,
    /// A host name among the seeds that has listed this node only since it became ready.
    pub late_name: Option<String>,
}

impl SeedCensus {
    /// How many machines the seeds name.
    pub fn machines(&self) -> usize {
        self.present + self.missing.len()
    }

    /// Whether more than half are present, or there are no seeds.
    pub fn has_majority(&self) -> bool {
        self.missing.is_empty() || self.present > self.missing.len()
    }
}

impl fmt::Display for SeedCensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = self.missing.iter().take(MAX_NAMED_SEEDS);
        let mut reasons: Vec<String> = named.map(|(seed, why)| format!("{seed}: {why}")).collect();
        if self.missing.len() > MAX_NAMED_SEEDS {
            reasons.push(format!("{} more", self.missing.len() - MAX_NAMED_SEEDS));
        }
        let (present, machines) = (self.present, self.machines());
        write!(
            f,
            "it sees {present} of {machines} ({})",
            reasons.join("; ")
        )
    }
}

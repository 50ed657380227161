//! What the cluster counts of itself, for metrics and for tests.
//!
//! Counters only grow, from the start of the node; `links_up`, `known_incarnations` and `clients` are gauges. They are
//! updated where the thing happens and read as one [`ClusterStats`]. A row in `runtime/src/counts.rs` shows one in
//! `STATS` and as a metric.

use crate::link::handshake::Refusal;

/// A snapshot of a node's counters.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct ClusterStats {
    /// Whether this node lives and not all others can reach it, so that no key has its home here.
    pub is_out_of_reach: bool,
    /// Links that are established now.
    pub links_up: usize,
    /// Links that were established since the start.
    pub links_established: u64,
    /// Links that ended since the start.
    pub links_lost: u64,
    /// Incarnations that gossip knows now, this node's included.
    pub known_incarnations: usize,
    /// Connections that did not begin with our handshake, or with a malformed one.
    pub garbage_handshakes: u64,
    /// Connections that were closed because too many were in their handshake.
    pub dropped_connections: u64,
    /// Clients that are connected now.
    pub clients: usize,
    /// Clients that this node refused.
    pub refused_clients: u64,
    /// Connections that were closed because a client sent what has no meaning.
    pub garbage_clients: u64,
    /// Links that were closed because of a frame over the limit or without meaning.
    pub garbage_frames: u64,
    /// Handshakes that this node refused, by reason.
    pub refused: RefusalCounts,
    /// Frames that were sent, heartbeats included.
    pub frames_out: u64,
    /// Those of them that calling threads wrote themselves.
    pub frames_out_by_callers: u64,
    /// Bytes that were sent on links.
    pub bytes_out: u64,
    /// Frames that came, heartbeats included.
    pub frames_in: u64,
    /// Bytes that came on links.
    pub bytes_in: u64,
    /// Gossip datagrams that were sent.
    pub datagrams_out: u64,
    /// Gossip datagrams that came and were taken.
    pub datagrams_in: u64,
    /// Gossip datagrams that were not sent because they exceed the limit.
    pub oversized_datagrams: u64,
    /// Gossip datagrams that the system refused to send.
    pub unsent_datagrams: u64,
    /// Datagrams that came and were not gossip of this cluster, or would have overfilled it.
    pub garbage_datagrams: u64,
    /// Datagrams that came and that no key of the cluster has opened.
    pub unsealed_datagrams: u64,
    /// Times that this node took a new incarnation after the first.
    pub reincarnations: u64,
    /// The fingerprints of this node's keys, that of the one which seals first.
    pub keys: Vec<String>,
}

/// Handshakes that this node refused, by reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct RefusalCounts {
    /// The dialer is of another cluster.
    pub other_cluster: u64,
    /// The dialer differs in a setting that all nodes must have alike.
    pub other_setting: u64,
    /// No protocol version in common.
    pub incompatible_version: u64,
    /// Another live process has the dialer's name.
    pub name_in_use: u64,
    /// A higher incarnation of the dialer is known.
    pub stale_incarnation: u64,
    /// The dialer's incarnation is Gone here.
    pub gone: u64,
    /// Too many incarnations are known.
    pub cluster_full: u64,
    /// The dialer meant another node.
    pub not_you: u64,
    /// The dialer is this node.
    pub yourself: u64,
    /// This node is starting or leaving.
    pub unready: u64,
    /// The dialer has no key of the cluster, or another.
    pub no_key: u64,
}

impl RefusalCounts {
    /// The refusals that an operator has to mend. The others happen whenever nodes come and go.
    pub fn mistakes(&self) -> u64 {
        let of_settings = self.other_cluster + self.other_setting + self.no_key;
        of_settings + self.incompatible_version + self.name_in_use + self.cluster_full
    }

    pub(crate) fn count(&mut self, refusal: &Refusal) {
        let counter = match refusal {
            Refusal::OtherCluster { .. } => &mut self.other_cluster,
            Refusal::OtherSetting { .. } => &mut self.other_setting,
            Refusal::IncompatibleVersion { .. } => &mut self.incompatible_version,
            Refusal::NameInUse { .. } => &mut self.name_in_use,
            Refusal::StaleIncarnation { .. } => &mut self.stale_incarnation,
            Refusal::Gone => &mut self.gone,
            Refusal::ClusterFull => &mut self.cluster_full,
            Refusal::NotYou { .. } => &mut self.not_you,
            Refusal::Yourself => &mut self.yourself,
            Refusal::Unready => &mut self.unready,
            Refusal::OtherKey => &mut self.no_key,
        };
        *counter += 1;
    }
}

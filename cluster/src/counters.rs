//! Cluster counters, for metrics and tests.
//!
//! Counters increase monotonically from the start of the node; `links_up`, `known_incarnations` and
//! `clients` are gauges. They are updated where the event occurs and read together as a
//! [`ClusterStats`]. To expose one in `STATS` and as a metric, add it to the table in
//! `runtime/src/metrics/metric_names.rs`.

use crate::link::handshake::Refusal;

/// A snapshot of a node's counters.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct ClusterStats {
    /// Whether this node is running but unreachable from some peers, so that it is avoided as
    /// the leader.
    pub is_out_of_reach: bool,
    /// Links that are established now.
    pub links_up: usize,
    /// Links that were established since the start.
    pub links_established: u64,
    /// Links that were closed since the start.
    pub links_lost: u64,
    /// Incarnations currently known to gossip, including this node's.
    pub known_incarnations: usize,
    /// Connections that did not begin with a valid headcount handshake.
    pub garbage_handshakes: u64,
    /// Connections that were closed because too many handshakes were pending.
    pub dropped_connections: u64,
    /// Clients that are connected now.
    pub clients: usize,
    /// Clients that this node refused.
    pub refused_clients: u64,
    /// Connections that were closed because a client sent invalid data.
    pub garbage_clients: u64,
    /// Links that were closed because of an oversized or invalid frame.
    pub garbage_frames: u64,
    /// Handshakes that this node refused, by reason.
    pub refused: RefusalCounts,
    /// Frames that were sent, heartbeats included.
    pub frames_out: u64,
    /// Sent frames that the calling thread wrote directly to the socket.
    pub frames_out_by_callers: u64,
    /// Bytes that were sent on links.
    pub bytes_out: u64,
    /// Frames that were received, heartbeats included.
    pub frames_in: u64,
    /// Bytes that were received on links.
    pub bytes_in: u64,
    /// Gossip datagrams that were sent.
    pub datagrams_out: u64,
    /// Gossip datagrams that were received and accepted.
    pub datagrams_in: u64,
    /// Gossip datagrams that were not sent because they exceeded the size limit.
    pub oversized_datagrams: u64,
    /// Gossip datagrams that the operating system failed to send.
    pub unsent_datagrams: u64,
    /// Received datagrams that were not this cluster's gossip, or would have exceeded the limit on
    /// known incarnations.
    pub garbage_datagrams: u64,
    /// Received datagrams that no cluster key could decrypt.
    pub unsealed_datagrams: u64,
    /// Times that this node took a new incarnation after the first.
    pub reincarnations: u64,
    /// The fingerprints of this node's cluster keys. The key that is used for encryption comes
    /// first.
    pub keys: Vec<String>,
}

/// Handshakes that this node refused, by reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct RefusalCounts {
    /// The dialer belongs to another cluster.
    pub other_cluster: u64,
    /// The dialer differs in a setting that must be equal on all nodes.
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
    /// The dialer expected a different node at this address.
    pub not_you: u64,
    /// The dialer is this node.
    pub yourself: u64,
    /// This node is starting or leaving.
    pub unready: u64,
    /// The dialer has no cluster key, or a different one.
    pub no_key: u64,
}

impl RefusalCounts {
    /// Returns the number of refusals that need an operator's action. The others are normal when
    /// nodes join and leave.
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

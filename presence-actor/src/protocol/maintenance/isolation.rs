//! Expiry without a leader, as on the minority side of a partition.
//!
//! The majority may renew any key that it has, so a minority must not remove those. But the minority
//! may be all that is left of the cluster, and would then fill up with expired keys. The absent nodes
//! cannot have seen what this side has written since its last link to them ended, so a check among the
//! nodes of this side suffices for keys that consist only of such writes. The other keys are kept,
//! and their number cannot grow.
//!
//! There are no rounds, so one node removes the keys with ordinary writes.

use std::collections::BTreeSet;

use crdts::VClock;
use headcount_cluster::{NodeId, Origin, WallMs};

use crate::protocol::Replica;
use crate::protocol::peers::Peers;

/// A period in which this node is on a minority side that has no contact with the other nodes.
#[derive(Debug)]
pub(super) struct Isolation {
    absent: BTreeSet<NodeId>,
    /// The peers that have been Up during it.
    present: BTreeSet<Origin>,
    /// All that this side had written at its first check. `None` until then.
    vector: Option<VClock<Origin>>,
    /// No node of this side has renewed a deadline up to this time.
    confirmed_until: WallMs,
    /// Whether this node removes the side's keys.
    pub(super) is_responsible: bool,
    /// Whether an expired key had to be kept.
    pub(super) has_kept_keys: bool,
}

impl Isolation {
    pub(super) fn new(peers: &Peers) -> Self {
        Self {
            absent: peers.absent_nodes().into_iter().collect(),
            present: peers.nodes_up().into_iter().map(|it| it.0).collect(),
            vector: None,
            confirmed_until: WallMs::default(),
            is_responsible: false,
            has_kept_keys: false,
        }
    }

    pub(super) fn is_absent(&self, node: &NodeId) -> bool {
        self.absent.contains(node)
    }

    /// Whether no node has changed sides. Records those that have joined this one.
    pub(super) fn continues_with(&mut self, peers: &Peers) -> bool {
        let up = peers.nodes_up();
        self.present.extend(up.iter().map(|(origin, _)| *origin));
        !up.iter().any(|(_, node)| self.is_absent(node))
            && peers.absent_nodes().iter().all(|it| self.is_absent(it))
    }

    /// Records a completed check, whose reports the replica has applied.
    pub(super) fn record_check(&mut self, until: WallMs, replica: &Replica) {
        self.vector.get_or_insert_with(|| replica.origins.vector());
        self.confirmed_until = self.confirmed_until.max(until);
    }

    /// The clock may have been set back.
    pub(super) fn limit_to(&mut self, now: WallMs) {
        self.confirmed_until = self.confirmed_until.min(now);
    }

    pub(super) fn has_confirmed(&self, deadline: WallMs) -> bool {
        deadline <= self.confirmed_until
    }

    /// Whether all entries of a key were written on this side during the isolation.
    pub(super) fn covers(&self, replica: &Replica, key: &[u8]) -> bool {
        let (Some(vector), Some(state)) = (&self.vector, replica.keyspace.keys.get(key)) else {
            return false;
        };
        state.first_writes().all(|(ix, seq)| {
            let origin = replica.origins.name(ix);
            (origin == replica.origin() || self.present.contains(&origin))
                && seq > vector.get(&origin)
        })
    }
}

//! Full volumes: writes that add data are refused before the voters run out of space.
//!
//! Every command needs the Raft log, including those that delete data. So a node reports its volume
//! as full while there is still room for deletions and for compaction, and keeps voting. All nodes
//! refuse growing writes while the voters that have room are no quorum. A single full volume
//! therefore stops no write.

use std::collections::BTreeMap;

use headcount_cluster::Origin;

use crate::format::wire::Frame;
use crate::protocol::State;
use crate::protocol::peers::Peer;
use crate::telemetry::health::DiskSpace;

/// Gossip rounds for which a report holds. It is repeated in each, so a broken link loses nothing.
const REPORT_ROUNDS: u64 = 25;

#[derive(Debug, Default)]
pub(super) struct Volumes {
    own: DiskSpace,
    /// The peers with a full volume, each with the gossip round of its last report.
    full: BTreeMap<Origin, u64>,
}

impl State {
    /// Records how much room this node's files have.
    pub fn handle_disk_space(&mut self, space: DiskSpace) {
        let before = std::mem::replace(&mut self.disk.volumes.own, space);
        if (before == DiskSpace::Full) != (space == DiskSpace::Full) {
            self.report_volume();
            self.update_disk_refusal();
        }
    }

    /// Whether writes that add data are refused, because too few voters have room for them.
    pub fn is_out_of_disk_space(&self) -> bool {
        self.replica.disk_refusal.is_some()
    }

    pub(crate) fn disk_space(&self) -> DiskSpace {
        self.disk.volumes.own
    }

    pub(crate) fn handle_disk_full(&mut self, from: Origin, is_full: bool) {
        let full = &mut self.disk.volumes.full;
        let before = if is_full {
            full.insert(from, self.replica.uptime.round())
        } else {
            full.remove(&from)
        };
        if before.is_some() != is_full {
            self.update_disk_refusal();
        }
    }

    pub(crate) fn volumes_round(&mut self) {
        let round = self.uptime.round();
        (self.disk.volumes.full).retain(|_, reported| round < *reported + REPORT_ROUNDS);
        if self.disk_space() == DiskSpace::Full {
            self.report_volume();
        }
        self.update_disk_refusal();
    }

    fn report_volume(&mut self) {
        let frame = Frame::DiskFull(self.disk_space() == DiskSpace::Full);
        self.peers.broadcast(Peer::is_established, &frame);
    }

    fn update_disk_refusal(&mut self) {
        let own = (self.disk_space() == DiskSpace::Full).then(|| self.origin());
        let full: Vec<Origin> = self.disk.volumes.full.keys().copied().chain(own).collect();
        self.replica.disk_refusal = self.needed_voter_among(&full);
    }
}

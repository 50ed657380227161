//! Persistence, for a node with a data file and for a cluster in which some nodes have one.
//!
//! A node reads its file before it contacts any peer. It then behaves like a replica that was disconnected for a while,
//! and the merge rules decide what is kept. Those rules need metadata that is normally garbage collected, so collection
//! pauses while a persistent node (one with a data file) is absent.
//!
//! `checkpoint` writes the start of a file, and `restore` reads a file.

mod checkpoint;
mod restore;

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_cluster::knobs::Knob;
use headcount_cluster::{NodeId, Origin, WallMs};

pub use self::checkpoint::Checkpoint;
pub use self::restore::Restore;
use super::State;
use super::peer::Peer;
use super::replica::Currency;
use crate::journal::Journal;
use crate::life::Age;
use crate::limits::{DISK_PATIENCE, MAX_UNSAVED_BYTES, SPENT_HOLD};

#[derive(Debug, Default)]
pub(super) struct Disk {
    /// When the shell last took the journal.
    taken_at: Age,
    /// When the shell took the last journal that is now on disk.
    saved_at: Age,
    /// Persistent nodes that are absent, or have returned with data that this node still lacks.
    awaited: BTreeSet<NodeId>,
    /// Since when any persistent node has been awaited.
    absent_since: Option<Age>,
    /// Whether a file or node that has not been merged yet may have later deadlines or more counter increments.
    pub(super) awaits_files: bool,
    /// Whether the node that last wrote the file had no peers when it stopped.
    was_alone: bool,
}

impl State {
    /// Takes all changes since the last call.
    pub fn take_journal(&mut self) -> Journal {
        self.disk.taken_at = self.life.age();
        self.replica.journal.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Records that all journals taken so far are on disk, in a file of `bytes` bytes.
    pub fn handle_saved(&mut self, bytes: u64) {
        self.disk.saved_at = self.disk.taken_at;
        self.stats.disk_bytes = bytes;
    }

    /// How far the file lags behind memory. Time advances in gossip rounds, so the last round is not counted.
    pub(super) fn disk_behind(&self) -> Duration {
        let since = self.journal.as_ref().map(|_| self.life.age().since(self.disk.saved_at));
        since.unwrap_or_default().saturating_sub(self.limits.gossip_interval)
    }

    /// Caps the journal so that a stalled disk cannot exhaust memory.
    pub(super) fn cap_journal(&mut self) {
        if self.life.age().since(self.disk.taken_at) > DISK_PATIENCE
            && let Some(journal) = &mut self.replica.journal
        {
            journal.cap(MAX_UNSAVED_BYTES);
        }
    }

    /// Called when this node becomes ready. A single-node cluster forgets its previous origin immediately, so that even
    /// short runs do not accumulate origins.
    pub(super) fn begin_to_keep(&mut self) {
        let now = self.life.round_at();
        self.attend_keepers(now);
        if self.disk.was_alone && self.peers.is_empty() && !self.disk.awaits_files {
            self.replica.origins.clear_logs_but(self.replica.me);
            // The first call starts a batch and the second completes it.
            (0..2).for_each(|_| self.forget_origins(now));
        }
    }

    /// Registers this node as persistent once it qualifies, and tracks absent persistent nodes.
    pub(super) fn attend_keepers(&mut self, now: WallMs) {
        if self.is_keeper() {
            self.replica.enlist(now);
        }
        let is_behind = |peer: &&Peer| self.disk.awaited.contains(&peer.member.node) && !self.has_file_of(peer);
        let returning = self.peers.values().filter(is_behind).map(|peer| peer.member.node.clone());
        self.disk.awaited = returning.chain(self.absent_keepers()).collect();
        let lacks_some = !self.disk.awaited.is_empty();
        self.disk.absent_since = lacks_some.then(|| self.disk.absent_since.unwrap_or(self.life.age()));
        let is_joining = (self.journal.is_some() || self.is_lasting()) && !self.readiness.is_ready();
        self.replica.currency = match self.journal {
            Some(_) if is_joining => Currency::Restored,
            _ if is_joining || lacks_some => Currency::Incomplete,
            _ => Currency::Current,
        };
        let lacks_peers = self.journal.is_some()
            && self.has_yet_to_meet()
            && self.life.age().since(Age::default()) < self.limits.grace;
        let awaits = is_joining
            || lacks_peers
            || lacks_some && self.keepers_absent_for() < Knob::AbsenceSeconds.cap_seconds(SPENT_HOLD);
        if std::mem::replace(&mut self.disk.awaits_files, awaits) && !awaits {
            self.replica.keyspace.deadlines.recheck_overdue();
        }
    }

    /// Whether a persistent node is absent, or has returned with data that this node still lacks.
    pub fn lacks_files(&self) -> bool {
        !self.disk.awaited.is_empty()
    }

    fn has_file_of(&self, peer: &Peer) -> bool {
        match &peer.link.sync_target {
            Some(target) => self.knows(target),
            None => peer.is_greeted() && self.knows_all_of(peer),
        }
    }

    pub(super) fn keepers_absent_for(&self) -> Duration {
        self.disk.absent_since.map(|since| self.life.age().since(since)).unwrap_or_default()
    }

    /// Handles a peer's graceful leave. If this node persists all of the peer's data, no node needs to wait for the
    /// peer's file.
    pub(super) fn take_over_from(&mut self, leaver: Origin, now: WallMs) {
        let keeps = self.is_keeper() && self.disk_behind() < DISK_PATIENCE;
        if let Some(peer) = self.peers.get(&leaver).filter(|peer| keeps && self.knows_all_of(peer)) {
            self.replica.strike_out(&peer.member.node, now);
        }
    }

    fn is_keeper(&self) -> bool {
        self.journal.is_some() && self.readiness.is_ready() && !self.closed
    }
}

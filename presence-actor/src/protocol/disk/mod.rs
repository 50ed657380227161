//! Persistence, for a node with a data file and for a cluster in which some nodes have one.
//!
//! A node reads its file before it contacts any peer. It then behaves like a replica that was
//! disconnected for a while, and the merge rules decide what is kept. Those rules need metadata
//! that is normally garbage collected, so collection pauses while a persistent node (one with a
//! data file) is absent.
//!
//! `checkpoint` writes the start of a file, and `restore` reads a file. `obsolete_file` keeps an old
//! file from undoing the restore of a backup. `full_volumes` refuses writes before the voters run
//! out of space. `old_files` keeps nodes from founding a cluster on outdated files, and
//! `unused_files` first merges those of stopped nodes.

mod checkpoint;
mod full_volumes;
mod obsolete_file;
mod old_files;
mod restore;
mod unused_files;

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_cluster::{NodeId, Origin, StoredIdentity, WallMs};

pub use self::checkpoint::Checkpoint;
use self::full_volumes::Volumes;
pub use self::old_files::FileWait;
pub use self::restore::Restore;
use self::unused_files::UnusedFiles;
pub use self::unused_files::{FileOwner, SkipReason, UnusedFile};
use super::State;
use super::peers::Peer;
use crate::format::journal::Journal;
use crate::protocol::peers::expected_nodes::absence_limit;
use crate::replica::Freshness;
use crate::telemetry::uptime::Uptime;
use crate::types::limits::{DISK_STALL_TIMEOUT, MAX_UNSAVED_BYTES};

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(crate) struct DiskState {
    /// When the shell last took the journal.
    taken_at: Uptime,
    /// When the shell took the last journal that is now on disk.
    saved_at: Uptime,
    /// Persistent nodes that are absent, or have returned with data that this node still lacks.
    awaited_nodes: BTreeSet<NodeId>,
    /// Since when any persistent node has been awaited.
    absent_since: Option<Uptime>,
    /// Whether a file or node that has not been merged yet may have later deadlines or more counter
    /// increments.
    pub(super) awaits_files: bool,
    /// Whether this node, or a peer that it has caught up with, has had the data of all files at
    /// some time. A node that is absent now has then not continued alone.
    pub(super) has_merged_all_files: bool,
    /// Whether the node that last wrote the file had no peers when it stopped.
    was_alone: bool,
    /// When this node loaded its file, unless that was empty.
    loaded_at: Option<WallMs>,
    is_obsolete: bool,
    volumes: Volumes,
    unused: UnusedFiles,
}

impl State {
    /// Takes all changes since the last call.
    pub fn take_journal(&mut self) -> Journal {
        self.disk.taken_at = self.uptime.uptime();
        self.mark_taken_data();
        self.replica.journal.as_mut().map_or_default(std::mem::take)
    }

    /// Records that all journals taken so far are on disk, in a file of `bytes` bytes.
    pub fn handle_saved(&mut self, bytes: u64) {
        self.disk.saved_at = self.disk.taken_at;
        self.mark_saved_data();
        self.stats.disk_bytes = bytes;
    }

    /// How far the file lags behind memory. Time advances in gossip rounds, so the last round is
    /// not counted.
    pub fn disk_lag(&self) -> Duration {
        let since = self
            .journal
            .as_ref()
            .map(|_| self.uptime.uptime().since(self.disk.saved_at));
        since
            .unwrap_or_default()
            .saturating_sub(self.limits.gossip_interval)
    }

    /// Caps the journal so that a stalled or slow disk cannot exhaust memory. Once the journal is
    /// larger than the data, rewriting the file is also less work.
    pub(super) fn cap_journal(&mut self) {
        let is_stalled = self.uptime.uptime().since(self.disk.taken_at) > DISK_STALL_TIMEOUT;
        let allowance = if is_stalled { 0 } else { 2 * self.data_bytes() };
        if let Some(journal) = &mut self.replica.journal {
            journal.enforce_limit(MAX_UNSAVED_BYTES + allowance);
        }
    }

    /// Called when this node becomes ready. A single-node cluster forgets its previous origin
    /// immediately, so that even short runs do not accumulate origins.
    pub(super) fn start_persistence(&mut self) {
        let now = self.uptime.last_round_at();
        self.update_persistent_nodes(now);
        if self.disk.was_alone && self.peers.is_empty() && !self.disk.awaits_files {
            self.replica.origins.clear_logs_except(self.replica.me);
            // The first call starts a batch and the second completes it.
            (0..2).for_each(|_| self.forget_origins(now));
        }
    }

    /// Registers this node as persistent once it qualifies, and tracks absent persistent nodes.
    pub(super) fn update_persistent_nodes(&mut self, now: WallMs) {
        if self.is_persistent() {
            self.replica.register_persistent(now);
        }
        self.review_files();
        let is_behind = |peer: &&Peer| {
            self.disk.awaited_nodes.contains(&peer.member.node)
                && !peer.is_merged_into(&self.replica)
        };
        let returning = self
            .peers
            .values()
            .filter(is_behind)
            .map(|peer| peer.member.node.clone());
        self.disk.awaited_nodes = returning.chain(self.absent_persistent_nodes()).collect();
        let is_incomplete = !self.disk.awaited_nodes.is_empty();
        self.disk.absent_since =
            is_incomplete.then(|| self.disk.absent_since.unwrap_or(self.uptime.uptime()));
        let is_joining =
            (self.journal.is_some() || self.has_persistence()) && !self.readiness.is_ready();
        let is_recent = self.uptime.uptime().since(Uptime::default()) < self.limits.grace;
        let present = self.peers.values().filter(|peer| {
            let node = &peer.member.node;
            self.is_registered_as_persistent(node) && !self.disk.awaited_nodes.contains(node)
        });
        let is_minority = is_recent
            && !self.disk.has_merged_all_files
            && self.disk.awaited_nodes.len() > present.count();
        self.replica.freshness = match self.journal {
            Some(_) if is_joining => Freshness::Restored,
            Some(_) if is_minority => Freshness::Minority,
            _ if is_joining || is_incomplete => Freshness::Incomplete,
            _ => Freshness::Current,
        };
        let has_unknown_peers = self.journal.is_some() && self.has_unknown_nodes() && is_recent;
        let awaits = is_joining
            || has_unknown_peers
            || is_incomplete && self.persistent_absence() < absence_limit();
        if std::mem::replace(&mut self.disk.awaits_files, awaits) && !awaits {
            self.replica.keyspace.deadlines.recheck_overdue();
        }
        if !awaits && self.readiness.is_ready() && self.has_persistence() {
            self.record_all_files_merged();
        }
    }

    /// Stores the cluster's identity. It is reported again when this node has become ready.
    pub(super) fn handle_identified(&mut self, identity: &StoredIdentity, now: WallMs) {
        if self.is_persistent() {
            self.replica.store_identity(identity, now);
        }
    }

    pub(super) fn record_all_files_merged(&mut self) {
        if !std::mem::replace(&mut self.disk.has_merged_all_files, true) {
            self.replica.keyspace.deadlines.recheck_overdue();
        }
    }

    /// Whether a persistent node is absent, or has returned with data that this node still lacks.
    pub fn is_missing_files(&self) -> bool {
        !self.disk.awaited_nodes.is_empty()
    }

    /// Whether this node has started from its file, and has yet to meet most of the nodes that it names.
    /// They are not members, so no rule of `Peers` counts them, but they may be running behind a partition.
    pub(super) fn awaits_most_files(&self) -> bool {
        self.disk.awaits_files
            && !self.disk.has_merged_all_files
            && self.disk.awaited_nodes.len() > self.peers.up_count()
    }

    /// Whether those nodes outnumber this one. Like members that are Down, they count only for `grace`.
    pub(crate) fn is_outnumbered_by_files(&self) -> bool {
        self.awaits_most_files() && self.persistent_absence() < self.limits.grace
    }

    /// The nodes that make [`is_missing_files`](Self::is_missing_files) true.
    pub fn awaited_files(&self) -> &BTreeSet<NodeId> {
        &self.disk.awaited_nodes
    }

    pub(super) fn persistent_absence(&self) -> Duration {
        self.disk
            .absent_since
            .map_or_default(|since| self.uptime.uptime().since(since))
    }

    /// Handles a peer's graceful leave. If this node persists all of the peer's data, no node needs
    /// to wait for the peer's file.
    pub(super) fn take_over_persistence(&mut self, leaver: Origin, now: WallMs) {
        let is_persisting = self.is_persistent() && self.disk_lag() < DISK_STALL_TIMEOUT;
        if let Some(peer) = self
            .peers
            .get(&leaver)
            .filter(|peer| is_persisting && peer.is_covered_by(&self.replica))
        {
            self.replica.unregister_persistent(&peer.member.node, now);
        }
    }

    fn is_persistent(&self) -> bool {
        self.journal.is_some() && self.readiness.is_ready() && !self.closed
    }
}

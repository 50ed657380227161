//! Merging the files that no running node uses: before a cluster is founded, and when the survivors
//! of a crash wait for the disks of voters that have exited.
//!
//! A file is merged like a peer's snapshot, so its age does no harm. A starting node that finds a
//! ready peer merges nothing. The shell finds and reads the files, and this module decides when it
//! does so and which files belong to the cluster.
//!
//! Starting nodes may have different directories. So each sends its peers a [`FileReport`], and the
//! founder waits for the files that only they can read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use headcount_cluster::{GoneReason, NodeId, Origin, WallMs};

use super::old_files::FileWait;
use crate::format::wire::{FileReport, Frame, KnownVersions};
use crate::protocol::State;
use crate::protocol::consensus::UnusedLog;
use crate::protocol::peers::Peer;

/// Gossip rounds after which a search is repeated, because a node may have stopped since. Two
/// seconds at the default interval.
const SEARCH_INTERVAL_ROUNDS: u64 = 10;

/// Who has written an unused file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileOwner {
    /// A persistent node, all of whose data is in the file.
    Persistent,
    /// A persistent node that also stores actor snapshots for others, and so is still awaited.
    Standby,
    /// The last node of a cluster without persistent nodes.
    LastNode,
}

/// The contents of a file that no running node uses.
#[derive(Debug)]
pub struct UnusedFile {
    pub(super) owner: FileOwner,
    pub(super) chunks: VecDeque<Bytes>,
    pub(super) covered: KnownVersions,
    /// The nodes that have written its data.
    pub(super) writers: Vec<Origin>,
    /// The origins that had ended when its node stopped.
    pub(super) gone: Vec<Origin>,
    pub(super) restored_at: Option<WallMs>,
    pub(super) log: Option<UnusedLog>,
}

/// Why an unused file is not merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    /// It shares no write with this node's data.
    #[error("it has the data of another cluster with the same name")]
    OtherCluster,
    /// It would undo a restore.
    #[error("it predates the restore of a backup")]
    BeforeRestore,
    /// This node's own file is obsolete, so a starting node stops.
    #[error("a backup was restored into it after this node's other data was written")]
    AfterRestore,
}

#[derive(Debug, Default)]
pub(super) struct UnusedFiles {
    search: Search,
    /// The gossip round in which the last search ended.
    searched_in: Option<u64>,
    /// Why that search was incomplete.
    failure: Option<String>,
    has_merged_data: bool,
    /// The nodes whose registration ends when this one is ready.
    replaced: Vec<NodeId>,
    /// The nodes whose logs the current search has taken over.
    taken_logs: BTreeSet<NodeId>,
    pub(super) report: FileReport,
    reports: BTreeMap<Origin, FileReport>,
    wait: Option<FileWait>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Search {
    /// The node has no directory to search.
    #[default]
    Never,
    Idle,
    /// The shell must search, or is doing so.
    Due,
}

/// The shell's side.
impl State {
    /// Makes this node ask for a search before it founds a cluster. Its directories now have the files
    /// with these names. Call it before any other input.
    pub fn expect_unused_files(&mut self, names: BTreeSet<NodeId>) {
        self.disk.unused.search = Search::Idle;
        self.disk.unused.report.unmerged = names;
    }

    /// Whether the shell must merge the unused files, and then call
    /// [`end_file_search`](Self::end_file_search).
    pub fn is_file_search_due(&self) -> bool {
        self.disk.unused.search == Search::Due
    }

    /// Whether to merge another file. A starting node stops when it finds a ready peer, and a survivor
    /// when enough voters are back, or when it could not save the data.
    pub fn wants_unused_files(&self) -> bool {
        if self.readiness.is_ready() {
            !self.exited_voters_awaited_for_disks().is_empty() && !self.is_disk_failing()
        } else {
            !self.has_ready_peer()
        }
    }

    /// Whether a peer is ready, so that this node joins instead of founding.
    pub fn has_ready_peer(&self) -> bool {
        self.established_ready_peers().next().is_some()
    }

    /// Whether this node has a link to the node with this name.
    pub fn is_connected_to(&self, node: &NodeId) -> bool {
        (self.peers.connected_nodes()).any(|peer| peer.member.node == *node)
    }

    /// Starts to merge a file. No snapshot may be [loading](Self::is_loading), and this one is until the
    /// merge has ended. Returns whether the file has anything new.
    ///
    /// # Errors
    /// [`SkipReason`], in which case the data is unchanged.
    pub fn begin_file_merge(&mut self, file: &mut UnusedFile) -> Result<bool, SkipReason> {
        if file.writers.is_empty() {
            return Ok(false);
        }
        if self.has_persistence() || self.disk.unused.has_merged_data {
            if (file.writers.iter()).all(|it| self.origins.applied(*it) == 0) {
                return Err(SkipReason::OtherCluster);
            }
            if file.restored_at < self.restored_at() {
                return Err(SkipReason::BeforeRestore);
            }
            if file.restored_at > self.restored_at() && self.journal.is_some() {
                self.disk.is_obsolete |= !self.readiness.is_ready();
                return Err(SkipReason::AfterRestore);
            }
        }
        self.disk.unused.has_merged_data = true;
        if self.journal.is_some() && !self.readiness.is_ready() {
            (self.disk.loaded_at).get_or_insert(self.replica.uptime.last_round_at());
        }
        let is_new = !self.has_applied(&file.covered.iter().collect::<Vec<_>>());
        if is_new {
            self.begin_stored_merge(std::mem::take(&mut file.chunks), file.covered.clone());
        }
        Ok(is_new)
    }

    /// Counts the node of a merged file as back.
    pub fn end_file_merge(&mut self, name: NodeId, mut file: UnusedFile, now: WallMs) {
        // A process that has kept its data early in its leave may still be running.
        (file.gone).retain(|it| *it != self.origin() && !self.peers.contains_key(it));
        self.handle_gone(&file.gone, GoneReason::Reported, now);
        if self.leader().is_none() {
            if let Some(log) = file.log {
                self.take_over_log(log);
            }
            self.disk.unused.taken_logs.insert(name.clone());
        }
        match file.owner {
            FileOwner::Persistent => self.disk.unused.replaced.push(name.clone()),
            FileOwner::Standby | FileOwner::LastNode => {}
        }
        self.disk.unused.report.merged.insert(name);
    }

    /// Whether the cluster expects a node to return with its files.
    pub fn needs_files_of(&self, node: &NodeId) -> bool {
        self.is_registered_as_persistent(node) || self.is_needed_for_generation(node)
    }

    /// Records that a voter's log is in this node's file, and that its own has been deleted.
    pub fn handle_log_retired(&mut self, voter: NodeId) {
        self.forget_retired_voter(&voter);
        self.disk.unused.report.retired_voters.insert(voter);
    }

    /// Ends a search. After a `failure`, this node founds no cluster, and the search is repeated.
    pub fn end_file_search(&mut self, failure: Option<String>, now: WallMs) {
        let unused = &mut self.disk.unused;
        (unused.search, unused.searched_in) = (Search::Idle, Some(self.replica.uptime.round()));
        if failure.is_none() {
            unused.report.unmerged.clear();
        }
        unused.failure = failure;
        unused.taken_logs.clear();
        let frame = Frame::Files(Box::new(unused.report.clone()));
        self.peers.broadcast(Peer::is_linked, &frame);
        self.update_persistent_nodes(now);
        self.update_readiness();
    }
}

/// The protocol's side.
impl State {
    /// Whether the current search has taken over a node's log, or has found that it has none.
    pub(in crate::protocol) fn has_taken_log_of(&self, node: &NodeId) -> bool {
        self.disk.unused.taken_logs.contains(node)
    }

    /// Why the files keep this node from founding a cluster, if they do.
    pub(crate) fn file_wait(&self) -> Option<&FileWait> {
        (self.disk.unused.wait.as_ref()).filter(|_| !self.has_ready_peer())
    }

    /// Whether the files allow this node to found a cluster now. If not, a later input will.
    pub(crate) fn review_files_before_founding(&mut self) -> bool {
        if self.has_obsolete_file() || self.request_file_search() {
            return false;
        }
        self.disk.unused.wait = self.find_file_wait();
        self.disk.unused.wait.is_none() || self.readiness.is_quorum_waived()
    }

    /// Updates the reason to wait, and searches if that may end it, here or at the founder.
    pub(super) fn review_files(&mut self) {
        if self.readiness.is_ready() {
            return self.replace_merged_nodes();
        }
        self.disk.unused.wait = None;
        if self.is_tool() || self.readiness.has_loaded() || self.has_ready_peer() {
            return;
        }
        let is_late = self.has_finished_discovery();
        let wait = is_late.then(|| self.find_file_wait()).flatten();
        let lacks_files = !matches!(wait, None | Some(FileWait::Unmerged(_)));
        if lacks_files || self.has_files_for_founder() && (is_late || self.has_met_all_members()) {
            self.request_file_search();
        }
        // The first search may find what is missing.
        if self.disk.unused.searched_in.is_some() || !self.is_file_search_due() {
            self.disk.unused.wait = wait;
        }
    }

    /// The report that precedes the `Hello` of a new link, unless there is nothing to report.
    pub(crate) fn begin_file_reports(&mut self, peer: Origin) -> Option<Frame> {
        let unused = &mut self.disk.unused;
        unused.reports.remove(&peer);
        (unused.report != FileReport::default())
            .then(|| Frame::Files(Box::new(unused.report.clone())))
    }

    pub(crate) fn handle_file_report(&mut self, from: Origin, report: FileReport) {
        for voter in &report.retired_voters {
            self.forget_retired_voter(voter);
        }
        if !self.readiness.is_ready() {
            self.disk.unused.reports.insert(from, report);
        }
    }

    /// Asks for a search, unless the last one is recent. Returns whether one is due.
    fn request_file_search(&mut self) -> bool {
        let (unused, round) = (&mut self.disk.unused, self.replica.uptime.round());
        let is_outdated =
            (unused.searched_in).is_none_or(|it| round >= it + SEARCH_INTERVAL_ROUNDS);
        if unused.search == Search::Idle && is_outdated {
            unused.search = Search::Due;
            self.peers.wake_shell();
        }
        self.is_file_search_due()
    }

    fn find_file_wait(&self) -> Option<FileWait> {
        if let Some(failure) = &self.disk.unused.failure {
            return Some(FileWait::Unreadable(failure.clone()));
        }
        let present = self.present_nodes();
        let has_unmerged = |(_, report): &(&NodeId, &FileReport)| {
            report.unmerged.iter().any(|it| !present.contains(it))
        };
        match self.file_reports().find(has_unmerged) {
            Some((node, _)) => Some(FileWait::Unmerged(node.clone())),
            None => self.find_old_files(),
        }
    }

    /// Whether a peer will found the cluster, and no peer before this node has all its files.
    fn has_files_for_founder(&self) -> bool {
        let is_before = |node: &NodeId| Some(node) < self.node.as_ref();
        let mut present = self.present_nodes();
        let earlier = self.file_reports().filter(|(node, _)| is_before(node));
        present.extend(earlier.flat_map(|(_, report)| &report.unmerged));
        (self.peers.connected_nodes()).any(|peer| is_before(&peer.member.node))
            && (self.disk.unused.report.unmerged.iter()).any(|it| !present.contains(it))
    }

    /// This node, its peers, and the nodes whose files they have merged.
    pub(in crate::protocol) fn present_nodes(&self) -> BTreeSet<&NodeId> {
        let peers = self.peers.connected_nodes().map(|it| &it.member.node);
        let reports = self.file_reports().map(|(_, report)| report);
        let merged = (reports.chain([&self.disk.unused.report])).flat_map(|it| &it.merged);
        peers.chain(&self.node).chain(merged).collect()
    }

    /// Those of the [present nodes](Self::present_nodes) that have started without their files.
    pub(super) fn nodes_without_files(&self) -> BTreeSet<&NodeId> {
        let own = (self.node.iter()).map(|node| (node, &self.disk.unused.report));
        let mut nodes = self.present_nodes();
        for (node, report) in self.file_reports().chain(own) {
            nodes.retain(|it| !(report.has_own_file && *it == node || report.merged.contains(it)));
        }
        nodes
    }

    fn file_reports(&self) -> impl Iterator<Item = (&NodeId, &FileReport)> {
        self.peers.connected_nodes().filter_map(|peer| {
            let report = self.disk.unused.reports.get(&peer.member.origin())?;
            Some((&peer.member.node, report))
        })
    }

    /// Takes the place of the nodes whose files this one has merged, and ends the reports.
    fn replace_merged_nodes(&mut self) {
        if !self.disk.unused.taken_logs.is_empty() {
            return; // this node's own files may not have the merged data yet
        }
        let UnusedFiles {
            replaced, report, ..
        } = std::mem::take(&mut self.disk.unused);
        if self.leader().is_none() {
            self.disk.unused.report.retired_voters = report.retired_voters;
        }
        for node in replaced {
            if self.is_persistent() && !self.is_up(&node) {
                (self.replica).unregister_persistent(&node, self.replica.uptime.last_round_at());
            }
        }
    }
}

//! Merging the files of stopped nodes: before this node or a peer founds a cluster, and when it has
//! survived most voters.
//!
//! The core says when to search, and which files belong to the cluster. They are merged from the
//! newest to the oldest, so a node without data continues the cluster that ran last.
//!
//! Invariant: nothing is deleted before this node's own files have it, so a crash at any point only
//! makes another node repeat the merge.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::OptionFuture;
use headcount_cluster::{ClusterConfig, NodeId};
use headcount_presence::actor::{Driver, FileSink};
use headcount_presence::protocol::{FileOwner, Restore, State, StoredLog, UnusedFile};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::error::DiskError;
use super::file_storage::{LOCK_RETRY_INTERVAL, LOCK_TIMEOUT, lock_for_merge, run_blocking};
use super::kept_dir::KeptDir;
use super::node_dirs::NodeDirs;
use super::writer::DiskHandle;
use super::{format, load};

/// How long this node waits for each of its own files. After that, it deletes nothing.
const SYNC_TIMEOUT: Duration = Duration::from_mins(1);

/// The pause between a survivor's searches. A process releases its directory only after it has closed
/// its connections, so the first search may come too early.
const SURVIVOR_SEARCH_INTERVAL: Duration = Duration::from_millis(200);

/// A data file as it was found.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FoundFile {
    modified_at: SystemTime,
    /// The name of its node, or of a kept file.
    pub(super) name: NodeId,
    pub(super) path: PathBuf,
}

impl FoundFile {
    pub(super) fn at(path: PathBuf, name: NodeId) -> Option<Self> {
        let metadata = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        Some(Self {
            modified_at: metadata.modified().ok()?,
            name,
            path,
        })
    }
}

/// The directories in which a node looks for unused files.
pub(crate) struct FileSources {
    node: NodeId,
    nodes: Option<NodeDirs>,
    kept: Option<KeptDir>,
    /// The files that they had at the start.
    names: BTreeSet<NodeId>,
}

impl FileSources {
    /// Returns `None` if there is no directory to search.
    pub(crate) async fn find(
        data_dir: Option<&Path>,
        kept: Option<KeptDir>,
        config: &ClusterConfig,
    ) -> Option<Self> {
        let nodes = data_dir.map(|path| NodeDirs::new(path, config));
        // The search reports errors.
        let mut files = Vec::new();
        if let Some(nodes) = &nodes {
            files.extend(nodes.list().await.unwrap_or_default());
        }
        if let Some(kept) = &kept {
            files.extend(kept.list().await.unwrap_or_default());
        }
        (nodes.is_some() || kept.is_some()).then(|| Self {
            node: config.node.clone(),
            nodes,
            kept,
            names: files.into_iter().map(|file| file.name).collect(),
        })
    }
}

pub(crate) struct FileMerger {
    sources: FileSources,
    sink: FileSink,
    /// Whether the node has started from a file of a cluster.
    has_own_data: bool,
    /// The files that later searches skip.
    handled: BTreeSet<FoundFile>,
}

/// A file whose data this node has.
struct MergedFile {
    found: FoundFile,
    owner: FileOwner,
    is_new: bool,
}

impl FileMerger {
    pub(crate) fn new(mut sources: FileSources, driver: &Driver) -> Self {
        Self {
            sink: driver.expect_unused_files(std::mem::take(&mut sources.names)),
            has_own_data: driver.shared().read(|state, _| state.has_persistence()),
            sources,
            handled: BTreeSet::new(),
        }
    }

    /// Runs on this thread until the returned set is dropped.
    pub(crate) fn spawn(self, disk: Option<DiskHandle>) -> JoinSet<()> {
        let mut task = JoinSet::new();
        task.spawn_local(self.run(disk));
        task
    }

    async fn run(mut self, disk: Option<DiskHandle>) {
        let is_ready = |state: &State| state.ready().is_some();
        loop {
            (self
                .sink
                .wait_until(|it| it.is_file_search_due() || is_ready(it)))
            .await;
            if self.read(is_ready) {
                break;
            }
            let failure = self.search(disk.as_ref()).await.err();
            let failure = failure.filter(|error| {
                if self.has_own_data {
                    warn!(node = %self.sources.node, "this node cannot merge the files of stopped nodes: {error}");
                }
                !self.has_own_data
            });
            self.sink.end_search(failure.map(|it| it.to_string()));
        }
        let expiring = self.sources.kept.take().map(KeptDir::expire_files);
        let surviving = (self.sources.nodes.take().zip(disk))
            .map(async |(nodes, disk)| self.replace_exited_voters(&nodes, &disk).await);
        futures::join!(OptionFuture::from(expiring), OptionFuture::from(surviving));
    }

    /// Takes the place of killed voters that had the same `data_dir`, whenever they are awaited.
    async fn replace_exited_voters(&mut self, nodes: &NodeDirs, disk: &DiskHandle) {
        self.has_own_data = true;
        self.handled.clear();
        let mut has_failed = false;
        loop {
            self.sink.wait_until(State::wants_unused_files).await;
            let searched = self.search_exited_voters(nodes, disk).await;
            if let (Err(error), false) = (&searched, has_failed) {
                warn!(node = %self.sources.node, "this node cannot merge the files of stopped nodes: {error}");
            }
            has_failed = searched.is_err();
            sleep(SURVIVOR_SEARCH_INTERVAL).await;
        }
    }

    async fn search_exited_voters(
        &mut self,
        nodes: &NodeDirs,
        disk: &DiskHandle,
    ) -> Result<(), DiskError> {
        let files = self.unhandled(nodes.list().await?);
        if !files.iter().any(|it| self.is_awaited(it)) {
            return Ok(());
        }
        let _merging = lock(nodes.path()).await?;
        let (mut unused, mut locks, mut has_unlinked_process) = (Vec::new(), Vec::new(), false);
        // A node that does not vote may have taken over a log, and then been killed too.
        for found in self.unhandled(nodes.list().await?) {
            match NodeDirs::try_lock(&found)? {
                Some(lock) if self.read(|it| it.needs_files_of(&found.name)) => {
                    locks.push(lock);
                    unused.push(found);
                }
                Some(_) => {}
                None => has_unlinked_process = true,
            }
        }
        // That process may have the logs that are missing.
        unused.retain(|it| !has_unlinked_process || NodeDirs::has_log(it));
        if !unused.iter().any(|it| self.is_awaited(it)) {
            return Ok(());
        }
        let mut merged = Vec::new();
        for found in unused {
            merged.extend(self.merge(found, Some(nodes)).await?);
        }
        for file in &merged {
            // If its log stays, a later search may have to take it over.
            self.handled.remove(&file.found);
        }
        self.retire_all(&merged, Some(disk)).await;
        self.sink.end_search(None);
        Ok(())
    }

    fn is_awaited(&self, file: &FoundFile) -> bool {
        self.read(|state| state.exited_voters_awaited_for_disks().contains(&file.name))
    }

    async fn search(&mut self, disk: Option<&DiskHandle>) -> Result<(), DiskError> {
        if let Some(nodes) = self.sources.nodes.clone() {
            self.search_data_dir(&nodes, disk).await?;
        }
        // A node that has just got a `data_dir` continues with the data that it has kept before.
        match self.sources.kept.clone() {
            Some(kept) if !self.has_own_data => self.search_kept_dir(&kept, disk).await,
            Some(_) | None => Ok(()),
        }
    }

    async fn search_data_dir(
        &mut self,
        nodes: &NodeDirs,
        disk: Option<&DiskHandle>,
    ) -> Result<(), DiskError> {
        if !self.has_own_data {
            nodes.warn_of_misplaced_files().await;
        }
        if self.unhandled(nodes.list().await?).is_empty() {
            return Ok(());
        }
        let _merging = lock(nodes.path()).await?;
        let (mut merged, mut locks) = (Vec::new(), Vec::new());
        let deadline = Instant::now() + LOCK_TIMEOUT;
        for found in self.unhandled(nodes.list().await?) {
            if let Some(lock) = self.lock_node_dir(&found, deadline).await? {
                locks.push(lock);
                merged.extend(self.merge(found, Some(nodes)).await?);
            }
        }
        self.retire_all(&merged, disk).await;
        Ok(())
    }

    async fn search_kept_dir(
        &mut self,
        kept: &KeptDir,
        disk: Option<&DiskHandle>,
    ) -> Result<(), DiskError> {
        if !kept.path().is_dir() {
            return Ok(());
        }
        // The last node may still be writing its file.
        let _merging = lock(kept.path()).await?;
        let mut merged = Vec::new();
        for found in self.unhandled(kept.list().await?) {
            merged.extend(self.merge(found, None).await?.map(|it| it.found));
        }
        if !merged.is_empty() && self.sync(disk).await {
            kept.remove(merged).await;
        }
        Ok(())
    }

    /// Those that remain to be merged, the newest first.
    fn unhandled(&self, mut files: Vec<FoundFile>) -> Vec<FoundFile> {
        files.retain(|file| {
            !self.handled.contains(file) && !self.read(|it| it.is_connected_to(&file.name))
        });
        files.sort_by(|first, second| second.cmp(first));
        files
    }

    /// Locks a node's directory, unless it is in use. Without data of its own, this node first waits
    /// for the other to stop or to link.
    async fn lock_node_dir(
        &self,
        file: &FoundFile,
        deadline: Instant,
    ) -> Result<Option<File>, DiskError> {
        loop {
            let lock = NodeDirs::try_lock(file)?;
            if lock.is_some()
                || self.has_own_data
                || Instant::now() >= deadline
                || self.read(|it| it.is_connected_to(&file.name))
            {
                return Ok(lock);
            }
            sleep(LOCK_RETRY_INTERVAL).await;
        }
    }

    /// Merges a file in `nodes`, or a kept one. Returns `None` if it is skipped.
    async fn merge(
        &mut self,
        found: FoundFile,
        nodes: Option<&NodeDirs>,
    ) -> Result<Option<MergedFile>, DiskError> {
        if !self.read(State::wants_unused_files) {
            return Ok(None);
        }
        let (node, started_at) = (self.sources.node.clone(), Instant::now());
        let (owner, file) = match self.load(&found, nodes.cloned()).await {
            Ok(loaded) => loaded,
            Err(error) if self.has_own_data => {
                warn!(%node, "this node cannot merge the file of a stopped node: {error}");
                self.handled.insert(found);
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        self.handled.insert(found.clone());
        let path = found.path.display();
        match self.sink.merge(found.name.clone(), file).await {
            Ok(is_new) => {
                if is_new {
                    info!(%node, "this node merged the data of a stopped node from {path} in {:.1?}", started_at.elapsed());
                }
                Ok(Some(MergedFile {
                    found,
                    owner,
                    is_new,
                }))
            }
            Err(reason) => {
                warn!(%node, "this node ignores the unused file {path}, because {reason}; move it away");
                Ok(None)
            }
        }
    }

    async fn load(
        &self,
        found: &FoundFile,
        nodes: Option<NodeDirs>,
    ) -> Result<(FileOwner, UnusedFile), DiskError> {
        let file = found.clone();
        let mut restore = self.sink.shared().read(|state, now| {
            Restore::new(
                file.name.clone(),
                state.limits().clone(),
                now,
                state.origin().0,
            )
        });
        let load = move || {
            let path = &file.path;
            let bytes = fs::read(path).map_err(|error| DiskError::unusable(path, &error))?;
            let parsed = format::parse(format::DATA, &Bytes::from(bytes), path, None)?;
            load::apply(parsed, &mut restore, path)?;
            let (owner, log) = match nodes {
                Some(nodes) => (NodeDirs::owner(&file), nodes.read_log(&file)?),
                None => (FileOwner::LastNode, StoredLog::default()),
            };
            Ok((owner, restore.into_unused_file(owner, log)))
        };
        let loaded = run_blocking(move || Ok(load())).await;
        loaded.map_err(|error| DiskError::unusable(&found.path, &error))?
    }

    /// Returns whether this node's own files have all that it has merged.
    async fn sync(&self, disk: Option<&DiskHandle>) -> bool {
        let Some(disk) = disk else { return false };
        let shared = self.sink.shared();
        timeout(SYNC_TIMEOUT, disk.sync()).await == Ok(Ok(()))
            && shared.wait_until(SYNC_TIMEOUT, State::is_log_saved).await
    }

    /// Retires the files once this node's own have their contents. One that fails is not tried again.
    async fn retire_all(&mut self, merged: &[MergedFile], disk: Option<&DiskHandle>) {
        if merged.is_empty() || !self.sync(disk).await {
            return;
        }
        for file in merged {
            if let Err(error) = self.retire(file).await {
                warn!(node = %self.sources.node, "the files of the stopped node {} are merged, but cannot be \
                    deleted: {error}", file.found.name);
                self.handled.insert(file.found.clone());
            }
        }
    }

    /// Deletes a stopped node's Raft log. Its data file stays until a later founder has no use for it,
    /// because the node may be about to start.
    async fn retire(&self, file: &MergedFile) -> io::Result<()> {
        let name = &file.found.name;
        let is_needed = self.read(|state| state.needs_files_of(name));
        if self.read(|state| state.should_retire_log_of(name)) {
            NodeDirs::remove_log(&file.found).await?;
            self.sink.report_log_retired(name.clone());
        }
        if file.owner == FileOwner::Persistent && !file.is_new && !is_needed {
            NodeDirs::remove(&file.found).await?;
            info!(node = %self.sources.node, "this node deleted the unused file {}, all of whose data is in its \
                own", file.found.path.display());
        }
        Ok(())
    }

    fn read<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.sink.shared().read(|state, _| read(state))
    }
}

async fn lock(folder: &Path) -> Result<File, DiskError> {
    (lock_for_merge(folder).await).map_err(|error| DiskError::unusable(folder, &error))
}

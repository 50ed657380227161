//! The directories of other nodes in `data_dir`.
//!
//! A node's default name changes with its host name and port, so a recreated container or a reload
//! leaves a directory that no process uses.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use bytes::Bytes;
use headcount_cluster::{ClusterConfig, NodeId};
use headcount_presence::protocol::{FileOwner, StoredLog};
use tracing::warn;

use super::error::DiskError;
use super::file_storage::{
    CONSENSUS_FILE, COPIES_FILE, CURRENT_FILE, LOCK_FILE, ignore_not_found, node_dir, open_lock,
    run_blocking, sync_dir, try_lock,
};
use super::unused_files::FoundFile;
use super::{consensus_file, format};

#[derive(Clone)]
pub(super) struct NodeDirs {
    path: PathBuf,
    cluster: String,
    node: NodeId,
    warning: Arc<Once>,
}

impl NodeDirs {
    pub(super) fn new(data_dir: &Path, config: &ClusterConfig) -> Self {
        Self {
            // The process may change its working directory later.
            path: std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()),
            cluster: config.cluster.clone(),
            node: config.node.clone(),
            warning: Arc::new(Once::new()),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The data files of the cluster's other nodes, in use or not.
    pub(super) async fn list(&self) -> Result<Vec<FoundFile>, DiskError> {
        let dirs = self.clone();
        let files = run_blocking(move || {
            let folders = dirs.folders()?.into_iter();
            Ok(folders.filter_map(|it| dirs.find_file(&it)).collect())
        });
        (files.await).map_err(|error| DiskError::unusable(&self.path, &error))
    }

    fn folders(&self) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(&self.path)?.map(|it| Ok(it?.path())).collect()
    }

    fn find_file(&self, folder: &Path) -> Option<FoundFile> {
        let path = folder.join(CURRENT_FILE);
        let name = match format::read_header(&path) {
            Ok(header) => (header.cluster == self.cluster).then_some(header.node)?,
            // It may be this cluster's, so the merge must report the error.
            Err(_) if folder.join(LOCK_FILE).exists() => {
                folder.file_name()?.to_str()?.replace('+', ":")
            }
            Err(_) => return None,
        };
        let name = NodeId::new(name).ok()?;
        (name != self.node && node_dir(&self.path, name.whole()) == folder)
            .then(|| FoundFile::at(path, name))?
    }

    /// Warns once of a file that is not merged, because it is a copy or has another cluster name.
    pub(super) async fn warn_of_misplaced_files(&self) {
        let dirs = self.clone();
        let misplaced = run_blocking(move || {
            let own = node_dir(&dirs.path, dirs.node.whole());
            let mut folders = dirs.folders()?.into_iter().chain([dirs.path.clone()]);
            Ok(folders.find(|folder| {
                *folder != own
                    && dirs.find_file(folder).is_none()
                    && format::read_header(&folder.join(CURRENT_FILE)).is_ok()
                    && !is_in_use(folder)
            }))
        });
        if let Ok(Some(folder)) = misplaced.await {
            self.warning.call_once(|| {
                warn!(node = %self.node, "this node has no data file yet, and no process is using {}. If that is its \
                    data, stop this node and restart it with its previous `cluster`; the file must be in a directory of \
                    `data_dir` that has the name of the node that wrote it", folder.join(CURRENT_FILE).display());
            });
        }
    }

    /// Locks the directory of a file, unless a running node has.
    pub(super) fn try_lock(file: &FoundFile) -> Result<Option<File>, DiskError> {
        let folder = folder_of(file);
        let lock = open_lock(folder).and_then(|lock| Ok(try_lock(&lock)?.then_some(lock)));
        lock.map_err(|error| DiskError::unusable(folder, &error))
    }

    /// Whether the file's node also stores actor snapshots. It blocks.
    pub(super) fn owner(file: &FoundFile) -> FileOwner {
        let path = folder_of(file).join(COPIES_FILE);
        let is_empty = |bytes: Vec<u8>| {
            let parsed = format::parse(format::COPIES, &bytes.into(), &path, None);
            parsed.is_ok_and(|it| it.blocks.iter().all(|(_, block)| block.is_empty()))
        };
        if ignore_not_found(fs::read(&path)).is_ok_and(|bytes| bytes.is_none_or(is_empty)) {
            FileOwner::Persistent
        } else {
            FileOwner::Standby
        }
    }

    pub(super) fn has_log(file: &FoundFile) -> bool {
        folder_of(file).join(CONSENSUS_FILE).exists()
    }

    /// Reads the Raft log beside a file. One that is damaged is ignored, as its node would. It blocks.
    pub(super) fn read_log(&self, file: &FoundFile) -> Result<StoredLog, DiskError> {
        let path = folder_of(file).join(CONSENSUS_FILE);
        let bytes = ignore_not_found(fs::read(&path));
        let Some(bytes) = bytes.map_err(|error| DiskError::unusable(&path, &error))? else {
            return Ok(StoredLog::default());
        };
        let owner = (self.cluster.as_str(), file.name.whole());
        Ok(consensus_file::parse(&Bytes::from(bytes), &path, owner)?.unwrap_or_default())
    }

    /// Durably deletes the Raft log beside a file.
    pub(super) async fn remove_log(file: &FoundFile) -> io::Result<()> {
        let folder = folder_of(file).to_owned();
        run_blocking(move || {
            ignore_not_found(fs::remove_file(folder.join(CONSENSUS_FILE)))?;
            sync_dir(&folder)
        })
        .await
    }

    /// Deletes a node's files, and its directory unless that has others.
    pub(super) async fn remove(file: &FoundFile) -> io::Result<()> {
        let folder = folder_of(file).to_owned();
        run_blocking(move || {
            for name in [CONSENSUS_FILE, COPIES_FILE, CURRENT_FILE, LOCK_FILE] {
                let path = folder.join(name);
                ignore_not_found(fs::remove_file(path.with_extension("next")))?;
                ignore_not_found(fs::remove_file(path))?;
            }
            drop(fs::remove_dir(folder));
            Ok(())
        })
        .await
    }
}

fn folder_of(file: &FoundFile) -> &Path {
    file.path.parent().unwrap_or(&file.path)
}

fn is_in_use(folder: &Path) -> bool {
    File::open(folder.join(LOCK_FILE)).is_ok_and(|lock| lock.try_lock_shared().is_err())
}

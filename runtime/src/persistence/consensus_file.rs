//! The file `consensus`, with the node's Raft vote and log.
//!
//! It has the blocks of the data file. Records are appended and synced as soon as the core has any,
//! because commands wait for them. The core decides when the file is replaced by a shorter one, and
//! when the data file must be synced first.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{ClusterConfig, NodeId};
use headcount_presence::actor::LogSource;
use headcount_presence::api::handle::Shared;
use headcount_presence::protocol::{LogWrite, State, StoredLog};
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::error::DiskError;
use super::format;
use super::free_space::{NodeFile, SharedBudget};
use super::storage::{DiskStorage, FileKind, StorageOp};
use super::writer::{DiskHandle, collect_block};

/// The interval between attempts after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Only bounds a single wait for records.
const IDLE_TIMEOUT: Duration = Duration::from_hours(1);

pub(crate) struct ConsensusFile {
    node: NodeId,
    storage: Box<dyn DiskStorage>,
    header: Vec<u8>,
    /// The first write of a process replaces the file, and so sets this.
    length: u64,
    budget: SharedBudget,
    stored: StoredLog,
}

impl ConsensusFile {
    /// Reads the file, if it exists. One that is damaged is ignored, which is as safe as a lost disk.
    pub(crate) async fn load(
        storage: Box<dyn DiskStorage>,
        ClusterConfig { node, cluster, .. }: &ClusterConfig,
        budget: &SharedBudget,
    ) -> Result<Self, DiskError> {
        let (path, file) = (storage.path(), storage.read().await);
        let mut stored = StoredLog::default();
        if let Some(file) = file.map_err(|error| DiskError::unusable(&path, &error))? {
            budget
                .lock()
                .set_length(NodeFile::Consensus, file.len() as u64);
            stored = parse(&file.into(), &path, (cluster, node.whole()))?.unwrap_or_else(|| {
                warn!(%node, "{} is damaged and is ignored. This node votes again when it has caught up with the \
                    others; check its disk", path.display());
                StoredLog::default()
            });
        }
        Ok(Self {
            node: node.clone(),
            storage,
            header: format::file_header(format::CONSENSUS, cluster, node.whole()),
            length: 0,
            budget: Arc::clone(budget),
            stored,
        })
    }

    /// Takes the contents that were loaded.
    pub(crate) fn take_stored(&mut self) -> StoredLog {
        std::mem::take(&mut self.stored)
    }

    pub(crate) fn warn_of_older_data(&self) {
        warn!(node = %self.node, "{} is ignored, because the data file beside it is older. This node votes again \
            when it has caught up with the others", self.storage.path().display());
    }

    /// Keeps the file up to date until the future is dropped.
    pub(crate) async fn run(mut self, shared: Arc<Shared>, source: LogSource, data: DiskHandle) {
        let mut has_failed = false;
        loop {
            let Some(write) = source.take() else {
                shared.wait_until(IDLE_TIMEOUT, State::has_log_write).await;
                continue;
            };
            let path = self.storage.path();
            if let Err(error) = self.write(&write, &data).await {
                if !std::mem::replace(&mut has_failed, true) {
                    error!(node = %self.node, "{} cannot be written: {error}. This node does not vote until that \
                        succeeds, and atomic commands fail if most voters cannot; if the disk is full, free up \
                        space", path.display());
                }
                source.report_failed(&write);
                drop(self.storage.execute(vec![StorageOp::Discard]).await);
                self.budget.lock().discard_next(NodeFile::Consensus);
                sleep(RETRY_INTERVAL).await;
            } else {
                if std::mem::take(&mut has_failed) {
                    info!(node = %self.node, "{} was rewritten and is up to date", path.display());
                }
                source.report_saved(&write, &self.budget);
            }
        }
    }

    async fn write(&mut self, write: &LogWrite, data: &DiskHandle) -> io::Result<()> {
        if write.needs_data {
            data.sync().await.map_err(io::Error::other)?;
        }
        let (file, mut steps) = if write.is_checkpoint {
            // An attempt that is bound to fail must not take the space of the data file's rewrite.
            (self.budget.lock()).check(
                NodeFile::Consensus,
                FileKind::Next,
                write.bytes() as u64,
            )?;
            self.length = self.header.len() as u64;
            let header = StorageOp::Append(FileKind::Next, 0, self.header.clone());
            (FileKind::Next, vec![StorageOp::Discard, header])
        } else {
            (FileKind::Current, Vec::new())
        };
        let mut records = write.encode();
        while let Some(block) = collect_block(&mut records).await {
            steps.push(self.append(file, &block)?);
            // A crash may tear only the last block of the current file.
            steps.extend((!write.is_checkpoint).then_some(StorageOp::Sync(file)));
            self.storage.execute(std::mem::take(&mut steps)).await?;
        }
        if write.is_checkpoint {
            // The empty block marks the file as complete.
            let end = self.append(file, &[])?;
            let steps = vec![
                end,
                StorageOp::Sync(file),
                StorageOp::Replace,
                StorageOp::SyncDir,
            ];
            self.storage.execute(steps).await?;
            (self.budget.lock()).set_length(NodeFile::Consensus, self.length);
        }
        Ok(())
    }

    fn append(&mut self, file: FileKind, content: &[u8]) -> io::Result<StorageOp> {
        let (at, block) = (self.length, format::encode_block(self.length, content));
        self.length += block.len() as u64;
        (self.budget.lock()).claim(NodeFile::Consensus, file, self.length)?;
        Ok(StorageOp::Append(file, at, block))
    }
}

/// Parses the file of this cluster and node. Returns `None` if it is damaged.
pub(super) fn parse(
    file: &Bytes,
    path: &Path,
    owner: (&str, &str),
) -> Result<Option<StoredLog>, DiskError> {
    let mut stored = StoredLog::default();
    let is_whole = match format::parse(format::CONSENSUS, file, path, Some(owner)) {
        Ok(parsed) => (parsed.blocks.iter()).all(|(_, block)| stored.read(block).is_ok()),
        Err(DiskError::Damaged { .. }) => false,
        Err(error) => return Err(error),
    };
    Ok(is_whole.then_some(stored))
}

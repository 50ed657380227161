//! The file `copies`, with the actor snapshots that a persistent node stores as a backup node.
//!
//! It has the blocks of the data file, and exists only once the node has received a copy. Changed
//! copies are appended four times a second. The first write of a process, and the first after a
//! failure, replace the whole file.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::{ClusterConfig, NodeId};
use headcount_game::copies::{CopyStore, UnsavedCopies};
use tokio::time::{sleep, timeout};
use tracing::{error, info};

use super::error::DiskError;
use super::format;
use super::free_space::{NodeFile, SharedBudget};
use super::storage::{DiskStorage, FileKind, StorageOp};
use super::writer::{APPEND_INTERVAL, BLOCK_BYTES, RETRY_INTERVAL};

/// The file is rewritten when it has this many times the size of its copies, plus `SLACK_BYTES`.
/// On a small volume, it is rewritten at half of that.
const MAX_GROWTH: u64 = 3;
const SLACK_BYTES: u64 = 1 << 20;

pub(crate) struct CopiesFile {
    pub(crate) store: Arc<CopyStore>,
    node: NodeId,
    storage: Box<dyn DiskStorage>,
    header: Vec<u8>,
    /// Known only if this process has written the file, and no write has failed since.
    length: Option<u64>,
    has_records: bool,
    budget: SharedBudget,
}

impl CopiesFile {
    /// Reads the file, if it exists.
    pub(crate) async fn load(
        storage: Box<dyn DiskStorage>,
        ClusterConfig { node, cluster, .. }: &ClusterConfig,
        budget: &SharedBudget,
    ) -> Result<Self, DiskError> {
        let path = storage.path();
        let store = CopyStore::persistent();
        let file = storage.read().await;
        if let Some(file) = file.map_err(|error| DiskError::unusable(&path, &error))? {
            budget
                .lock()
                .set_length(NodeFile::Copies, file.len() as u64);
            let owner = Some((cluster.as_str(), node.whole()));
            let parsed = format::parse(format::COPIES, &Bytes::from(file), &path, owner)?;
            if let Some((at, _)) = parsed.blocks.iter().find(|(_, block)| !store.load(block)) {
                return Err(DiskError::Damaged {
                    path,
                    at: *at,
                    is_whole_before: *at >= parsed.complete_from,
                });
            }
        }
        Ok(Self {
            has_records: store.size().0 > 0,
            store: Arc::new(store),
            node: node.clone(),
            storage,
            header: format::file_header(format::COPIES, cluster, node.whole()),
            length: None,
            budget: Arc::clone(budget),
        })
    }

    /// Keeps the file up to date until the future is dropped.
    pub(crate) async fn run(mut self) {
        let mut has_failed = false;
        loop {
            let _ = timeout(APPEND_INTERVAL, self.store.sync_requested()).await;
            let (count, bytes) = self.store.size();
            (self.budget.lock()).set_live_bytes(NodeFile::Copies, bytes as u64);
            let mut max_length = MAX_GROWTH * bytes as u64 + SLACK_BYTES;
            if self.budget.lock().is_scarce() {
                max_length /= 2;
            }
            let is_too_long = self.length.is_some_and(|it| it > max_length);
            let is_obsolete = count == 0 && self.has_records || is_too_long;
            if !self.store.has_unsaved() && !is_obsolete && !has_failed {
                continue;
            }
            let append_at = (self.length.take()).filter(|_| !is_obsolete);
            let mut unsaved = self.store.take_unsaved(append_at.is_none());
            let written = match append_at {
                Some(at) => self.write(FileKind::Current, at, &mut unsaved).await,
                None => self.rewrite(&mut unsaved).await,
            };
            self.length = written.as_ref().ok().copied();
            self.has_records = count > 0;
            let path = self.storage.path();
            let result = (written.map(drop))
                .map_err(|error| format!("{} cannot be written: {error}", path.display()));
            self.store.handle_saved(unsaved, &result);
            match &result {
                Err(message) if !has_failed => {
                    error!(node = %self.node, "{message}. Hosts send their actors' snapshots to other nodes until \
                        that succeeds; if the disk is full, free up space");
                }
                Ok(()) if has_failed => {
                    info!(node = %self.node, "{} was rewritten and is up to date", path.display());
                }
                Ok(()) | Err(_) => {}
            }
            has_failed = result.is_err();
            if has_failed {
                drop(self.storage.execute(vec![StorageOp::Discard]).await);
                self.budget.lock().discard_next(NodeFile::Copies);
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn rewrite(&self, copies: &mut UnsavedCopies) -> io::Result<u64> {
        let header = StorageOp::Append(FileKind::Next, 0, self.header.clone());
        (self.storage.execute(vec![StorageOp::Discard, header])).await?;
        let length = self.header.len() as u64;
        let length = self.write(FileKind::Next, length, copies).await?;
        // The empty block marks the file as complete.
        let length = self.write_block(FileKind::Next, length, &[]).await?;
        let replace = vec![StorageOp::Replace, StorageOp::SyncDir];
        self.storage.execute(replace).await?;
        self.budget.lock().set_length(NodeFile::Copies, length);
        Ok(length)
    }

    /// Returns the new length of the file.
    async fn write(
        &self,
        file: FileKind,
        mut length: u64,
        copies: &mut UnsavedCopies,
    ) -> io::Result<u64> {
        while let Some(block) = copies.next_block(BLOCK_BYTES) {
            length = self.write_block(file, length, &block).await?;
        }
        Ok(length)
    }

    async fn write_block(&self, file: FileKind, at: u64, content: &[u8]) -> io::Result<u64> {
        let block = format::encode_block(at, content);
        let length = at + block.len() as u64;
        self.budget.lock().claim(NodeFile::Copies, file, length)?;
        let ops = vec![StorageOp::Append(file, at, block), StorageOp::Sync(file)];
        self.storage.execute(ops).await.map(|()| length)
    }
}

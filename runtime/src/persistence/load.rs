//! Loading the data file at startup. The file is modified only after all of it has been parsed
//! successfully.

use std::path::Path;

use bytes::Bytes;
use headcount_cluster::ClusterConfig;
use headcount_presence::protocol::Restore;
use tokio::time::Instant;
use tracing::{info, warn};

use super::error::DiskError;
use super::format;
use super::free_space::SharedBudget;
use super::storage::{DiskStorage, FileKind, StorageOp};
use super::writer::DataFile;

/// Reads a node's file into `restore`, or creates an empty file.
pub(crate) async fn read(
    storage: Box<dyn DiskStorage>,
    ClusterConfig { node, cluster, .. }: &ClusterConfig,
    restore: &mut Restore,
) -> Result<DataFile, DiskError> {
    let (path, started_at) = (storage.path(), Instant::now());
    let unusable = |error| DiskError::unusable(&path, &error);
    let header = format::file_header(format::DATA, cluster, node.whole());
    let Some(file) = storage.read().await.map_err(unusable)?.map(Bytes::from) else {
        let empty = [&header[..], &format::encode_block(header.len() as u64, &[])].concat();
        let length = empty.len() as u64;
        let write = StorageOp::Append(FileKind::Next, 0, empty);
        let ops = vec![
            StorageOp::Discard,
            write,
            StorageOp::Sync(FileKind::Next),
            StorageOp::Replace,
            StorageOp::SyncDir,
        ];
        storage.execute(ops).await.map_err(unusable)?;
        info!(%node, "this node is creating a new data file, {}", path.display());
        return Ok(DataFile {
            storage,
            header,
            length,
            checkpoint_bytes: 0,
            budget: SharedBudget::default(),
        });
    };
    let parsed = format::parse(format::DATA, &file, &path, Some((cluster, node.whole())))?;
    let format::ParsedFile {
        complete_from,
        length,
        ..
    } = parsed;
    apply(parsed, restore, &path)?;
    // The last writes of a killed process may still be only in the page cache.
    let ops = vec![
        StorageOp::Discard,
        StorageOp::Truncate(length as u64),
        StorageOp::Sync(FileKind::Current),
        StorageOp::SyncDir,
    ];
    storage.execute(ops).await.map_err(unusable)?;
    if length < file.len() {
        warn!(%node, "the last {} bytes of {} are an incomplete write and were discarded. Unless a crash or a partial \
            copy truncated the file, it is corrupt, and only other nodes or a backup have those \
            writes", file.len() - length, path.display());
    }
    info!(%node, "this node loaded {}: {length} bytes in {:.1?}", path.display(), started_at.elapsed());
    Ok(DataFile {
        storage,
        header,
        length: length as u64,
        checkpoint_bytes: complete_from as u64,
        budget: SharedBudget::default(),
    })
}

/// Applies the records of the file at `path`.
pub(super) fn apply(
    file: format::ParsedFile,
    restore: &mut Restore,
    path: &Path,
) -> Result<(), DiskError> {
    let complete_from = file.complete_from;
    replay(file, restore, |_| ()).map_err(|at| DiskError::Damaged {
        path: path.to_owned(),
        at,
        is_whole_before: at >= complete_from,
    })
}

/// Applies a file's records. `progress` gets the offset of each applied block, and an error is the
/// offset of the first invalid one.
pub(crate) fn replay(
    file: format::ParsedFile,
    restore: &mut Restore,
    progress: impl Fn(usize),
) -> Result<(), usize> {
    for (at, records) in file.blocks {
        restore.read(&records).map_err(|_| at)?;
        // A later snapshot came from a peer, and the running node has dropped it in the same way.
        if at < file.complete_from && restore.has_dropped_snapshot() {
            return Err(at);
        }
        progress(at);
    }
    Ok(())
}

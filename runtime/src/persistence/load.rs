//! Loading the data file at startup. The file is modified only after all of it has been parsed successfully.

use bytes::Bytes;
use headcount_cluster::ClusterConfig;
use headcount_presence::core::Restore;
use tokio::time::Instant;
use tracing::{info, warn};

use super::error::DiskError;
use super::format;
use super::storage::{Folder, Step, Which};
use super::writer::DataFile;

/// Reads a node's file into `restore`, or creates an empty file.
pub(crate) async fn read(
    folder: Box<dyn Folder>,
    ClusterConfig { node, cluster, .. }: &ClusterConfig,
    restore: &mut Restore,
) -> Result<DataFile, DiskError> {
    let (path, began) = (folder.path(), Instant::now());
    let unusable = |error| DiskError::unusable(&path, &error);
    let beginning = format::beginning(cluster, node.whole());
    let Some(file) = folder.read().await.map_err(unusable)?.map(Bytes::from) else {
        let empty = [&beginning[..], &format::block(beginning.len() as u64, &[])].concat();
        let length = empty.len() as u64;
        let write = Step::Append(Which::Next, 0, empty);
        let steps = vec![Step::Discard, write, Step::Sync(Which::Next), Step::Replace, Step::SyncNames];
        folder.carry_out(steps).await.map_err(unusable)?;
        info!(%node, "this node is creating a new data file, {}", path.display());
        return Ok(DataFile { folder, beginning, length, checkpoint_bytes: 0 });
    };
    let format::Content { blocks, whole_from, length } = format::parse(&file, &path, cluster, node.whole())?;
    for (at, records) in blocks {
        let damaged = |_| DiskError::Damaged { path: path.clone(), at, is_whole_before: at >= whole_from };
        restore.read(&records).map_err(damaged)?;
    }
    // The last writes of a killed process may still be only in the page cache.
    let steps = vec![Step::Discard, Step::Cut(length as u64), Step::Sync(Which::Current), Step::SyncNames];
    folder.carry_out(steps).await.map_err(unusable)?;
    if length < file.len() {
        warn!(%node, "the last {} bytes of {} are an incomplete write and were discarded. Unless a crash or a partial \
            copy truncated the file, it is corrupt, and only other nodes or a backup have those \
            writes", file.len() - length, path.display());
    }
    info!(%node, "this node loaded {}: {length} bytes in {:.1?}", path.display(), began.elapsed());
    Ok(DataFile { folder, beginning, length: length as u64, checkpoint_bytes: whole_from as u64 })
}

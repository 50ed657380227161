//! The backup that the last node of a cluster on loopback keeps for the next start.

use std::io::{self, BufWriter, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use headcount_presence::api::handle::Shared;

use super::{encode, has_data};
use crate::persistence::{KeptDir, run_blocking};

/// Where a node without a `data_dir` keeps its data.
#[derive(Clone)]
pub(crate) struct KeptFiles(pub(crate) KeptDir);

impl KeptFiles {
    /// Keeps the data of a node that may be the last, in place of what it or an earlier run has kept.
    /// Returns the file, unless there is nothing to keep.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] in a cluster with persistent nodes. They may found the next cluster
    /// and change the data, so the file could return stale.
    pub(crate) async fn save(&self, shared: &Arc<Shared>) -> io::Result<Option<PathBuf>> {
        let (origin, is_ready, has_persistent_nodes) = shared.read(|state, _| {
            let is_ready = state.ready().is_some();
            (state.origin(), is_ready, state.has_persistent_nodes())
        });
        if !is_ready {
            return Ok(None);
        }
        if has_persistent_nodes {
            let message = "the cluster's data is in the files of its persistent nodes";
            return Err(io::Error::new(ErrorKind::Unsupported, message));
        }
        let replica = Arc::clone(shared);
        let mut path = None;
        // Even an empty replica has the deletions that a later file lacks.
        if run_blocking(move || Ok(has_data(&replica))).await? || self.0.has_later_files().await {
            let replica = Arc::clone(shared);
            let written = self.0.write(origin, move |file, header| {
                encode(&replica, BufWriter::new(file), header, drop)
            });
            path = Some(written.await?);
        }
        self.0.remove_earlier().await;
        Ok(path)
    }
}

//! The save protocol: waiting until everything that a node has is on some number of disks.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::Origin;
use headcount_cluster::platform::executor;
use headcount_presence::types::reserved_keys::SAVE_REQUEST;
use headcount_rpc::Asked;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Node, SaveError};

impl Node {
    /// Waits until everything that this node currently has is on disk on the given number of
    /// `nodes`. This covers every write that has returned, including pops, lock operations and
    /// atomic increments. If `nodes` is 1 and this node has a [`data_dir`](super::NodeBuilder::data_dir),
    /// its own disk is used.
    ///
    /// Without this call, a write reaches the disk within a second. Concurrent callers share one
    /// sync. After [`leave`](Self::leave), a call for one node reports whether this node's file is
    /// complete.
    ///
    /// # Errors
    /// [`SaveError`], no later than the timeout `within`.
    #[doc(alias("fsync", "flush"))]
    pub async fn save(&self, nodes: usize, within: Duration) -> Result<(), SaveError> {
        let not_saved = |saved, reason| SaveError::NotSaved {
            wanted: nodes,
            saved,
            reason,
        };
        if let (Some(disk), 1) = (&self.disk, nodes) {
            let timed_out = |_| Err(format!("the disk did not respond within {within:?}"));
            return executor::timeout(within, disk.sync())
                .await
                .unwrap_or_else(timed_out)
                .map_err(|reason| not_saved(0, reason));
        }
        // Each node replies once it has applied the writes in this node's version vector and synced
        // its file. The vector also covers writes that the leader made on the caller's behalf.
        let requests = self.requests().timeout(within);
        let found = requests.nodes(SAVE_REQUEST).len();
        if found < nodes {
            return Err(SaveError::TooFewDisks {
                wanted: nodes,
                found,
            });
        }
        let vector = self.version_vector();
        let sent = requests.ask_all::<Result<(), String>>(SAVE_REQUEST, &vector);
        let mut replies = sent.map_err(|error| not_saved(0, error.to_string()))?;
        let (mut saved, mut reason) = (0, "a node has left".to_owned());
        while saved < nodes {
            match replies.recv().await {
                Some((_, Ok(Ok(())))) => saved += 1,
                Some((node, Ok(Err(message)))) => reason = format!("on {node}, {message}"),
                Some((_, Err(error))) => reason = error.to_string(),
                None => return Err(not_saved(saved, reason)),
            }
        }
        Ok(())
    }

    /// Asks the other nodes with a `data_dir` to persist everything that this node currently has,
    /// until `wanted` of them confirm. Retries after failures and includes nodes that join in the
    /// meantime. `saved` holds the number of confirmations so far, for a caller that cancels the
    /// wait.
    #[cfg(feature = "resp")]
    pub(crate) async fn save_on_peers(&self, wanted: usize, saved: &mut usize) {
        /// How long one slow node can delay the next attempt on the others.
        const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
        let vector = self.version_vector();
        let requests = self.requests().timeout(ATTEMPT_TIMEOUT);
        let mut confirmed = Vec::new();
        let mut backoff = headcount_cluster::primitives::backoff::RETRY_BACKOFF;
        while confirmed.len() < wanted {
            let missing = self
                .dispatcher
                .other_nodes(SAVE_REQUEST)
                .into_iter()
                .filter(|node| !confirmed.contains(node));
            if let Ok(mut replies) =
                requests.ask_each::<Result<(), String>>(missing, SAVE_REQUEST, &vector)
            {
                while let Some((node, reply)) = replies.recv().await {
                    if let Ok(Ok(())) = reply {
                        confirmed.push(node);
                        *saved = confirmed.len();
                    }
                    if confirmed.len() == wanted {
                        return;
                    }
                }
            }
            executor::sleep(backoff.next_span()).await;
        }
    }

    /// Serves save requests from other nodes until the returned set is dropped, if this node has a
    /// data file.
    pub(crate) fn serve_save_requests(&self) -> JoinSet<()> {
        let (mut task, requests, shared) =
            (JoinSet::new(), self.requests(), Arc::clone(&self.shared));
        let Some(disk) = self.disk.clone() else {
            return task;
        };
        let save = move |request: Asked<Vec<(Origin, u64)>>| {
            let (shared, disk) = (Arc::clone(&shared), disk.clone());
            async move {
                let has_all = shared.wait_until(request.deadline - Instant::now(), |state| {
                    state.has_applied(&request.value)
                });
                if has_all.await {
                    disk.sync().await
                } else {
                    Err("the writes were not replicated in time".to_owned())
                }
            }
        };
        task.spawn_local(async move {
            // This fails only if the node is stopping.
            if let Ok(_serving) = requests.serve(SAVE_REQUEST, save).await {
                std::future::pending::<()>().await;
            }
        });
        task
    }

    fn version_vector(&self) -> Vec<(Origin, u64)> {
        let vector = self.shared.read(|state, _| state.vector());
        vector.dots.into_iter().collect()
    }
}

//! The restore of an actor whose latest snapshot may be on unreachable nodes.
//!
//! Invariant: an actor never starts blank or from an older snapshot for lack of a copy. It waits
//! while a node with a copy may return, and then fails, which leaves the choice to an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_presence::Error;
use tokio::time::Instant;

use super::ActorHost;
use crate::actors::backups::fetch::{FetchError, Fetched, fetch};
use crate::actors::instance::failed::FailureRecord;
use crate::actors::placement::placement_record::PlacementClaim;

/// The interval between attempts to find a missing copy.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long a copy must be missing before the actor fails. The pointer that was read may be stale.
const FAILURE_DELAY: Duration = Duration::from_secs(3);

const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// The actors for which this host has found no copy.
#[derive(Default)]
pub(super) struct MissingCopies {
    /// The times of the first and of the last attempt.
    attempts: BTreeMap<Arc<str>, (Instant, Instant)>,
    warned_at: Option<Instant>,
}

impl MissingCopies {
    pub(super) fn forget(&mut self, id: &str) {
        self.attempts.remove(id);
    }
}

impl ActorHost {
    /// Returns `None` if the actor cannot be restored now.
    pub(super) async fn fetch_snapshot(
        &self,
        id: &Arc<str>,
        claim: &PlacementClaim,
    ) -> Result<Option<Fetched>, Error> {
        let earlier = self.missing_copies.borrow().attempts.get(id).copied();
        if earlier.is_some_and(|(_, last)| last.elapsed() < RETRY_INTERVAL) {
            return Ok(None);
        }
        let error = match fetch(&self.kind, claim).await {
            Ok(fetched) => return Ok(Some(fetched)),
            Err(FetchError::NoReply) if earlier.is_none() => return Ok(None),
            Err(error) => error,
        };
        let first = earlier.map_or_else(Instant::now, |(first, _)| first);
        (self.missing_copies.borrow_mut().attempts).insert(Arc::clone(id), (first, Instant::now()));
        match error {
            FetchError::Waiting(nodes) => self.warn_of_wait(id, &nodes),
            FetchError::Lost(nodes) if first.elapsed() >= FAILURE_DELAY => {
                let reason = format!(
                    "its latest snapshot was lost with its host and its backup nodes ({}), so a \
                     restart resumes from an older one, or from none",
                    list(&nodes)
                );
                if FailureRecord::replace_claim(&self.kind, id, claim, &reason).await? {
                    self.report_failed(id, claim, &reason)?;
                }
            }
            FetchError::NoReply | FetchError::Lost(_) => {}
        }
        Ok(None)
    }

    fn warn_of_wait(&self, id: &str, nodes: &BTreeSet<NodeId>) {
        let warned_at = &mut self.missing_copies.borrow_mut().warned_at;
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(node = %self.kind.services.me, "the actor {id:?} of kind {:?} cannot be restored, because \
                only unreachable nodes have its latest snapshot; other actors may wait too. Restart or reconnect one \
                of {}. If they are lost, FORGET them, and then see ACTORS FAILED", self.kind.name, list(nodes));
        }
    }
}

fn list(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeId::whole).collect();
    names.join(", ")
}

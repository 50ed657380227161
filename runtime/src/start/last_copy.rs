//! The last replica: a node that stops with the only copy of the data hands it to a successor, saves
//! it, or reports that it is lost.
//!
//! An acknowledged leave does not show that the peer stays: two nodes that leave at the same moment
//! acknowledge each other. So a node looks for peers that still serve requests, after they have
//! acknowledged that it no longer does. Of two such nodes, at least one sees that the other leaves.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use headcount_cluster::{Cluster, MemberState, NodeId};
use headcount_presence::types::reserved_keys::{GET_COPY_REQUEST, PUT_COPY_REQUEST};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::external_services::Host;
use crate::backup::{self, KeptFiles};
use crate::node::{DataOutcome, FLUSH_INTERVAL, Node, SaveError, StopReporter};

/// The target of the log lines of a leave, which the npm package writes before the process exits.
pub(super) const LOG_TARGET: &str = "headcount::leave";

/// How long a leave may take before the last node saves the data as a precaution. By default, pm2
/// kills a process after 1.6 s, of which a Socket.IO server spends one before its node leaves.
const EARLY_SAVE_DELAY: Duration = Duration::from_millis(300);

/// What a node does with the data if it is the last to stop.
pub(super) struct LastCopy {
    /// `None` if this node cannot save the data for the next start.
    kept: Option<KeptFiles>,
    on_loss: OnLoss,
    pub(super) reporter: StopReporter,
}

/// How a node reports that the data ends with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnLoss {
    /// Its caller gets an error.
    Fail,
    /// It belongs to a test or a simulation.
    Warn,
    /// The settings say that the data is disposable.
    Ignore,
}

/// What a stopping node knows about the other copies of its data.
pub(super) struct OtherCopies {
    /// A peer that stays has confirmed that it has the data.
    pub(super) has_successor: bool,
    /// A member has not answered, and may still be running.
    pub(super) has_silent_members: bool,
    /// The result of the data file's last sync, if there is a file.
    pub(super) file: Option<Result<(), SaveError>>,
    /// The file from [`LastCopy::save_early`].
    pub(super) early_file: Option<PathBuf>,
}

impl OnLoss {
    pub(super) fn of(host: &Host) -> Self {
        match host {
            Host::OwnThread(external) if external.is_data_disposable() => Self::Ignore,
            Host::OwnThread(external) if !external.is_temporary() => Self::Fail,
            Host::OwnThread(_) | Host::Simulation(_) => Self::Warn,
        }
    }
}

impl LastCopy {
    pub(super) fn new(kept: Option<KeptFiles>, on_loss: OnLoss) -> Self {
        Self {
            kept,
            on_loss,
            reporter: StopReporter::default(),
        }
    }

    /// Whether a loss of the data is an error.
    pub(super) fn is_loss_an_error(&self) -> bool {
        self.on_loss == OnLoss::Fail
    }

    /// Saves the data once if no peer stays and the leave is slow to end, because a supervisor may
    /// kill the process first. Returns the file.
    pub(super) async fn save_early(
        &self,
        node: &Node,
        left: &CancellationToken,
    ) -> Option<PathBuf> {
        self.kept.as_ref()?;
        loop {
            left.run_until_cancelled(sleep(EARLY_SAVE_DELAY)).await?;
            // A node withdraws this handler as the first step of its leave.
            if node.dispatcher.other_nodes(PUT_COPY_REQUEST).is_empty()
                && let Some(Ok(file)) = self.save(node).await
            {
                return file.inspect(|path| {
                    info!(node = %node.me().node, "saved the cluster's data as a precaution in {}, because \
                        this leave is taking long", path.display());
                });
            }
        }
    }

    /// Saves the data if this node may be the last that has it, and logs the outcome. The state must
    /// be closed.
    pub(super) async fn finish(&self, node: &Node, others: OtherCopies) -> DataOutcome {
        let me = node.me().node;
        if others.has_successor {
            // The file would return old data if the successor crashed.
            if let Some(path) = others.early_file
                && let Err(error) = std::fs::remove_file(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                warn!(target: LOG_TARGET, node = %me, "cannot remove the outdated file {}: {error}; remove it \
                    before the cluster's next start", path.display());
            }
            return DataOutcome::Safe;
        }
        let failure = match (others.file, self.save(node).await) {
            (Some(Ok(())), _) => return DataOutcome::Safe,
            (None, Some(Ok(Some(path)))) => {
                info!(target: LOG_TARGET, node = %me, "saved the cluster's data in {} for the next start", path.display());
                return DataOutcome::Saved { path };
            }
            (Some(Err(error)), _) => Some(format!("its last writes, which are lost: {error}")),
            // Only the persistent nodes of a cluster keep its data.
            (None, Some(Err(error))) if error.kind() == io::ErrorKind::Unsupported => None,
            (None, Some(Err(error))) => Some(format!(
                "the cluster's data, which is lost: {error}; run it in a directory that it can write to, or \
                 set `data_dir` (`dataDir` in Node.js)"
            )),
            (None, Some(Ok(None)) | None) => None,
        };
        if !has_data_to_lose(node) {
            return DataOutcome::Safe;
        }
        let reason = failure.map_or_else(
            || describe_loss(node, others.has_silent_members).to_owned(),
            |failure| format!("this node is the last to leave and could not save {failure}"),
        );
        match self.on_loss {
            OnLoss::Fail => {
                error!(target: LOG_TARGET, node = %me, "{reason}");
                return DataOutcome::Lost { reason };
            }
            OnLoss::Warn => warn!(target: LOG_TARGET, node = %me, "{reason}"),
            OnLoss::Ignore => {}
        }
        DataOutcome::Discarded
    }

    async fn save(&self, node: &Node) -> Option<io::Result<Option<PathBuf>>> {
        let saving = self.kept.as_ref()?.save(&node.shared);
        Some(self.reporter.while_saving(saving).await)
    }
}

/// The peers that have the data and are not leaving. The result holds for those that have
/// acknowledged that this node has withdrawn its request handlers.
pub(super) fn staying_peers(node: &Node, cluster: &Cluster) -> BTreeSet<NodeId> {
    let ready = node.shared.read(|state, _| state.merged_peers());
    let serving = node.dispatcher.other_nodes(GET_COPY_REQUEST);
    let links = cluster.links();
    let staying = links.iter().filter(|link| {
        ready.contains(&link.peer().origin()) && serving.contains(&link.peer().node)
    });
    staying.map(|link| link.peer().node.clone()).collect()
}

/// If no peer stays, waits for the nodes that are joining to load the data. Returns whether it
/// waited. This node must still report that it is ready.
pub(super) async fn wait_for_successor(node: &Node, cluster: &Cluster, deadline: Instant) -> bool {
    let must_wait = || staying_peers(node, cluster).is_empty() && is_any_joining(node, cluster);
    if !(is_ready(node) && must_wait() && has_data_to_lose(node)) {
        return false;
    }
    info!(node = %node.me().node, "this node has the only copy of the data, and waits for a node that is \
        joining to load it");
    while must_wait() && Instant::now() < deadline {
        sleep(FLUSH_INTERVAL).await;
    }
    true
}

fn is_any_joining(node: &Node, cluster: &Cluster) -> bool {
    let ready = node.shared.read(|state, _| state.merged_peers());
    let members = cluster.members().into_iter();
    let up = members.filter_map(|(member, state)| (state == MemberState::Up).then_some(member));
    up.chain(cluster.joiners())
        .any(|member| !member.node.is_tool() && !ready.contains(&member.origin()))
}

/// The main loop no longer updates [`Node::is_ready`] during a leave.
fn is_ready(node: &Node) -> bool {
    node.shared.read(|state, _| state.ready().is_some())
}

/// Until a node is ready, it is responsible only for its own writes.
fn has_data_to_lose(node: &Node) -> bool {
    let is_responsible = is_ready(node) || node.shared.read(|it, _| it.unreplicated_ops() > 0);
    is_responsible && !node.me().node.is_tool() && backup::has_data(&node.shared)
}

fn describe_loss(node: &Node, has_silent_members: bool) -> &'static str {
    if has_silent_members {
        "no other node acknowledged that this node is leaving; if none is running, the data is lost when \
         this node stops"
    } else if node.shared.read(|state, _| state.has_persistence()) {
        "this node is the last to leave and has no data file, so what was written after the persistent \
         nodes stopped is lost; stop those last"
    } else {
        "this node is the last to leave and has no data file, so the cluster's data is lost; to keep it, set \
         `data_dir` (`dataDir` in Node.js), or stop a node only while another is ready. If the data is \
         disposable, set `save_on_leave` (`saveOnLeave`) to false"
    }
}

//! Graceful shutdown: the steps of a leave, and the shorter flush when the last handle is dropped.
//!
//! Both withdraw the request handlers first, then close the state, and then wait for the peers'
//! acknowledgements. [`last_copy`](super::last_copy) relies on that order.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::OptionFuture;
use headcount_cluster::{Cluster, LeaveOutcome, MemberState};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::external_services::ExternalListeners;
use super::last_copy::{LOG_TARGET, OtherCopies, staying_peers, wait_for_successor};
use super::main_loop::Runner;
use crate::node::{
    DROP_TIMEOUT, FINISH_DEADLINE, FLUSH_INTERVAL, LEAVE_DEADLINE, LeaveReport, Node, ReadyBy,
    SaveError,
};
use crate::server::admin::client_requests::AdminService;

/// The time allowed for the final sync if the graceful leave has used up its deadline.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_millis(500);

/// The part of a leave that is reserved for sending the sessions that linger.
const LINGER_FLUSH_TIME: Duration = Duration::from_secs(1);

/// The part of a leave for which a node waits to become ready, so that its early calls take effect. Nodes
/// that start together need three seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(4);

/// The part of a leave that is reserved for the steps after the wait for a successor.
const TIME_AFTER_SUCCESSOR: Duration = Duration::from_secs(3);

/// The time for the flush after a drop. It is shorter than the drop's wait, so that saving begins
/// within that.
const FLUSH_DEADLINE: Duration = DROP_TIMEOUT.saturating_sub(Duration::from_millis(200));

impl Runner {
    pub(super) async fn leave(self) -> LeaveReport {
        let (node, left) = (&self.node, CancellationToken::new());
        let leaving = async {
            let _left = left.drop_guard_ref();
            leave_cluster(node, self.cluster, self.clients, self.listeners).await
        };
        let ((outcome, mut others), early_file) =
            futures::join!(Box::pin(leaving), self.last_copy.save_early(node, &left));
        others.early_file = early_file;
        LeaveReport {
            confirmed: outcome.confirmed,
            unconfirmed: outcome.unconfirmed,
            unheard_writes: node.shared.read(|state, _| state.unreplicated_ops()),
            data: self.last_copy.finish(node, others).await,
        }
    }

    /// Passes this node's writes on, to its peers and its file. It does not announce a leave, because
    /// there is no time to stop the actors that rely on its lease.
    pub(super) async fn flush(self) {
        let (node, cluster) = (&self.node, &self.cluster);
        let deadline = Instant::now() + FLUSH_DEADLINE;
        let is_alone = || !(cluster.members().iter()).any(|(_, state)| *state == MemberState::Up);
        let is_mailbox_drained = node.actor.mark_mailbox();
        let withdrawn = node.actor.withdraw().await.unwrap_or_default();
        let lagging = || (node.shared).read(|state, _| state.peers_lacking_interest(withdrawn));
        let closed_by = deadline - FLUSH_DEADLINE / 2;
        wait_until(closed_by, || {
            let has_early_output = node.shared.read(|state, _| state.has_early_output());
            is_mailbox_drained() && (is_alone() || !has_early_output && lagging().is_empty())
        })
        .await;
        wait_for_successor(node, cluster, closed_by).await;
        futures::join!(node.actor.close(), async { node.dispatcher.close() });
        let is_flushed = || is_alone() || node.shared.read(|state, _| state.is_flushed());
        let ((), file) = futures::join!(
            wait_until(deadline, is_flushed),
            sync_file(node, deadline - Instant::now())
        );
        let (staying, lagging) = (staying_peers(node, cluster), lagging());
        let others = OtherCopies {
            has_successor: staying.iter().any(|peer| !lagging.contains(peer)),
            has_silent_members: !lagging.is_empty() || is_alone() && !cluster.members().is_empty(),
            file,
            early_file: None,
        };
        // Every test ends by dropping its nodes, which is worth no warning.
        if self.last_copy.is_loss_an_error() {
            self.last_copy.finish(node, others).await;
        }
    }
}

async fn leave_cluster(
    node: &Node,
    cluster: Cluster,
    clients: Option<AdminService>,
    mut listeners: ExternalListeners,
) -> (LeaveOutcome, OtherCopies) {
    let Node {
        shared,
        actor,
        dispatcher,
        services,
        ..
    } = node;
    let half = LEAVE_DEADLINE.saturating_sub(send_early_output(node).await) / 2;
    futures::join!(services.leave(), node.rosters.leave());
    let mut finished_by = Instant::now() + FINISH_DEADLINE;
    let mut flushed_by = Instant::now() + half;
    let left_by = flushed_by + half;
    // Drain in this order, because clients make requests and request handlers make calls.
    futures::join!(
        OptionFuture::from(clients.map(AdminService::shutdown)),
        listeners.drain()
    );
    let is_mailbox_drained = actor.mark_mailbox();
    let withdrawn = actor.withdraw().await;
    let last = dispatcher.last_request();
    services.calls.close();
    let are_answered = || dispatcher.has_finished(last) && services.calls.is_empty();
    let acked = || shared.read(|state, _| state.acked_interest_version());
    let is_withdrawn = || withdrawn.is_none_or(|version| acked() >= version);
    // Reserve some time for the calls in case a handler hangs.
    wait_until(finished_by - FINISH_DEADLINE / 4, || {
        is_withdrawn() && are_answered() && is_mailbox_drained()
    })
    .await;
    if !is_mailbox_drained() {
        tracing::warn!(target: LOG_TARGET, node = %node.me().node, "this node is leaving with messages in its \
            presence actor's mailbox, which may fail. Await the last `send` before you leave");
    }
    if wait_for_successor(node, &cluster, left_by - TIME_AFTER_SUCCESSOR).await {
        // The application has continued to make calls meanwhile.
        finished_by = finished_by.max(Instant::now() + FINISH_DEADLINE / 4);
        flushed_by = left_by - FINISH_DEADLINE;
    }
    while !actor.drain().await && Instant::now() < finished_by {
        tokio::time::sleep(FLUSH_INTERVAL).await;
    }
    services
        .finish_forwarding(flushed_by - FINISH_DEADLINE)
        .await;
    node.presence()
        .linger_all_sessions(flushed_by - LINGER_FLUSH_TIME)
        .await;
    // The message is sent first, so that the callers whose requests fail find the state closed.
    futures::join!(actor.close(), async { dispatcher.close() });
    wait_until(flushed_by, || shared.read(|state, _| state.is_flushed())).await;
    shared.read(|state, _| {
        for peer in state.nodes_with_backlog() {
            tracing::warn!(target: LOG_TARGET, node = %node.me().node, %peer, "this node is leaving with messages that it \
                could not deliver to {peer}, whose subscribers will get a gap");
        }
    });
    let is_needed = || shared.read(|state, _| state.is_needed_as_voter());
    wait_until(left_by - FINISH_DEADLINE, || !is_needed()).await;
    if is_needed() {
        tracing::warn!(target: LOG_TARGET, node = %node.me().node, "this node is leaving before it could hand over its vote. If the \
            others report that they have no majority, start it again or run `headcount doctor`");
    }
    let time_left = (left_by - Instant::now()).clamp(FINISH_DEADLINE, half);
    // A peer that stays now has received this node's last writes before its own leave.
    let staying = staying_peers(node, &cluster);
    let outcome = cluster.leave(time_left).await;
    let file = sync_file(node, (left_by - Instant::now()).max(FINAL_SYNC_TIMEOUT)).await;
    let others = OtherCopies {
        has_successor: outcome.confirmed.iter().any(|peer| staying.contains(peer)),
        has_silent_members: !outcome.unconfirmed.is_empty(),
        file,
        early_file: None,
    };
    (outcome, others)
}

/// Brings the data file up to date, if there is one. The state must be closed.
async fn sync_file(node: &Node, timeout: Duration) -> Option<Result<(), SaveError>> {
    let disk = node.disk.as_ref()?;
    let saved = node.save(1, timeout).await;
    if let Err(error) = &saved {
        tracing::error!(target: LOG_TARGET, node = %node.me().node, "this node is leaving with a data file that lacks its \
            last writes: {error}");
    } else {
        disk.is_finalized.store(true, Ordering::Release);
    }
    Some(saved)
}

/// Waits until the messages and writes from before `ready` are on their way. Returns how long that took.
async fn send_early_output(node: &Node) -> Duration {
    let (start, shared) = (Instant::now(), &node.shared);
    if shared.holds_calls() {
        // Its messages may be writes.
        wait_until(start + READY_TIMEOUT, node.actor.mark_mailbox()).await;
    }
    let has_output = || {
        // The main loop has ended, so nothing else starts the waiting calls.
        if shared.read(|it, _| it.ready().is_some()) {
            shared.release_calls();
        }
        shared.has_waiting_writes() || shared.read(|it, _| it.has_early_output())
    };
    if !has_output() {
        return start.elapsed().min(READY_TIMEOUT);
    }
    wait_until(start + READY_TIMEOUT, || !has_output()).await;
    let is_alone = (node.shared).read(|it, _| matches!(it.ready(), Some(ReadyBy::Alone { .. })));
    if has_output() || is_alone {
        tracing::warn!(target: LOG_TARGET, node = %node.me().node, "this node is leaving before it has joined its cluster, so \
            its messages and writes may reach no other node. Check `seeds`, and await `ready` first");
    }
    start.elapsed().min(READY_TIMEOUT)
}

async fn wait_until(deadline: Instant, is_done: impl Fn() -> bool) {
    while !is_done() && Instant::now() < deadline {
        tokio::time::sleep(FLUSH_INTERVAL).await;
    }
}

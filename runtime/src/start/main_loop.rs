//! The main loop of the node's thread. It forwards the presence actor's events to the `Node`
//! handles, and executes the handles' commands to leave or stop.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{FutureExt as _, OptionFuture};
use headcount_cluster::Cluster;
use headcount_presence::actor::PresenceEvent;
use headcount_presence::api::handle::PeerWait;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::external_services::ExternalListeners;
use super::last_copy::{LOG_TARGET, StayingPeers};
use crate::node::{
    FINISH_DEADLINE, FLUSH_INTERVAL, LEAVE_DEADLINE, LeaveReport, Node, NodeCommand, ReadyBy,
    StopReason,
};
use crate::server::admin::client_requests::AdminService;

/// How long a node waits for its first sync before it reports ready anyway. A disk failure is
/// logged.
const FIRST_SYNC_TIMEOUT: Duration = Duration::from_mins(1);

/// The time allowed for the final sync if the graceful leave has used up its deadline.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_millis(500);

/// The part of a leave that is reserved for sending the sessions that linger.
const LINGER_FLUSH_TIME: Duration = Duration::from_secs(1);

/// The part of a leave for which a node waits to become ready, so that its early calls take effect. Nodes
/// that start together need three seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Runner {
    pub(super) cluster: Cluster,
    pub(super) node: Node,
    pub(super) ready: watch::Sender<Option<ReadyBy>>,
    pub(super) stopped: watch::Sender<Option<StopReason>>,
    /// Set once the main loop runs.
    pub(super) clients: Option<AdminService>,
    pub(super) listeners: ExternalListeners,
    pub(super) becoming_ready: JoinSet<ReadyBy>,
}

impl Runner {
    pub(super) async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<PresenceEvent>,
        mut commands: mpsc::Receiver<NodeCommand>,
        gossip_interval: Duration,
    ) {
        self.serve_clients();
        let mut refresh = tokio::time::interval(gossip_interval);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                command = commands.recv() => {
                    match command {
                        Some(NodeCommand::Leave(report)) => drop(report.send(self.leave().await)),
                        Some(NodeCommand::Stop) | None => {}
                    }
                    return;
                }
                event = events.recv() => {
                    let Some(event) = event else { return };
                    if let Some(reason) = self.handle_event(event) {
                        self.stopped.send_replace(Some(reason));
                        return;
                    }
                }
                Some(Ok(by)) = self.becoming_ready.join_next() => self.set_ready(by),
                _ = refresh.tick() => {
                    if let Some(reason) = self.refresh() {
                        self.stopped.send_replace(Some(reason));
                        return;
                    }
                }
            }
        }
    }

    /// Does the periodic work. Returns the reason if the node must stop.
    fn refresh(&self) -> Option<StopReason> {
        self.node.member_cache.refresh(&self.cluster);
        (self.node.services).update_topology(&self.node.me(), &self.node.member_details());
        let disk = self.node.disk.as_ref()?;
        let is_obsolete = self.node.shared.read(|state, _| state.has_obsolete_file());
        is_obsolete.then(|| StopReason::ObsoleteFile {
            path: disk.path.clone(),
        })
    }

    /// Handles an event from the presence actor. Returns the reason if the node must stop.
    fn handle_event(&mut self, event: PresenceEvent) -> Option<StopReason> {
        match event {
            PresenceEvent::Ready(by) => {
                let stored = self.node.shared.read(|state, _| state.stored_identity());
                self.cluster.establish_identity(&stored.identity);
                self.node.member_cache.refresh(&self.cluster);
                let mut preparing = Box::pin(prepare_for_ready(self.node.clone(), by));
                match (&mut preparing).now_or_never() {
                    Some(by) => self.set_ready(by),
                    None => drop(self.becoming_ready.spawn_local(preparing)),
                }
            }
            PresenceEvent::Member {
                member,
                state,
                reason,
            } => {
                self.node.services.leases.handle_member_change();
                self.node.member_cache.update_member(member, state, reason);
            }
            PresenceEvent::DeclareGone(origin, reason) => self.cluster.declare_gone(origin, reason),
            PresenceEvent::ClockAssumed => self.cluster.trust_clock(),
            PresenceEvent::Reincarnated(me) => {
                self.node.services.leases.handle_reincarnation();
                self.node.member_cache.update_me(me);
            }
            PresenceEvent::Superseded(by) => return Some(StopReason::Superseded { by }),
            PresenceEvent::Incompatible => {
                // This node may have become ready since the event.
                let reason = self.cluster.incompatible_node()?.to_string();
                tracing::error!(target: LOG_TARGET, node = %self.node.me().node, "{reason}");
                return Some(StopReason::Incompatible { reason });
            }
        }
        None
    }

    fn set_ready(&mut self, by: ReadyBy) {
        self.cluster.mark_ready();
        self.node.shared.release_calls();
        self.ready.send_replace(Some(by));
        self.serve_clients();
    }

    /// Starts serving clients. Until the node has the cluster's data, it accepts only operators.
    fn serve_clients(&mut self) {
        self.cluster.admit_only_operators(!self.node.is_ready());
        self.clients
            .get_or_insert_with(|| AdminService::start(self.cluster.clients(), self.node.clone()));
    }

    async fn leave(mut self) -> LeaveReport {
        let Node {
            shared,
            actor,
            dispatcher,
            services,
            ..
        } = &self.node;
        let half = LEAVE_DEADLINE.saturating_sub(send_early_output(&self.node).await) / 2;
        futures::join!(services.leave(), self.node.rosters.leave());
        let (finished_by, flushed_by) = (Instant::now() + FINISH_DEADLINE, Instant::now() + half);
        // Drain in this order, because clients make requests and request handlers make calls.
        futures::join!(
            OptionFuture::from(self.clients.map(AdminService::shutdown)),
            self.listeners.drain()
        );
        let is_mailbox_drained = actor.mark_mailbox();
        let withdrawn = actor.withdraw().await;
        let last = dispatcher.last_request();
        let acked = || shared.read(|state, _| state.acked_interest_version());
        let is_withdrawn = || withdrawn.is_none_or(|version| acked() >= version);
        // Reserve some time for the calls in case a handler hangs.
        wait_until(finished_by - FINISH_DEADLINE / 4, || {
            is_withdrawn() && dispatcher.has_finished(last) && is_mailbox_drained()
        })
        .await;
        if !is_mailbox_drained() {
            tracing::warn!(target: LOG_TARGET, node = %self.node.me().node, "this node is leaving with messages in its \
                presence actor's mailbox, which may fail. Await the last `send` before you leave");
        }
        let staying = StayingPeers::find(&self.node, &self.cluster);
        while !actor.drain().await && Instant::now() < finished_by {
            tokio::time::sleep(FLUSH_INTERVAL).await;
        }
        services
            .finish_forwarding(flushed_by - FINISH_DEADLINE)
            .await;
        (self.node.presence())
            .linger_all_sessions(flushed_by - LINGER_FLUSH_TIME)
            .await;
        // The message is sent first, so that the callers whose requests fail find the state closed.
        futures::join!(actor.close(), async { dispatcher.close() });
        wait_until(flushed_by, || shared.read(|state, _| state.is_flushed())).await;
        shared.read(|state, _| {
            for peer in state.nodes_with_backlog() {
                tracing::warn!(target: LOG_TARGET, node = %self.node.me().node, %peer, "this node is leaving with messages that it \
                    could not deliver to {peer}, whose subscribers will get a gap");
            }
        });
        let left_by = flushed_by + half;
        let is_needed = || shared.read(|state, _| state.is_needed_as_voter());
        wait_until(left_by - FINISH_DEADLINE, || !is_needed()).await;
        if is_needed() {
            tracing::warn!(target: LOG_TARGET, node = %self.node.me().node, "this node is leaving before it could hand over its vote. If the \
                others report that they have no majority, start it again or run `headcount doctor`");
        }
        let time_left = (left_by - Instant::now()).clamp(FINISH_DEADLINE, half);
        let outcome = self.cluster.leave(time_left).await;
        staying.warn_if_last(&self.node, &outcome);
        if let Some(disk) = &self.node.disk {
            let timeout = (left_by - Instant::now()).max(FINAL_SYNC_TIMEOUT);
            if let Err(error) = self.node.save(1, timeout).await {
                tracing::error!(target: LOG_TARGET, node = %self.node.me().node, "this node is leaving with a data file that lacks its \
                    last writes: {error}");
            } else {
                disk.is_finalized.store(true, Ordering::Release);
            }
        }
        let unheard_writes = shared.read(|state, _| state.unreplicated_ops());
        LeaveReport {
            confirmed: outcome.confirmed,
            unconfirmed: outcome.unconfirmed,
            unheard_writes,
        }
    }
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

/// Completes when a node that has the cluster's data may tell the application so.
async fn prepare_for_ready(node: Node, by: ReadyBy) -> ReadyBy {
    // Peers' calls wait for this node only once they know that it is ready. One more round trip
    // brings the writes that they have confirmed without it in the meantime.
    let version = node.shared.announce_writes();
    (node.shared.wait_for_interest(version, PeerWait::Prompt)).await;
    if node.disk.is_some() {
        // After `ready`, an operator may stop the next node or copy this node's file.
        drop(node.save(1, FIRST_SYNC_TIMEOUT).await);
    }
    if node.dispatcher.limits().is_primary_candidate {
        node.actor.end_legacy_sorted_sets().await;
    }
    by
}

async fn wait_until(deadline: Instant, is_done: impl Fn() -> bool) {
    while !is_done() && Instant::now() < deadline {
        tokio::time::sleep(FLUSH_INTERVAL).await;
    }
}

//! The main loop of the node's thread. It forwards the presence actor's events to the `Node`
//! handles, and executes the handles' commands to leave or stop.

use std::time::Duration;

use futures::future::FutureExt as _;
use headcount_cluster::Cluster;
use headcount_presence::actor::PresenceEvent;
use headcount_presence::api::handle::PeerWait;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::external_services::ExternalListeners;
use super::last_copy::{LOG_TARGET, LastCopy};
use crate::node::{Node, NodeCommand, ReadyBy, StopReason};
use crate::server::admin::client_requests::AdminService;

/// How long a node waits for its first sync before it reports ready anyway. A disk failure is
/// logged.
const FIRST_SYNC_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) struct Runner {
    pub(super) cluster: Cluster,
    pub(super) node: Node,
    pub(super) ready: watch::Sender<Option<ReadyBy>>,
    pub(super) stopped: watch::Sender<Option<StopReason>>,
    /// Set once the main loop runs.
    pub(super) clients: Option<AdminService>,
    pub(super) listeners: ExternalListeners,
    pub(super) last_copy: LastCopy,
    pub(super) becoming_ready: JoinSet<ReadyBy>,
}

impl Runner {
    pub(super) async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<PresenceEvent>,
        mut commands: mpsc::Receiver<NodeCommand>,
        gossip_interval: Duration,
    ) {
        // Dropped before `self.cluster`, whose closed sockets make peers revoke the lease.
        let _lease = self.node.services.leases.close_on_drop();
        self.serve_clients();
        let mut refresh = tokio::time::interval(gossip_interval);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                command = commands.recv() => {
                    match command {
                        Some(NodeCommand::Leave(report)) => drop(report.send(self.leave().await)),
                        Some(NodeCommand::FlushAndStop) => self.flush().await,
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
                // The founder's id may still be on its way.
                if !matches!(by, ReadyBy::Synchronised { .. }) || self.cluster.id().is_some() {
                    self.establish_identity();
                }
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

    fn establish_identity(&self) {
        let stored = self.node.shared.read(|state, _| state.stored_identity());
        self.cluster.establish_identity(&stored.identity);
        self.node.member_cache.refresh(&self.cluster);
    }

    fn set_ready(&mut self, by: ReadyBy) {
        self.establish_identity();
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
    if node.dispatcher.limits().may_have_unmarked_sorted_sets {
        node.actor.end_legacy_sorted_sets().await;
    }
    by
}

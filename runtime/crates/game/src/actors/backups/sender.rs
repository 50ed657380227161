//! The task of a host that sends its actors' copies and maintains their pointers.
//!
//! Each backup node has one request in flight, which carries the latest snapshots at the time when
//! it is sent. Congestion therefore skips snapshots instead of queueing them. It never makes the
//! host fall back to all nodes, which would multiply the load.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use headcount_cluster::Origin;
use headcount_presence::types::reserved_keys::PUT_COPY_REQUEST;
use headcount_rpc::{RequestError, Requests, envelope};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::selection::{BackupNode, Candidate, MAX_NODES_WITHOUT_COPIES, Request, select};
use crate::actors::instance::cell::{ActorCell, ActorCells};
use crate::actors::placement::kind::ActorKind;

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between searches for copies that are due to go to all nodes.
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How many pointers are updated in one tick, and how many bytes that may replicate.
const MAX_UPDATES_PER_TICK: usize = 2_000;
const MAX_BYTES_PER_TICK: usize = 1 << 20;

/// The size at which a request is closed.
const BATCH_BYTES: usize = 512 << 10;

const PUT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node is avoided after it has refused a request or let one time out.
const AVOIDANCE_TIME: Duration = Duration::from_mins(1);

/// What a host's actors share with its sender.
#[derive(Default)]
pub(crate) struct Outbox {
    /// The current backup nodes. Without any, snapshots go to all nodes.
    plan: Mutex<Arc<[BackupNode]>>,
    saved: Mutex<BTreeSet<Arc<str>>>,
    has_saved: Notify,
}

pub(crate) struct Sender {
    kind: Arc<ActorKind>,
    cells: Arc<ActorCells>,
    count: usize,
    /// One for each node of the plan.
    queues: BTreeMap<Origin, Queue>,
    /// The actors whose pointer may be out of date.
    outdated: BTreeSet<Arc<str>>,
    avoided: BTreeMap<Origin, (Instant, Fault)>,
    ages_checked_at: Instant,
}

/// The actors whose copy a backup node may lack, in the order of their saves.
struct Queue {
    node: BackupNode,
    order: VecDeque<Arc<str>>,
    members: BTreeSet<Arc<str>>,
    state: QueueState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QueueState {
    Ready,
    InFlight,
    /// The last request has failed, and the next is sent after a tick.
    Failed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Slow,
    Refused,
}

struct Completed {
    origin: Origin,
    /// Each with the epoch and the sequence number that were sent.
    sent: Vec<(Arc<ActorCell>, u64, u64)>,
    reply: Result<Result<(), String>, RequestError>,
}

impl Outbox {
    pub(super) fn plan(&self) -> Arc<[BackupNode]> {
        Arc::clone(&self.plan.lock())
    }

    pub(super) fn notify_saved(&self, id: Arc<str>) {
        self.saved.lock().insert(id);
        self.has_saved.notify_one();
    }
}

impl Sender {
    pub(crate) fn new(kind: Arc<ActorKind>, cells: Arc<ActorCells>, count: usize) -> Self {
        Self {
            kind,
            cells,
            count,
            queues: BTreeMap::new(),
            outdated: BTreeSet::new(),
            avoided: BTreeMap::new(),
            ages_checked_at: Instant::now(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        let kind = Arc::clone(&self.kind);
        let mut ticks = interval(TICK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    self.update_plan();
                    self.update_pointers();
                }
                Some(completed) = in_flight.next() => self.handle_reply(completed),
                () = kind.outbox.has_saved.notified() => {}
            }
            let saved = std::mem::take(&mut *kind.outbox.saved.lock());
            for queue in self.queues.values_mut() {
                for id in &saved {
                    queue.push(id);
                }
                in_flight.extend(queue.next_request(&kind, &self.cells));
            }
        }
    }

    fn update_plan(&mut self) {
        self.avoided
            .retain(|_, (since, _)| since.elapsed() < AVOIDANCE_TIME);
        let plan = self.select_nodes();
        // A different order is the same plan.
        let origins: BTreeSet<Origin> = plan.iter().map(|node| node.origin).collect();
        if !origins.iter().eq(self.queues.keys()) {
            self.queues.retain(|_, queue| plan.contains(&queue.node));
            for node in &plan {
                let queue = self.queues.entry(node.origin);
                queue.or_insert_with(|| Queue::new(node.clone()));
            }
            *self.kind.outbox.plan.lock() = plan.into();
            self.mark_outdated(ActorCell::has_copies);
        }
        if self.ages_checked_at.elapsed() >= AGE_CHECK_INTERVAL {
            self.ages_checked_at = Instant::now();
            self.mark_outdated(ActorCell::has_old_copies);
        }
        for queue in self.queues.values_mut() {
            if queue.state == QueueState::Failed {
                queue.state = QueueState::Ready;
            }
        }
    }

    fn select_nodes(&self) -> Vec<BackupNode> {
        let services = &self.kind.services;
        let topology = services.topology();
        if topology.peers.len() < MAX_NODES_WITHOUT_COPIES {
            return Vec::new();
        }
        let accepting = services.dispatcher.other_nodes(PUT_COPY_REQUEST);
        services.store.read(|view| {
            let candidates = accepting.into_iter().filter_map(|name| {
                let peer = topology.peers.get(&name).filter(|peer| peer.is_up)?;
                let origin = peer.origin;
                let fault = self.avoided.get(&origin).map(|(_, fault)| *fault);
                (fault != Some(Fault::Refused)).then(|| Candidate {
                    zone: &peer.zone,
                    is_persistent: view.is_registered_as_persistent(&name),
                    is_slow: fault == Some(Fault::Slow),
                    node: BackupNode { name, origin },
                })
            });
            let request = Request {
                host: &topology.me,
                zone: &topology.zone,
                count: self.count,
                needs_disk: view.has_persistence(),
            };
            select(&request, candidates.collect())
        })
    }

    fn mark_outdated(&mut self, is_outdated: fn(&ActorCell) -> bool) {
        let cells = self.cells.by_id.read();
        let outdated = cells.iter().filter(|(_, cell)| is_outdated(cell));
        (self.outdated).extend(outdated.map(|(id, _)| Arc::clone(id)));
    }

    fn update_pointers(&mut self) {
        // An actor writes nothing while its node has no lease.
        if self.outdated.is_empty() || self.kind.services.term().is_none() {
            return;
        }
        let plan = self.kind.outbox.plan();
        let mut postponed = Vec::new();
        let mut bytes = 0;
        for _ in 0..MAX_UPDATES_PER_TICK {
            let Some(id) = self.outdated.pop_first() else {
                break;
            };
            match self.cells.get(&id) {
                Some(cell) if cell.can_act() => {
                    if cell.delays_confirmation() {
                        postponed.push(Arc::clone(&id));
                    }
                    bytes += cell.update_pointer(&plan);
                }
                Some(cell) if cell.exit().is_none() => postponed.push(Arc::clone(&id)),
                Some(_) | None => continue,
            }
            self.queues.values_mut().for_each(|queue| queue.push(&id));
            if bytes >= MAX_BYTES_PER_TICK {
                break;
            }
        }
        self.outdated.extend(postponed);
    }

    fn handle_reply(&mut self, completed: Completed) {
        let Completed {
            origin,
            sent,
            reply,
        } = completed;
        let Some(queue) = self.queues.get_mut(&origin) else {
            return;
        };
        let fault = match reply {
            Ok(Ok(())) => {
                queue.state = QueueState::Ready;
                for (cell, epoch, sequence) in sent {
                    if cell.acknowledge(origin, epoch, sequence) {
                        self.outdated.insert(Arc::clone(&cell.id));
                    }
                }
                return;
            }
            Ok(Err(reason)) => Some((Fault::Refused, reason)),
            Err(error @ RequestError::DeadlineOver { .. }) => {
                Some((Fault::Slow, error.to_string()))
            }
            // If the link stays down, the node leaves the plan.
            Err(_) => None,
        };
        queue.state = QueueState::Failed;
        for (cell, ..) in &sent {
            queue.push(&cell.id);
        }
        if let Some((fault, reason)) = fault
            && (self.avoided.insert(origin, (Instant::now(), fault))).is_none()
        {
            tracing::warn!(node = %self.kind.services.me, "the backup node {} did not store the snapshots of the \
                actors of kind {:?}, so other nodes are preferred for a minute: {:.300}",
                queue.node.name, self.kind.name, reason.escape_debug().to_string());
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        *self.kind.outbox.plan.lock() = Arc::default();
    }
}

impl Queue {
    fn new(node: BackupNode) -> Self {
        Self {
            node,
            order: VecDeque::new(),
            members: BTreeSet::new(),
            state: QueueState::Ready,
        }
    }

    fn push(&mut self, id: &Arc<str>) {
        if self.members.insert(Arc::clone(id)) {
            self.order.push_back(Arc::clone(id));
        }
    }

    fn next_request(
        &mut self,
        kind: &ActorKind,
        cells: &ActorCells,
    ) -> Option<impl Future<Output = Completed> + use<>> {
        if self.state != QueueState::Ready {
            return None;
        }
        let BackupNode { name, origin } = self.node.clone();
        let dispatcher = &kind.services.dispatcher;
        let limit = BATCH_BYTES.min(dispatcher.limits().max_message_bytes - 1);
        let mut records = Vec::new();
        let mut sent = Vec::new();
        // The pointer will confirm the node, and may reach a disk before the copy does.
        let mut needs_sync = false;
        while let Some(id) = self.order.front() {
            if let Some(cell) = cells.get(id)
                && let Some((record, is_first)) = cell.copy_for(origin)
            {
                if !sent.is_empty() && records.len() + record.encoded_len() > limit {
                    break;
                }
                record.append_to(&mut records);
                needs_sync |= is_first;
                sent.push((cell, record.id.epoch, record.sequence));
            }
            self.members.remove(id);
            self.order.pop_front();
        }
        if sent.is_empty() {
            return None;
        }
        self.state = QueueState::InFlight;
        let request = [envelope::encode(&needs_sync), records].concat();
        let requests = Requests::new(dispatcher).timeout(PUT_TIMEOUT);
        Some(async move {
            let reply = requests.ask_bytes(name, PUT_COPY_REQUEST, request).await;
            let decode = |reply| match envelope::decode(&reply) {
                Ok((result, _)) => result,
                Err(error) => Err(error.to_string()),
            };
            Completed {
                origin,
                sent,
                reply: reply.map(decode),
            }
        })
    }
}

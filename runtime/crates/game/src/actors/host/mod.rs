//! Actor host: a task on the node's thread that reconciles the local actors of one kind with their
//! claims. A *claim* is the replicated record of which node runs an actor. To *reconcile* an actor
//! is to start, resume or stop it, or to take it over, as its claim requires.
//!
//! The task only decides which actor ids to reconcile: those whose claim changed, those whose actor
//! exited, or all of them after a lease has ended. An id is retried if reconciling it failed or had
//! an unknown outcome.
//!
//! - `dispatch`: dispatches incoming calls; `placement`: reconciles one actor
//! - `restore`: waits for missing copies; `sleep`: stops idle actors and wakes them
//! - `partitions`: keeps one instance of each actor when two sides of a partition have run it
//! - `rebalance`: evens out the load; `sweep`: deletes what a crash left behind
//! - `stall`: gives up actors whose code is not responding; `runner`: the actors' type

mod dispatch;
mod partitions;
mod placement;
mod rebalance;
mod restore;
mod runner;
mod sleep;
mod stall;
mod sweep;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt as _, StreamExt as _};
use headcount_cluster::WallMs;
use headcount_cluster::platform::executor::sleep;
use headcount_locks::lease::LeaseTerm;
use headcount_locks::store::Store;
use headcount_presence::types::reserved_keys::{CLAIM_PREFIX, LEASE_PREFIX};
use headcount_presence::{Error, Watch, WatchEvent};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use self::dispatch::CreateRequest;
use self::partitions::Partitions;
use self::rebalance::{PlannedMove, REBALANCE_INTERVAL};
use self::restore::MissingCopies;
pub(crate) use self::runner::Runner;
use self::sleep::Sleepers;
pub(super) use self::stall::RunnerState;
use self::sweep::Sweep;
use super::ActorError;
use super::backups::sender::Sender;
use super::context::HostData;
use super::instance::actix_check;
use super::instance::cell::{ActorCells, DesiredState};
use super::placement::cold_start::ColdStart;
use super::placement::epochs;
use super::placement::host_status::{HostStatus, Hosts};
use super::placement::kind::ActorKind;
use headcount_rpc::{ServeError, Serving};

/// The maximum number of claims that a host changes concurrently.
pub(super) const MAX_CONCURRENT_CLAIMS: usize = 500;

pub(crate) const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// How long a moving actor has for its final snapshot, once the time of its handlers is up.
const FINAL_SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(250);

/// The minimum interval between updates of the status that change only its counts.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// How long other hosts avoid this one after an actor has kept panicking on it.
const FAILING_WINDOW: Duration = Duration::from_mins(5);

/// Capacity of the queue of claim changes. If it overflows, the host rereads all claims.
pub(super) const MAX_QUEUED_CHANGES: usize = 1 << 17;

pub(super) const DEFAULT_BACKUP_NODES: usize = 2;

#[derive(Clone, Copy)]
pub(crate) struct HostOptions {
    pub(crate) capacity: Option<usize>,
    pub(super) handover_timeout: Duration,
    pub(super) backup_nodes: usize,
}

/// The signals between a host and its guard.
#[derive(Clone)]
pub(crate) struct HostSignals {
    /// Makes the host hand over its actors.
    pub(crate) stop: CancellationToken,
    /// Makes the host refuse new actors.
    pub(crate) drain: CancellationToken,
    /// Cancelled by the host once it is draining and has no actors, or has stopped.
    pub(super) drained: CancellationToken,
    /// Set by the watchdog of durable rooms.
    pub(super) runner_state: Arc<parking_lot::Mutex<RunnerState>>,
}

struct ActorHost {
    kind: Arc<ActorKind>,
    cells: Arc<ActorCells>,
    data: HostData,
    runner: Runner,
    options: HostOptions,
    stop: CancellationToken,
    drain: CancellationToken,
    drained: CancellationToken,
    runner_state: Arc<parking_lot::Mutex<RunnerState>>,
    /// Owns the published status.
    session: Store,
    status_published_at: Cell<Instant>,
    /// All hosts, as read for the current batch.
    hosts: RefCell<Option<Rc<Hosts>>>,
    /// The number of claims being made for actors that are not here yet.
    claims_in_flight: Cell<usize>,
    moves: RefCell<BTreeMap<Arc<str>, PlannedMove>>,
    /// The actors that run here although they belong to another region.
    displaced: RefCell<BTreeSet<Arc<str>>>,
    sleepers: RefCell<Sleepers>,
    partitions: RefCell<Partitions>,
    missing_copies: RefCell<MissingCopies>,
    started_at: WallMs,
    /// When an actor last kept panicking here.
    failed_at: Cell<Option<Instant>>,
    sweep: RefCell<Sweep>,
    exits: mpsc::UnboundedSender<Arc<str>>,
    /// The terms named by claims whose lease existed when last checked.
    live_terms: RefCell<BTreeSet<Box<str>>>,
    cold_start: ColdStart,
    /// The last actor that could not be restored, so that further attempts are not logged.
    last_unreadable: parking_lot::Mutex<Option<Arc<str>>>,
}

/// The ids to reconcile, each with the time since which it has been pending.
type PendingIds = BTreeMap<Arc<str>, Instant>;

/// The event sources that wake a host.
struct Inputs {
    claims: Watch,
    leases: Watch,
    creations: mpsc::Receiver<CreateRequest>,
    exits: mpsc::UnboundedReceiver<Arc<str>>,
}

impl Default for HostOptions {
    fn default() -> Self {
        Self {
            capacity: None,
            handover_timeout: Duration::from_secs(2),
            backup_nodes: DEFAULT_BACKUP_NODES,
        }
    }
}

impl HostOptions {
    /// A matchmaker has no state, and must never wait for a copy.
    pub(crate) fn for_matchmakers() -> Self {
        Self {
            backup_nodes: usize::MAX,
            ..Self::default()
        }
    }
}

impl HostSignals {
    pub(crate) fn new(stop: CancellationToken) -> Self {
        Self {
            stop,
            drain: CancellationToken::new(),
            drained: CancellationToken::new(),
            runner_state: Arc::default(),
        }
    }
}

/// Starts hosting a kind. The future is boxed, because each crate that awaited it would otherwise
/// compile the whole host again.
pub(crate) fn start_host(
    runner: Runner,
    data: HostData,
    options: HostOptions,
    signals: HostSignals,
) -> BoxFuture<'static, Result<(), ActorError>> {
    let node = runner.kind.services.threads.node.clone();
    // Calls arrive as soon as the kind is served, so the rest must not wait for the caller's polls.
    let starting = spawn_host(runner, data, options, signals).boxed();
    async move { node.execute(starting).await.ok_or(Error::Closed)? }.boxed()
}

async fn spawn_host(
    runner: Runner,
    data: HostData,
    options: HostOptions,
    signals: HostSignals,
) -> Result<(), ActorError> {
    actix_check::check()?;
    if options.backup_nodes == 0 {
        return Err(ActorError::invalid(
            "`backup_nodes` must be at least 1, or a crash would lose the host's actors",
        ));
    }
    let (kind, cells) = (Arc::clone(&runner.kind), Arc::clone(&runner.cells));
    let services = Arc::clone(&kind.services);
    let (create, creations) =
        mpsc::channel(services.dispatcher.limits().max_handled_requests.max(1));
    let claims = services
        .store
        .watch_prefix_with_queue(kind.key(CLAIM_PREFIX, "").as_bytes(), MAX_QUEUED_CHANGES)?;
    let leases =
        (services.store).watch_prefix_with_queue(LEASE_PREFIX.as_bytes(), MAX_QUEUED_CHANGES)?;
    let serving = services
        .dispatcher
        .serve(
            &kind.request_name,
            (runner.receiver)(Arc::clone(&kind), create),
        )
        .await;
    let serving = serving.map_err(|error| match error {
        ServeError::AlreadyServed { .. } => {
            ActorError::invalid(format!("this node already hosts {:?}", kind.name))
        }
        ServeError::Closed => Error::Closed.into(),
        other => ActorError::invalid(other),
    })?;
    let (hosting, host_lock) = (
        services.hosts.token(),
        services.shared_instance(&kind.name, || Mutex::new(())),
    );
    let mut longest_timeout = services.handover_timeout.lock();
    *longest_timeout = options.handover_timeout.max(*longest_timeout);
    drop(longest_timeout);
    let drained = signals.drained.clone().drop_guard();
    services.threads.node.spawn(async move || {
        // An earlier host of this kind may still be handing over its actors.
        let _guard = host_lock.lock().await;
        let (exit, exits) = mpsc::unbounded_channel();
        let sender = Sender::new(Arc::clone(&kind), Arc::clone(&cells), options.backup_nodes);
        let host = ActorHost {
            started_at: kind.services.store.now(),
            session: kind.services.store.session(),
            last_unreadable: parking_lot::Mutex::default(),
            cold_start: ColdStart::begin(&kind.services, || kind.claim_terms()),
            partitions: RefCell::new(Partitions::new(&kind.services)),
            kind,
            cells,
            data,
            runner,
            options,
            stop: signals.stop,
            drain: signals.drain,
            drained: signals.drained,
            runner_state: signals.runner_state,
            status_published_at: Cell::new(Instant::now()),
            hosts: RefCell::default(),
            claims_in_flight: Cell::default(),
            moves: RefCell::default(),
            displaced: RefCell::default(),
            sleepers: RefCell::default(),
            missing_copies: RefCell::default(),
            failed_at: Cell::default(),
            sweep: RefCell::default(),
            exits: exit,
            live_terms: RefCell::default(),
        };
        host.cells
            .held
            .set_hosted_cells(Arc::downgrade(&host.cells));
        tokio::select! {
            biased;
            () = host.hand_over_on_stop(serving) => {}
            () = sender.run() => {}
            () = host.run(Inputs { claims, leases, creations, exits }) => {}
        }
        host.cells.held.clear_hosted_cells();
        host.cells.unreadable.lock().clear();
        host.kind.counters().unreadable.store(0, Ordering::Relaxed);
        host.kind.counters().asleep.store(0, Ordering::Relaxed);
        drop((hosting, drained));
    });
    Ok(())
}

impl ActorHost {
    async fn hand_over_on_stop(&self, serving: Serving) {
        self.stop.cancelled().await;
        serving.withdraw();
        for (desired, timeout) in [
            (DesiredState::Drain, self.options.handover_timeout),
            (DesiredState::Move, FINAL_SNAPSHOT_TIMEOUT),
            (DesiredState::Abort, Duration::ZERO),
        ] {
            self.cells
                .by_id
                .read()
                .values()
                .for_each(|cell| cell.request_state(desired));
            sleep(timeout).await;
        }
        std::future::pending::<()>().await;
    }

    async fn run(
        &self,
        Inputs {
            mut claims,
            mut leases,
            mut creations,
            mut exits,
        }: Inputs,
    ) {
        let (mut pending, mut retry, mut requests) =
            (PendingIds::new(), PendingIds::new(), Vec::new());
        let (mut term, mut ticks) = (None, interval(TICK_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut rebalanced_at = Instant::now();
        let mut rebalance_cursor = Arc::from("");
        let mut known_hosts = Vec::new();
        while !(self.stop.is_cancelled()
            && self.cells.by_id.read().is_empty()
            && pending.is_empty()
            && retry.is_empty())
        {
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    pending.append(&mut retry);
                    if self.refresh_terms(&mut term) || self.cold_start.update(&self.kind.services) {
                        self.mark_pending(None, &mut claims, &mut pending);
                        self.schedule_sweep();
                    }
                    if rebalanced_at.elapsed() >= REBALANCE_INTERVAL {
                        rebalanced_at = Instant::now();
                        self.rebalance(&mut rebalance_cursor);
                        self.evacuate_if_due();
                        self.passivate_idle_actors();
                        self.check_for_partition(&mut pending);
                        // After an error, the next round tries again.
                        drop(epochs::record_lost_writes(&self.kind));
                        if self.check_for_heal() {
                            self.mark_pending(None, &mut claims, &mut pending);
                        }
                        if term.is_some() {
                            self.cold_start.record_outlived(&self.kind.services);
                        }
                        let before = std::mem::replace(&mut known_hosts, self.kind.hosts());
                        if before.iter().any(|host| !known_hosts.contains(host)) {
                            self.schedule_sweep();
                        }
                    }
                    self.report_status();
                    self.sweep_if_due();
                }
                1.. = creations.recv_many(&mut requests, MAX_CONCURRENT_CLAIMS) => {}
                Some(id) = exits.recv() => drop(pending.insert(id, Instant::now())),
                Some(event) = claims.next() => self.mark_pending(Some(event), &mut claims, &mut pending),
                // Players are waiting, so do not leave the end of a term to the next tick.
                Some(event) = leases.next() => {
                    if matches!(event, WatchEvent::Change(change) if change.new.is_none()) {
                        ticks.reset_immediately();
                    }
                }
                () = self.cells.has_wake_requests.notified() => {}
                () = tokio::task::yield_now(), if !pending.is_empty() => {}
            }
            self.hosts.take();
            // Finish creations first. Concurrent reconciliation would mistake a new claim for one
            // without an actor.
            join_all(requests.drain(..).map(|creation| self.create(creation))).await;
            pending.extend(
                std::iter::from_fn(|| exits.try_recv().ok()).map(|id| (id, Instant::now())),
            );
            while let Some(Some(event)) = claims.next().now_or_never() {
                self.mark_pending(Some(event), &mut claims, &mut pending);
            }
            self.mark_waking(&mut pending);
            let batch = std::iter::from_fn(|| pending.pop_first()).take(MAX_CONCURRENT_CLAIMS);
            let reconcile = async |(id, since): (Arc<str>, Instant)| {
                (self.reconcile(&id, since).await != Ok(true)).then_some((id, since))
            };
            retry.extend(join_all(batch.map(reconcile)).await.into_iter().flatten());
        }
    }

    fn status(&self) -> HostStatus {
        HostStatus {
            actors: self.cells.by_id.read().len() + self.claims_in_flight.get(),
            capacity: self.options.capacity,
            is_draining: self.drain.is_cancelled() || self.stop.is_cancelled(),
            unreadable: self.cells.unreadable.lock().len(),
            is_failing: self
                .failed_at
                .get()
                .is_some_and(|at| at.elapsed() < FAILING_WINDOW),
            is_stalled: self.is_stalled(),
            version: self.runner.version,
        }
    }

    /// Reports changes of the status to the other nodes, the metrics and the guard.
    fn report_status(&self) {
        let status = self.status();
        let unreadable = &self.kind.counters().unreadable;
        unreadable.store(status.unreadable as u64, Ordering::Relaxed);
        if status.is_draining && status.actors == 0 {
            self.drained.cancel();
        }
        if self.kind.is_matchmaker() {
            return;
        }
        let suitability = |status: HostStatus| (status.room() > 0, status.is_healthy());
        let published = HostStatus::read(&self.kind, &self.kind.services.me);
        let is_urgent = published.map(suitability) != Some(suitability(status));
        let is_due = self.status_published_at.get().elapsed() >= STATUS_INTERVAL;
        if is_urgent || is_due && published != Some(status) {
            status.publish(&self.kind, &self.session);
            self.status_published_at.set(Instant::now());
        }
    }

    fn hosts(&self) -> Rc<Hosts> {
        let mut hosts = self.hosts.borrow_mut();
        Rc::clone(hosts.get_or_insert_with(|| Rc::new(Hosts::read(&self.kind))))
    }

    /// Whether this node has a new term, or another node's term has ended.
    fn refresh_terms(&self, own: &mut Option<Arc<LeaseTerm>>) -> bool {
        let before = std::mem::replace(own, self.kind.services.term());
        let is_new = own
            .as_ref()
            .is_some_and(|own| before.is_none_or(|before| before.name != own.name));
        self.live_terms
            .borrow_mut()
            .extract_if(.., |term| !self.kind.services.is_lease_visible(term))
            .count()
            > 0
            || is_new
    }

    /// Marks the id of a changed claim for reconciliation. Without a specific change, marks all
    /// ids.
    fn mark_pending(&self, event: Option<WatchEvent>, claims: &mut Watch, ids: &mut PendingIds) {
        let mut mark = |id: Arc<str>| _ = ids.entry(id).or_insert_with(Instant::now);
        let prefix = self.kind.key(CLAIM_PREFIX, "").len();
        let changes = if let Some(WatchEvent::Change(change)) = event {
            self.count_sleeper(&change);
            vec![change]
        } else {
            self.cells.by_id.read().keys().cloned().for_each(&mut mark);
            let all = claims.current().unwrap_or_default();
            self.recount_sleepers(&all);
            all
        };
        changes
            .iter()
            .filter_map(|change| str::from_utf8(&change.key[prefix..]).ok())
            .for_each(|id| mark(id.into()));
    }
}

//! Actor cell: the thread-safe part of a local actor, which holds its mailbox and the state that
//! its host wants it to be in (running, draining, moving or aborted).
//!
//! The `actix` mailbox is not used, because queued calls (*jobs*) that have not started must be
//! returned to their callers when the actor moves.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Duration;

use headcount_locks::lease::LeaseTerm;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::actor_future::LayoutCache;
use super::supervision::Failure;
use crate::actors::backups::outgoing::Outgoing;
use crate::actors::calls::forwarding::HeldMessages;
use crate::actors::calls::job::Job;
use crate::actors::calls::wire::CallStatus;
use crate::actors::placement::kind::ActorKind;
use crate::actors::placement::placement_record::PlacementClaim;
use crate::actors::snapshots::allowance::Allowance;
use crate::actors::snapshots::confirmation::Fences;
use crate::actors::{Calls, Hosted};
use crate::services::watchdog::{ActorName, ActorThread};

/// The limit on the total size of the messages in a mailbox. An empty mailbox accepts any message.
pub(in crate::actors) const MAX_MAILBOX_BYTES: usize = 16 << 20;

/// The actors of one kind on this node.
pub(crate) struct ActorCells<T: ?Sized = dyn Send + Sync> {
    pub(in crate::actors) by_id: RwLock<BTreeMap<Arc<str>, Arc<ActorCell>>>,
    /// Each Rust type of one kind has its own cells, but they share these.
    pub(in crate::actors) held: Arc<HeldMessages>,
    /// The actors whose snapshot this host could not read, by id.
    pub(in crate::actors) unreadable: Mutex<BTreeMap<Arc<str>, UnreadableSnapshot>>,
    /// The sleeping actors that have been called, until the host takes them from here.
    pub(in crate::actors) wake_requests: Mutex<BTreeSet<Arc<str>>>,
    pub(in crate::actors) has_wake_requests: Notify,
    pub(in crate::actors) actor_type: T,
}

/// The same cells, for code that knows the type of their actors.
pub(crate) type TypedCells<A> = ActorCells<ActorType<A>>;

pub(crate) struct ActorType<A: Hosted> {
    pub(crate) calls: Calls<A>,
    pub(super) layout: LayoutCache<A>,
}

pub(crate) struct UnreadableSnapshot {
    pub(in crate::actors) hash: u64,
    pub(crate) error: Box<str>,
    pub(in crate::actors) tried_at: Instant,
}

impl<A: Hosted> TypedCells<A> {
    pub(crate) fn for_kind(kind: &ActorKind) -> Arc<Self> {
        let held = HeldMessages::of(kind);
        kind.services.shared_instance(&kind.name, || Self {
            actor_type: ActorType {
                calls: Calls::for_actor(),
                layout: LayoutCache::default(),
            },
            by_id: RwLock::default(),
            held,
            unreadable: Mutex::default(),
            wake_requests: Mutex::default(),
            has_wake_requests: Notify::new(),
        })
    }

    pub(in crate::actors) fn untyped(self: &Arc<Self>) -> Arc<ActorCells> {
        Arc::<Self>::clone(self)
    }
}

impl<T: ?Sized> ActorCells<T> {
    pub(crate) fn get(&self, id: &str) -> Option<Arc<ActorCell>> {
        self.by_id.read().get(id).cloned()
    }

    /// Like [`get`](Self::get), but `None` if a new call would overtake held messages.
    pub(in crate::actors) fn for_call(&self, id: &str) -> Option<Arc<ActorCell>> {
        self.get(id).filter(|_| !self.held.contains(id))
    }

    /// Makes this host start an actor if it is asleep.
    pub(in crate::actors) fn wake_if_asleep(&self, kind: &ActorKind, id: &str) {
        if matches!(kind.claim(id), Ok(Some(claim)) if claim.is_asleep()) {
            self.wake_requests.lock().insert(id.into());
            self.has_wake_requests.notify_one();
        }
    }
}

/// Why a call was not delivered.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("it has ended")]
    Ended,
    #[error("it is moving to another node, or restarting")]
    Moving,
    #[error("its host has lost its lease")]
    NoLease,
    #[error("its mailbox has reached the limit of {0}")]
    Full(String),
}

/// The state that the host requests. It only advances, in the order of the variants, except that
/// `SleepWhenIdle` and `MoveWhenIdle` can be withdrawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DesiredState {
    Run,
    /// Like `MoveWhenIdle`, but a call, a seat or an alarm withdraws it.
    SleepWhenIdle,
    /// Keep running, and move as soon as no call is queued or unanswered.
    MoveWhenIdle,
    /// Start no more jobs, send the outstanding replies, then move.
    Drain,
    /// Take a snapshot and move.
    Move,
    /// Stop without a snapshot.
    Abort,
}

/// How an actor exited on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExitReason {
    Ended,
    Moved,
    Aborted,
    /// Its snapshot could not be deserialized, with this error.
    Unreadable(Box<str>),
    Failed(Box<Failure>),
}

pub(crate) struct ActorCell {
    pub(crate) id: Arc<str>,
    pub(crate) kind: Arc<ActorKind>,
    pub(crate) thread: Arc<ActorThread>,
    /// Whether the actor has called `ctx.stop()`. It is set before a reply can reveal that.
    pub(in crate::actors) is_stopping: AtomicBool,
    /// Whether the actor is in `ctx.wait`, and so handles no message.
    pub(crate) is_waiting: AtomicBool,
    /// Whether it is a match whose seats are all reserved for absent players.
    pub(in crate::actors) is_deserted: AtomicBool,
    /// Whether this node's messages to the actor's earlier hosts are known to have arrived.
    pub(in crate::actors) is_route_clear: AtomicBool,
    pub(in crate::actors) outgoing: Mutex<Outgoing>,
    pub(in crate::actors) copy_acknowledged: Notify,
    pub(in crate::actors) allowance: Allowance,
    pub(in crate::actors) fences: Fences,
    state: Mutex<CellState>,
}

struct CellState {
    /// Each with the size of its message.
    jobs: VecDeque<(Job, usize)>,
    queued_bytes: usize,
    waker: Waker,
    claim: PlacementClaim,
    term: Arc<LeaseTerm>,
    desired: DesiredState,
    exit: Option<ExitReason>,
    /// When the host first looked at the actor after its last activity.
    idle_since: Option<Instant>,
}

impl ActorCell {
    pub(crate) fn new(
        id: Arc<str>,
        kind: Arc<ActorKind>,
        claim: PlacementClaim,
        term: Arc<LeaseTerm>,
        thread: Option<Arc<ActorThread>>,
    ) -> Self {
        let outgoing = Mutex::new(Outgoing::new(claim.epoch));
        let state = CellState {
            jobs: VecDeque::new(),
            queued_bytes: 0,
            waker: Waker::noop().clone(),
            claim,
            term,
            desired: DesiredState::Run,
            exit: None,
            idle_since: None,
        };
        let services = &kind.services;
        let thread = match thread {
            Some(thread) => thread,
            None if kind.is_matchmaker() => services.threads.for_matchmaker(&services.me),
            None => services.threads.for_actor(&services.me, &kind.name, &id),
        };
        Self {
            id,
            kind,
            thread,
            is_stopping: AtomicBool::new(false),
            is_waiting: AtomicBool::new(false),
            is_deserted: AtomicBool::new(false),
            is_route_clear: AtomicBool::new(false),
            outgoing,
            copy_acknowledged: Notify::new(),
            allowance: Allowance::default(),
            fences: Fences::default(),
            state: Mutex::new(state),
        }
    }

    /// Queues a job whose message has this size, or rejects it.
    pub(crate) fn push(&self, bytes: usize, job: Job) {
        let limit = self.kind.services.dispatcher.limits().max_handled_requests;
        let mut state = self.state.lock();
        let rejection = if !state.accepts_calls() {
            state.rejection()
        } else if state.jobs.len() >= limit {
            Rejection::Full(format!("{limit} calls (max_handled_requests)"))
        } else if !state.jobs.is_empty() && state.queued_bytes + bytes > MAX_MAILBOX_BYTES {
            Rejection::Full(format!("{MAX_MAILBOX_BYTES} bytes"))
        } else {
            state.stay_awake();
            state.jobs.push_back((job, bytes));
            state.queued_bytes += bytes;
            self.kind.counters().queued.fetch_add(1, Ordering::Relaxed);
            let waker = state.waker.clone();
            drop(state);
            return waker.wake();
        };
        drop(state);
        // The queued jobs go first, so that forwarded messages keep their order.
        if matches!(rejection, Rejection::Moving) {
            self.reject_queued();
        }
        job.reject(rejection);
    }

    /// Returns the next job, if the actor may start one.
    pub(crate) fn pop(&self) -> Option<Job> {
        let mut state = self.state.lock();
        let can_start = !state.jobs.is_empty() && state.accepts_calls() && state.term.is_valid();
        let (job, bytes) = can_start.then(|| state.jobs.pop_front())??;
        state.queued_bytes -= bytes;
        self.kind.counters().queued.fetch_sub(1, Ordering::Relaxed);
        Some(job)
    }

    pub(in crate::actors) fn accepts_calls(&self) -> bool {
        self.state.lock().accepts_calls()
    }

    /// Returns the requested state and the current epoch, or `None` while the actor must pause for
    /// lack of a lease.
    pub(in crate::actors) fn poll_desired(&self, waker: &Waker) -> Option<(DesiredState, u64)> {
        let mut state = self.state.lock();
        state.waker.clone_from(waker);
        let desired = if state.term.is_valid() {
            Some(state.desired)
        } else {
            (state.desired >= DesiredState::Drain).then_some(DesiredState::Abort)
        };
        desired.map(|desired| (desired, state.claim.epoch))
    }

    /// Whether the actor may write snapshots and emit events.
    pub(crate) fn can_act(&self) -> bool {
        let state = self.state.lock();
        state.exit.is_none() && state.desired != DesiredState::Abort && state.term.is_valid()
    }

    pub(crate) fn is_moving(&self) -> bool {
        self.state.lock().desired >= DesiredState::Drain
    }

    /// How long the actor has had no activity, counted from the first call of this method after it.
    pub(in crate::actors) fn idle_time(&self, now: Instant) -> Duration {
        now - *self.state.lock().idle_since.get_or_insert(now)
    }

    /// Returns false if the actor is not idle, or is already stopping.
    pub(in crate::actors) fn request_sleep(&self) -> bool {
        let mut state = self.state.lock();
        let is_idle = state.desired == DesiredState::Run
            && state.exit.is_none()
            && state.idle_since.is_some();
        if is_idle {
            state.desired = DesiredState::SleepWhenIdle;
            state.waker.wake_by_ref();
        }
        is_idle
    }

    /// Restarts the idle time, and withdraws a `SleepWhenIdle`.
    pub(super) fn stay_awake(&self) {
        self.state.lock().stay_awake();
    }

    /// Begins a move or sleep that was requested for an idle moment, unless a call has arrived.
    pub(in crate::actors) fn commit_move(&self) {
        self.update(|state| {
            if state.desired.waits_until_idle() && state.jobs.is_empty() {
                state.desired = DesiredState::Drain;
            }
        });
    }

    /// Withdraws such a request. Returns false if the move has begun.
    pub(in crate::actors) fn cancel_move(&self) -> bool {
        let mut state = self.state.lock();
        if state.desired.waits_until_idle() {
            state.desired = DesiredState::Run;
        }
        state.desired == DesiredState::Run
    }

    pub(in crate::actors) fn request_state(&self, desired: DesiredState) {
        self.update(|state| state.desired = state.desired.max(desired));
    }

    /// Resumes the actor under a new claim and term.
    pub(in crate::actors) fn resume(&self, claim: PlacementClaim, term: Arc<LeaseTerm>) {
        self.update(|state| (state.claim, state.term) = (claim, term));
    }

    pub(crate) fn wake(&self) {
        self.update(|_| ());
    }

    /// Returns the queued jobs to their callers, which can retry on the actor's new host.
    pub(in crate::actors) fn reject_queued(&self) {
        let (jobs, rejection) = {
            let mut state = self.state.lock();
            state.queued_bytes = 0;
            (std::mem::take(&mut state.jobs), state.rejection())
        };
        let queued = &self.kind.counters().queued;
        queued.fetch_sub(jobs.len() as u64, Ordering::Relaxed);
        for (job, _) in jobs {
            job.reject(rejection.clone());
        }
    }

    pub(in crate::actors) fn record_exit(&self, exit: ExitReason) {
        self.state.lock().exit.get_or_insert(exit);
        self.reject_queued();
    }

    pub(in crate::actors) fn exit(&self) -> Option<ExitReason> {
        self.state.lock().exit.clone()
    }

    pub(crate) fn claim(&self) -> PlacementClaim {
        self.state.lock().claim.clone()
    }

    fn update(&self, change: impl FnOnce(&mut CellState)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.waker.wake_by_ref();
    }
}

impl ActorName for ActorCell {
    fn name(&self) -> (&str, &str) {
        (&self.kind.name, &self.id)
    }
}

impl DesiredState {
    pub(super) fn waits_until_idle(self) -> bool {
        matches!(self, Self::SleepWhenIdle | Self::MoveWhenIdle)
    }
}

impl CellState {
    fn stay_awake(&mut self) {
        self.idle_since = None;
        if self.desired == DesiredState::SleepWhenIdle {
            self.desired = DesiredState::Run;
        }
    }

    fn accepts_calls(&self) -> bool {
        self.exit.is_none() && self.desired < DesiredState::Drain
    }

    fn rejection(&self) -> Rejection {
        if self.exit == Some(ExitReason::Ended) {
            Rejection::Ended
        } else if self.term.is_valid() {
            Rejection::Moving
        } else {
            Rejection::NoLease
        }
    }
}

impl Rejection {
    pub(crate) fn status(&self) -> CallStatus {
        match self {
            Self::Ended => CallStatus::Ended,
            Self::Moving | Self::NoLease | Self::Full(_) => CallStatus::Retry(self.to_string()),
        }
    }
}

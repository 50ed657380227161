//! Actor cell: the thread-safe part of a local actor, which holds its mailbox and the state that
//! its host wants it to be in (running, draining, moving or aborted).
//!
//! The `actix` mailbox is not used, because queued calls (*jobs*) that have not started must be
//! returned to their callers when the actor moves.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::{Mutex, RwLock};

use super::actor_future::LayoutCache;
use super::kind::ActorKind;
use super::placement_record::PlacementClaim;
use super::wire::CallStatus;
use super::{Calls, Here, Hosted};
use crate::game::lease::renewal::LeaseTerm;

/// The actors of one kind on this node.
pub(super) struct ActorCells<A: Hosted> {
    pub(super) calls: Calls<A>,
    pub(super) layout: LayoutCache<A>,
    pub(super) by_id: RwLock<BTreeMap<Arc<str>, Arc<ActorCell<A>>>>,
}

impl<A: Hosted> ActorCells<A> {
    pub(super) fn for_kind(kind: &ActorKind) -> Arc<Self> {
        kind.services.shared_instance(&kind.name, || Self {
            calls: Calls::for_actor(),
            layout: LayoutCache::default(),
            by_id: RwLock::default(),
        })
    }

    pub(super) fn get(&self, id: &str) -> Option<Arc<ActorCell<A>>> {
        self.by_id.read().get(id).cloned()
    }
}

/// A job's exclusive access to the actor.
pub(super) struct ActorTurn<'a, A: Hosted> {
    pub(super) actor: &'a mut A,
    pub(super) ctx: &'a mut actix::Context<A>,
    pub(super) here: &'a Here<A>,
}

/// A queued call. It is invoked with access to the actor, or with the reason why it was rejected.
pub(super) type Job<A> = Box<dyn FnOnce(Result<ActorTurn<'_, A>, CallStatus>) + Send>;

/// The state that the host requests. It only advances, in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DesiredState {
    Run,
    /// Start no more jobs, send the outstanding replies, then move.
    Drain,
    /// Take a snapshot and move.
    Move,
    /// Stop without a snapshot.
    Abort,
}

/// How an actor exited on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ExitReason {
    Ended,
    Moved,
    Aborted,
    /// The error message, and the number of consecutive failed starts.
    Failed(Box<str>, u8),
}

pub(super) struct ActorCell<A: Hosted> {
    pub(super) id: Arc<str>,
    pub(super) kind: Arc<ActorKind>,
    state: Mutex<CellState<A>>,
}

struct CellState<A: Hosted> {
    jobs: VecDeque<Job<A>>,
    waker: Waker,
    claim: PlacementClaim,
    term: Arc<LeaseTerm>,
    desired: DesiredState,
    exit: Option<ExitReason>,
}

impl<A: Hosted> ActorCell<A> {
    pub(super) fn new(
        id: Arc<str>,
        kind: Arc<ActorKind>,
        claim: PlacementClaim,
        term: Arc<LeaseTerm>,
    ) -> Self {
        let state = CellState {
            jobs: VecDeque::new(),
            waker: Waker::noop().clone(),
            claim,
            term,
            desired: DesiredState::Run,
            exit: None,
        };
        Self {
            id,
            kind,
            state: Mutex::new(state),
        }
    }

    pub(super) fn push(&self, job: Job<A>) {
        let (mut state, limit) = (
            self.state.lock(),
            self.kind.services.dispatcher.limits().max_handled_requests,
        );
        let rejection = if state.exit.is_some() || state.desired > DesiredState::Run {
            state.rejection()
        } else if state.jobs.len() >= limit {
            CallStatus::Retry(format!(
                "its mailbox has reached the limit of {limit} calls (max_handled_requests)"
            ))
        } else {
            state.jobs.push_back(job);
            let waker = state.waker.clone();
            drop(state);
            return waker.wake();
        };
        drop(state);
        job(Err(rejection));
    }

    /// Returns the next job, if the actor may start one.
    pub(super) fn pop(&self) -> Option<Job<A>> {
        let mut state = self.state.lock();
        let can_start =
            !state.jobs.is_empty() && state.desired == DesiredState::Run && state.term.is_valid();
        can_start.then(|| state.jobs.pop_front())?
    }

    /// Returns the requested state and the current epoch, or `None` while the actor must pause for
    /// lack of a lease.
    pub(super) fn poll_desired(&self, waker: &Waker) -> Option<(DesiredState, u64)> {
        let mut state = self.state.lock();
        state.waker.clone_from(waker);
        let desired = if state.term.is_valid() {
            Some(state.desired)
        } else {
            (state.desired > DesiredState::Run).then_some(DesiredState::Abort)
        };
        desired.map(|desired| (desired, state.claim.epoch))
    }

    /// Whether the actor may write snapshots and emit events.
    pub(super) fn can_act(&self) -> bool {
        let state = self.state.lock();
        state.exit.is_none() && state.desired != DesiredState::Abort && state.term.is_valid()
    }

    pub(super) fn is_moving(&self) -> bool {
        self.state.lock().desired > DesiredState::Run
    }

    pub(super) fn request_state(&self, desired: DesiredState) {
        self.update(|state| state.desired = state.desired.max(desired));
    }

    /// Resumes the actor under a new claim and term.
    pub(super) fn resume(&self, claim: PlacementClaim, term: Arc<LeaseTerm>) {
        self.update(|state| (state.claim, state.term) = (claim, term));
    }

    pub(super) fn wake(&self) {
        self.update(|_| ());
    }

    /// Returns the queued jobs to their callers, which can retry on the actor's new host.
    pub(super) fn reject_queued(&self) {
        let (jobs, rejection) = {
            let mut state = self.state.lock();
            (std::mem::take(&mut state.jobs), state.rejection())
        };
        for job in jobs {
            job(Err(rejection.clone()));
        }
    }

    pub(super) fn record_exit(&self, exit: ExitReason) {
        self.state.lock().exit.get_or_insert(exit);
        self.reject_queued();
    }

    pub(super) fn exit(&self) -> Option<ExitReason> {
        self.state.lock().exit.clone()
    }

    pub(super) fn claim(&self) -> PlacementClaim {
        self.state.lock().claim.clone()
    }

    fn update(&self, change: impl FnOnce(&mut CellState<A>)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.waker.wake_by_ref();
    }
}

impl<A: Hosted> CellState<A> {
    fn rejection(&self) -> CallStatus {
        match &self.exit {
            Some(ExitReason::Ended) => CallStatus::Ended,
            None if !self.term.is_valid() => {
                CallStatus::Retry("its host has lost its lease".to_owned())
            }
            None | Some(ExitReason::Moved | ExitReason::Aborted | ExitReason::Failed(..)) => {
                CallStatus::moving()
            }
        }
    }
}

//! Actor cell: the thread-safe part of a local actor, which holds its mailbox and the state that its host requests.
//!
//! The `actix` mailbox is not used, because jobs that have not started must be returned to their callers when the actor
//! moves.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::{Mutex, RwLock};

use super::kind::Kind;
use super::placement_record::Claim;
use super::wire::Verdict;
use super::{Calls, Here, Hosted};
use crate::game::lease::renewal::Term;

/// The actors of one kind on this node.
pub(super) struct Cells<A: Hosted> {
    pub(super) calls: Calls<A>,
    pub(super) by_id: RwLock<BTreeMap<Arc<str>, Arc<Cell<A>>>>,
}

impl<A: Hosted> Cells<A> {
    pub(super) fn of(kind: &Kind) -> Arc<Self> {
        kind.site.part(&kind.name, || Self { calls: Calls::of_actor(), by_id: RwLock::default() })
    }

    pub(super) fn get(&self, id: &str) -> Option<Arc<Cell<A>>> {
        self.by_id.read().get(id).cloned()
    }
}

/// A job's exclusive access to the actor.
pub(super) struct Turn<'a, A: Hosted> {
    pub(super) actor: &'a mut A,
    pub(super) ctx: &'a mut actix::Context<A>,
    pub(super) here: &'a Here<A>,
}

/// A queued call. It is invoked with access to the actor, or with the reason why it was rejected.
pub(super) type Job<A> = Box<dyn FnOnce(Result<Turn<'_, A>, Verdict>) + Send>;

/// The state that the host requests. It only advances, in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wish {
    Run,
    /// Start no more jobs, send the outstanding replies, then move.
    Finish,
    /// Take a snapshot and move.
    Move,
    /// Stop without a snapshot.
    Vanish,
}

/// How an actor exited on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Exit {
    Ended,
    Moved,
    Vanished,
    /// The error message, and the number of consecutive failed starts.
    Failed(Box<str>, u8),
}

pub(super) struct Cell<A: Hosted> {
    pub(super) id: Arc<str>,
    pub(super) kind: Arc<Kind>,
    inside: Mutex<Inside<A>>,
}

struct Inside<A: Hosted> {
    jobs: VecDeque<Job<A>>,
    waker: Waker,
    claim: Claim,
    term: Arc<Term>,
    wish: Wish,
    exit: Option<Exit>,
}

impl<A: Hosted> Cell<A> {
    pub(super) fn new(id: Arc<str>, kind: Arc<Kind>, claim: Claim, term: Arc<Term>) -> Self {
        let inside =
            Inside { jobs: VecDeque::new(), waker: Waker::noop().clone(), claim, term, wish: Wish::Run, exit: None };
        Self { id, kind, inside: Mutex::new(inside) }
    }

    pub(super) fn push(&self, job: Job<A>) {
        let (mut inside, limit) = (self.inside.lock(), self.kind.site.exchange.limits().max_handled_requests);
        let refusal = if inside.exit.is_some() || inside.wish > Wish::Run {
            inside.refusal()
        } else if inside.jobs.len() >= limit {
            Verdict::Later(format!("its mailbox has reached the limit of {limit} calls (max_handled_requests)"))
        } else {
            inside.jobs.push_back(job);
            let waker = inside.waker.clone();
            drop(inside);
            return waker.wake();
        };
        drop(inside);
        job(Err(refusal));
    }

    /// Returns the next job, if the actor may start one.
    pub(super) fn pop(&self) -> Option<Job<A>> {
        let mut inside = self.inside.lock();
        let may_begin = !inside.jobs.is_empty() && inside.wish == Wish::Run && inside.term.holds();
        may_begin.then(|| inside.jobs.pop_front())?
    }

    /// Returns the requested state and the current epoch, or `None` while the actor must pause for lack of a lease.
    pub(super) fn poll_wish(&self, waker: &Waker) -> Option<(Wish, u64)> {
        let mut inside = self.inside.lock();
        inside.waker.clone_from(waker);
        let wish =
            if inside.term.holds() { Some(inside.wish) } else { (inside.wish > Wish::Run).then_some(Wish::Vanish) };
        wish.map(|wish| (wish, inside.claim.epoch))
    }

    /// Whether the actor may write snapshots and emit events.
    pub(super) fn may_act(&self) -> bool {
        let inside = self.inside.lock();
        inside.exit.is_none() && inside.wish != Wish::Vanish && inside.term.holds()
    }

    pub(super) fn is_moving(&self) -> bool {
        self.inside.lock().wish > Wish::Run
    }

    pub(super) fn wish(&self, wish: Wish) {
        self.change(|inside| inside.wish = inside.wish.max(wish));
    }

    /// Resumes the actor under a new claim and term.
    pub(super) fn resume(&self, claim: Claim, term: Arc<Term>) {
        self.change(|inside| (inside.claim, inside.term) = (claim, term));
    }

    pub(super) fn wake(&self) {
        self.change(|_| ());
    }

    /// Returns the queued jobs to their callers, which can retry on the actor's new host.
    pub(super) fn turn_away(&self) {
        let (jobs, refusal) = {
            let mut inside = self.inside.lock();
            (std::mem::take(&mut inside.jobs), inside.refusal())
        };
        for job in jobs {
            job(Err(refusal.clone()));
        }
    }

    pub(super) fn note_exit(&self, exit: Exit) {
        self.inside.lock().exit.get_or_insert(exit);
        self.turn_away();
    }

    pub(super) fn exit(&self) -> Option<Exit> {
        self.inside.lock().exit.clone()
    }

    pub(super) fn claim(&self) -> Claim {
        self.inside.lock().claim.clone()
    }

    fn change(&self, change: impl FnOnce(&mut Inside<A>)) {
        let mut inside = self.inside.lock();
        change(&mut inside);
        inside.waker.wake_by_ref();
    }
}

impl<A: Hosted> Inside<A> {
    fn refusal(&self) -> Verdict {
        match &self.exit {
            Some(Exit::Ended) => Verdict::Ended,
            None if !self.term.holds() => Verdict::Later("its host has lost its lease".to_owned()),
            None | Some(Exit::Moved | Exit::Vanished | Exit::Failed(..)) => Verdict::moving(),
        }
    }
}

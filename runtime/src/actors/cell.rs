//! What other threads have of an actor on this node: its mailbox, and what its host wants of it.
//!
//! The mailbox is not that of `actix`, because a job that has not begun must go back to its caller when the actor
//! moves.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::{Mutex, RwLock};

use super::claim::Claim;
use super::kind::Kind;
use super::wire::Verdict;
use super::{Calls, Here, Hosted};
use crate::site::lease::Term;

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

/// A job's turn with the actor.
pub(super) struct Turn<'a, A: Hosted> {
    pub(super) actor: &'a mut A,
    pub(super) ctx: &'a mut actix::Context<A>,
    pub(super) here: &'a Here<A>,
}

/// It gets its turn, or the reason why not.
pub(super) type Job<A> = Box<dyn FnOnce(Result<Turn<'_, A>, Verdict>) + Send>;

/// What the host wants. It only ever wants more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wish {
    Run,
    /// Begin no job, give the replies that are owed, and then move.
    Finish,
    /// Save and move.
    Move,
    /// Go without a save.
    Vanish,
}

/// How an actor has left this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Exit {
    Ended,
    Moved,
    Vanished,
    /// With its words, and how many runs in a row have failed.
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
            Verdict::Later(format!("{limit} calls wait for it, which is the limit (max_handled_requests)"))
        } else {
            inside.jobs.push_back(job);
            let waker = inside.waker.clone();
            drop(inside);
            return waker.wake();
        };
        drop(inside);
        job(Err(refusal));
    }

    /// The next job, if the actor may begin one.
    pub(super) fn pop(&self) -> Option<Job<A>> {
        let mut inside = self.inside.lock();
        let may_begin = !inside.jobs.is_empty() && inside.wish == Wish::Run && inside.term.holds();
        may_begin.then(|| inside.jobs.pop_front())?
    }

    /// What the host wants, and under which epoch; `None` while the actor has to stand still.
    pub(super) fn poll_wish(&self, waker: &Waker) -> Option<(Wish, u64)> {
        let mut inside = self.inside.lock();
        inside.waker.clone_from(waker);
        let wish =
            if inside.term.holds() { Some(inside.wish) } else { (inside.wish > Wish::Run).then_some(Wish::Vanish) };
        wish.map(|wish| (wish, inside.claim.epoch))
    }

    /// Whether the actor may save and emit.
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

    /// The actor goes on under another claim.
    pub(super) fn resume(&self, claim: Claim, term: Arc<Term>) {
        self.change(|inside| (inside.claim, inside.term) = (claim, term));
    }

    pub(super) fn wake(&self) {
        self.change(|_| ());
    }

    /// Gives the jobs that wait back to their callers, who may find the actor elsewhere.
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

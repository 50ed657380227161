//! The harness that checks the merge laws of a CRDT on seeded random histories.
//!
//! Three replicas of one item write, apply each other's operations and merge each other's states.
//! Operations are ordered only as far as the protocol orders them.

pub(super) mod slot;

use std::convert::Infallible;
use std::fmt::{self, Debug};
use std::rc::Rc;

use ::crdts::{CmRDT, CvRDT, Dot, VClock};
use headcount_cluster::{Hlc, Origin};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng};

use super::{Dots, Erasure};
use crate::format::dot::{OriginIx, Owner, Tag};

const SEEDS: u64 = 100;
const STEPS: usize = 40;
const REPLICAS: usize = 3;

/// One item of a CRDT. Its methods only connect the rules, as the store does.
pub(super) trait Model: Clone + Default {
    type Write: Debug;
    type State: Debug + PartialEq;

    /// Chooses a write, and records in `removal` what it observes.
    fn prepare(&self, removal: &mut Erasure<'_>, tag: Tag, rng: &mut SmallRng) -> Self::Write;
    fn apply(&mut self, op: &Op<Self::Write>);
    /// Merges the entries. The vectors are joined afterwards.
    fn merge(here: &mut Replica<Self>, there: &Replica<Self>);
    /// What must be equal on replicas that have converged.
    fn state(&self) -> Self::State;
}

#[derive(Debug)]
pub(super) struct Op<W> {
    pub(super) tag: Tag,
    pub(super) write: W,
    pub(super) removal: Erasure<'static>,
    /// The author's vector. Only the expected results use it.
    past: VClock<OriginIx>,
}

impl<W> Op<W> {
    /// Whether its author had applied the operation with this tag.
    pub(super) fn has_seen(&self, tag: &Tag) -> bool {
        self.past.get(&tag.origin) >= tag.seq
    }
}

#[derive(Clone, Default)]
pub(super) struct Replica<M> {
    pub(super) item: M,
    pub(super) vector: VClock<OriginIx>,
}

impl<M: Model> Replica<M> {
    pub(super) fn covers(&self, tag: &Tag) -> bool {
        self.vector.get(&tag.origin) >= tag.seq
    }

    fn write(&mut self, origin: OriginIx, rng: &mut SmallRng) -> Rc<Op<M::Write>> {
        let tag = Tag {
            origin,
            owner: [Owner::SHARED, Owner::NODE][rng.random_range(0..2)],
            seq: self.vector.get(&origin) + 1,
            // Timestamps often tie, and say nothing about causality.
            stamp: Hlc(rng.random_range(0..3)),
        };
        let mut removal = Erasure::by(tag);
        let op = Rc::new(Op {
            tag,
            write: self.item.prepare(&mut removal, tag, rng),
            removal,
            past: self.vector.clone(),
        });
        self.apply(Rc::clone(&op));
        op
    }

    /// Applies one of these operations at random. Returns whether any was applicable.
    fn receive(&mut self, ops: &[Rc<Op<M::Write>>], rng: &mut SmallRng) -> bool {
        let ready: Vec<_> = (ops.iter().filter(|op| self.validate_op(op).is_ok())).collect();
        if !ready.is_empty() {
            self.apply(Rc::clone(ready[rng.random_range(0..ready.len())]));
        }
        !ready.is_empty()
    }

    fn merged(&self, other: &Self) -> Self {
        let mut merged = self.clone();
        merged.merge(other.clone());
        merged
    }
}

impl<M: Model> CmRDT for Replica<M> {
    type Op = Rc<Op<M::Write>>;
    type Validation = OutOfOrder;

    fn validate_op(&self, op: &Self::Op) -> Result<(), OutOfOrder> {
        let is_next = self.vector.get(&op.tag.origin) + 1 == op.tag.seq;
        let is_applied = |(origin, seq): &(OriginIx, u64)| self.vector.get(origin) >= *seq;
        (is_next && op.removal.dots.iter().all(is_applied))
            .then_some(())
            .ok_or(OutOfOrder)
    }

    fn apply(&mut self, op: Self::Op) {
        self.item.apply(&op);
        self.vector.apply(Dot::new(op.tag.origin, op.tag.seq));
    }
}

impl<M: Model> CvRDT for Replica<M> {
    type Validation = Infallible;

    fn validate_merge(&self, _: &Self) -> Result<(), Infallible> {
        Ok(())
    }

    fn merge(&mut self, other: Self) {
        M::merge(self, &other);
        self.vector.merge(other.vector);
    }
}

impl<M: Model> PartialEq for Replica<M> {
    fn eq(&self, other: &Self) -> bool {
        self.vector == other.vector && self.item.state() == other.item.state()
    }
}

impl<M: Model> Debug for Replica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {:?}", self.item.state(), self.vector)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the operation is not the next of its origin, or lacks a dependency")]
pub(super) struct OutOfOrder;

/// Checks that merges are idempotent, commutative and associative, and equivalent to applying the
/// operations in any valid order. The laws alone would allow a CRDT that ignores writes, so
/// `check_result` gets each history's converged item and all its operations.
pub(super) fn check_laws<M: Model>(check_result: impl Fn(&M, &[Op<M::Write>])) {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let rng = &mut SmallRng::seed_from_u64(seed);
        let mut replicas = vec![Replica::<M>::default(); REPLICAS];
        let mut states = vec![Replica::default()];
        let mut ops = Vec::new();
        for _ in 0..STEPS {
            let at = rng.random_range(0..REPLICAS);
            let replica = &mut replicas[at];
            match rng.random_range(0..5) {
                0 | 1 => ops.push(replica.write(OriginIx::new(at), rng)),
                2 | 3 => drop(replica.receive(&ops, rng)),
                // Any earlier state, because a snapshot may be old when it arrives.
                _ => replica.merge(states[rng.random_range(0..states.len())].clone()),
            }
            states.push(replica.clone());
        }
        for _ in 0..STEPS / 4 {
            let [a, b, c] = [(); 3].map(|()| &states[rng.random_range(0..states.len())]);
            let both = a.merged(b);
            assert_eq!(a.merged(a), *a, "idempotence");
            assert_eq!(both, b.merged(a), "commutativity");
            assert_eq!(both.merged(c), a.merged(&b.merged(c)), "associativity");

            let covered = ops.iter().filter(|op| both.covers(&op.tag));
            let covered: Vec<_> = covered.cloned().collect();
            let mut replayed = Replica::default();
            while replayed.receive(&covered, rng) {}
            assert_eq!(both, replayed, "a merge is equivalent to its operations");
        }
        let merged = (replicas.iter()).fold(Replica::default(), |all, it| all.merged(it));
        for replica in &mut replicas {
            while replica.receive(&ops, rng) {}
            assert_eq!(*replica, merged, "convergence");
        }
        let ops: Vec<_> = ops
            .into_iter()
            .map(|op| Rc::into_inner(op).unwrap())
            .collect();
        check_result(&merged.item, &ops);
    }
}

impl Erasure<'_> {
    /// The removal of the operation with this tag, before it has observed anything.
    pub(super) fn by(tag: Tag) -> Self {
        Self {
            author: tag.origin,
            seq: tag.seq,
            only_owner: None,
            dots: Dots::new(),
            counts: Vec::new(),
        }
    }
}

/// The tag of a shared entry, whose timestamp is its sequence number.
pub(super) fn tag(origin: usize, seq: u64) -> Tag {
    Tag {
        origin: OriginIx::new(origin),
        owner: Owner::SHARED,
        seq,
        stamp: Hlc(seq),
    }
}

/// An origin's name. Names are in the opposite order to indexes, so that confusing them fails.
pub(super) fn name(origin: OriginIx) -> Origin {
    Origin((REPLICAS - origin.index()) as u64)
}

/// Entries in an order that is the same on all replicas.
pub(super) fn sorted<T>(entries: impl Iterator<Item = T>, tag: impl Fn(&T) -> Tag) -> Vec<T> {
    let mut entries: Vec<T> = entries.collect();
    entries.sort_by_key(|entry| (tag(entry).origin, tag(entry).seq));
    entries
}

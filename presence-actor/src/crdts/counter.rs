//! The counter: an observed-reset counter, which is a PN-counter whose removal subtracts only what
//! its author had seen.
//!
//! Each origin and owner has one *contribution*, the sum of its own increments (*steps*), and the
//! counter is the sum of the contributions. A contribution is an entry of a
//! [register](super::register), and its tag is that of its latest step.
//!
//! A removal records how far it saw each contribution. One that has not grown since is removed like
//! any entry. Of one that has, only the observed part is *erased*: if A adds 5, and then adds 1 while
//! B deletes the counter, the result is 1.
//!
//! A contribution that is removed whole leaves a *tombstone*, because a merge could not otherwise
//! tell that 5 of A's 6 were erased. Operations need none, because each step carries the total that
//! it continues. For [`merge_removes`](super::set::merge_removes), a contribution is present on the
//! other replica if that has any of the same origin and owner.

use super::Erasure;
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::format::op::CounterStep;

/// What an origin has added to a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contribution {
    /// Sequence number of its first step. A new one begins after the whole was erased.
    pub(crate) epoch: u64,
    /// Sum of all steps since.
    pub(crate) total: i64,
    /// Steps up to this sequence number are erased.
    pub(crate) erased_through: u64,
    /// The sum of the erased steps, minus any other contributions that were folded into this one.
    pub(crate) erased: i64,
}

/// How far a contribution was erased: up to the step `seq`, at which it had reached `total`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ErasedContribution {
    pub(crate) epoch: u64,
    pub(crate) seq: u64,
    pub(crate) total: i64,
}

/// A contribution that a removal has observed.
#[derive(Debug)]
pub(crate) struct ErasedCount<'a> {
    pub(crate) field: Option<&'a [u8]>,
    pub(crate) origin: OriginIx,
    pub(crate) owner: Owner,
    pub(crate) part: ErasedContribution,
}

/// What a merge does to the local contribution of one origin and owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Put(Contribution),
    Remove,
}

impl Contribution {
    /// A contribution that has reached this step, and of which nothing is erased.
    fn at(step: CounterStep) -> Self {
        Self {
            epoch: step.epoch,
            total: step.total,
            erased_through: 0,
            erased: 0,
        }
    }

    /// What it adds to the counter.
    pub(crate) fn amount(&self) -> i128 {
        i128::from(self.total) - i128::from(self.erased)
    }

    /// The [`sum`] of a counter that has only this contribution.
    #[inline]
    pub(crate) fn value(&self) -> i64 {
        self.total.saturating_sub(self.erased)
    }

    /// The same contribution, with its steps up to `seq` erased.
    fn without(self, seq: u64, total: i64) -> Self {
        Self {
            erased_through: seq,
            erased: total,
            ..self
        }
    }
}

/// The value of a counter that was set to `base`, and whose contributions have these `amounts` in
/// all. Concurrent steps can overflow although each was valid, so it saturates.
pub(crate) fn sum(base: i64, amounts: i128) -> i64 {
    let sum = amounts + i128::from(base);
    i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX })
}

/// Prepares an increment with the sequence number `seq`, which continues the writer's `own`
/// contribution or starts one. Returns `None` if that would overflow.
#[inline]
pub(crate) fn next_step(own: Option<&Contribution>, seq: u64, delta: i64) -> Option<CounterStep> {
    let (epoch, before) = own.map_or((seq, 0), |own| (own.epoch, own.total));
    Some(CounterStep {
        delta,
        total: before.checked_add(delta)?,
        epoch,
    })
}

/// Applies a step to its writer's contribution, whose tag is `known`.
#[inline]
pub(super) fn apply_step(known: &mut Tag, count: &mut Contribution, tag: Tag, step: CounterStep) {
    if known.seq >= tag.seq {
        return; // a snapshot brought it already
    }
    *known = tag;
    if count.epoch == step.epoch {
        count.total = step.total;
    } else {
        // The origin started a new contribution, because it saw the old one fully erased.
        *count = Contribution::at(step);
    }
}

/// The contribution after a step whose writer has none here.
pub(super) fn from_step(tag: &Tag, step: CounterStep) -> Contribution {
    let mut count = Contribution::at(step);
    // If earlier steps were applied here and have been erased since, this step was concurrent with
    // the erasure and survives alone.
    if step.epoch < tag.seq {
        count.erased_through = tag.seq - 1;
        count.erased = step.total.wrapping_sub(step.delta);
    }
    count
}

/// All of a contribution so far: what a removal observes, and what a tombstone records.
pub(super) fn observe(tag: &Tag, count: &Contribution) -> ErasedContribution {
    ErasedContribution {
        epoch: count.epoch,
        seq: tag.seq,
        total: count.total,
    }
}

/// How much of a contribution a removal has observed.
pub(crate) fn observed_part(
    removal: &Erasure<'_>,
    field: Option<&[u8]>,
    tag: &Tag,
    count: &Contribution,
) -> Option<ErasedContribution> {
    let observed = removal.counts.iter().find(|it| {
        it.origin == tag.origin
            && it.owner == tag.owner
            && it.part.epoch == count.epoch
            && it.field == field
    });
    observed.map(|it| it.part)
}

/// Erases the observed part of a contribution that has grown since, unless more is erased already.
pub(super) fn erase_part(tag: &Tag, count: &mut Contribution, part: ErasedContribution) {
    if (count.erased_through + 1..tag.seq).contains(&part.seq) {
        *count = count.without(part.seq, part.total);
    }
}

/// Whether a tombstone replaces the `known` one of the same origin and owner.
pub(crate) fn replaces_tombstone(new: ErasedContribution, known: ErasedContribution) -> bool {
    new.epoch >= known.epoch && new.seq > known.seq
}

/// Merges the other replica's contribution with the `local` one of the same origin and owner, or
/// with its local `tombstone`. `applied` is that origin's sequence number in the local vector.
pub(super) fn merge(
    local: Option<(&Tag, &Contribution)>,
    tombstone: Option<ErasedContribution>,
    applied: u64,
    (tag, remote): (&Tag, Contribution),
) -> Option<Change> {
    let merged = match local {
        // The later total, and the longer erased part.
        Some((known, local)) if local.epoch == remote.epoch => {
            let is_later = tag.seq > known.seq;
            let later = if is_later { remote } else { *local };
            let erased = if remote.erased_through > local.erased_through {
                remote
            } else {
                *local
            };
            let joined = later.without(erased.erased_through, erased.erased);
            (is_later || joined != *local).then_some(joined)
        }
        Some((_, local)) => (remote.epoch > local.epoch).then_some(remote),
        // All of it was applied here, and removed.
        None if applied >= tag.seq => None,
        // Its first steps may have been.
        None => {
            let erased = tombstone.filter(|it| {
                it.epoch == remote.epoch && it.seq > remote.erased_through && applied >= it.epoch
            });
            Some(erased.map_or(remote, |it| remote.without(it.seq, it.total)))
        }
    };
    merged.map(Change::Put)
}

/// Merges the other replica's tombstone with the local contribution of the same origin and owner.
pub(super) fn merge_tombstone(
    (known, local): (&Tag, &Contribution),
    tombstone: ErasedContribution,
) -> Option<Change> {
    if local.epoch != tombstone.epoch {
        (local.epoch < tombstone.epoch).then_some(Change::Remove)
    } else if known.seq <= tombstone.seq {
        Some(Change::Remove)
    } else {
        (local.erased_through < tombstone.seq)
            .then(|| Change::Put(local.without(tombstone.seq, tombstone.total)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdts::tests::slot::{Counter, Write};
    use crate::crdts::tests::{check_laws, tag};

    #[test]
    fn merges_obey_the_laws_and_keep_the_steps_that_no_removal_saw() {
        check_laws(|counter: &Counter, ops| {
            let removals = || ops.iter().filter(|op| op.write == Write::Remove);
            let kept = ops.iter().filter_map(|op| match op.write {
                Write::Increment(step) if !removals().any(|it| it.has_seen(&op.tag)) => {
                    Some(step.delta)
                }
                _ => None,
            });
            assert_eq!(counter.number(), kept.reduce(|a, b| a + b));
        });
    }

    #[test]
    fn a_step_that_would_overflow_is_refused_and_concurrent_ones_saturate() {
        let step = next_step(None, 1, i64::MAX).unwrap();
        let count = from_step(&tag(0, 1), step);
        assert_eq!(next_step(Some(&count), 2, 1), None);
        assert_eq!(sum(0, 2 * count.amount()), i64::MAX);
        assert_eq!(sum(-2, -count.amount()), i64::MIN);
    }

    #[test]
    fn a_contribution_that_is_ahead_of_the_vector_ignores_earlier_steps() {
        let first = next_step(None, 1, 5).unwrap();
        let (mut known, mut count) = (tag(0, 2), Contribution::at(first));
        count.total = 6;
        apply_step(&mut known, &mut count, tag(0, 1), first);
        assert_eq!((known, count.value()), (tag(0, 2), 6));
    }
}

//! Locks: taken with `SET NX`, with or without a TTL, and renewed by compare-and-set. There is one holder at a time,
//! and the key names it.

use bytes::Bytes;
use headcount::{Command, Reply};

use super::excuses::{Excuses, span};
use super::{Done, Key, Question, done, told};
use crate::checkers::Verdict;
use crate::checkers::clocks::{Clocks, Shows};
use crate::history::{Asked, Shown};

/// A client that acquired or renewed the lock.
struct Holder<'a> {
    asked: &'a Asked,
    value: Bytes,
    /// When the lock expires by its home node's clock, whichever node that is. `None` if it has no TTL.
    deadline: Option<Shows>,
}

/// A period in which a command may have released the lock.
type End = (u64, u64);

pub(super) fn judge<'a>(excuses: &Excuses, key: &Key<'a>, verdict: &mut Verdict) {
    let wants = |(asked, question): &(&'a Asked, Question)| taker(asked, question, &excuses.clocks);
    let takers: Vec<Holder> = key.asks.iter().filter_map(wants).collect();
    if takers.is_empty() {
        return;
    }
    let ends: Vec<End> = key.asks.iter().filter_map(|(asked, question)| end(asked, question)).collect();
    let locks = Locks { excuses, key, ends, takers: &takers };
    let is_held = |holder: &&Holder| done(holder.asked) == Done::Yes && won(holder.asked);
    let holders: Vec<&Holder> = takers.iter().filter(is_held).collect();
    for (index, one) in holders.iter().enumerate() {
        holders[index + 1..].iter().for_each(|other| locks.judge_two(one, other, verdict));
        key.asks.iter().for_each(|(read, question)| locks.judge_read(one, read, question, verdict));
        locks.judge_end(one, verdict);
    }
}

/// The TTL of a write, in seconds.
pub(super) fn life(question: &Question) -> Option<i64> {
    match question {
        Question::Command(Command::Set { seconds, .. }) | Question::CompareAndSet { seconds, .. } => *seconds,
        Question::Command(_) => None,
    }
}

/// Interprets a request as an attempt to acquire or renew the lock.
fn taker<'a>(asked: &'a Asked, question: &Question, clocks: &Clocks) -> Option<Holder<'a>> {
    let value = wanted(question)?;
    let (from, to) = span(asked);
    let deadline = life(question).map(|seconds| clocks.between(from, to).plus(seconds * 1_000));
    Some(Holder { asked, value, deadline })
}

/// The value that the lock holds if the request succeeds.
pub(super) fn wanted(question: &Question) -> Option<Bytes> {
    match question {
        Question::Command(Command::Setnx { value, .. } | Command::Set { nx: true, value, .. }) => Some(value.clone()),
        Question::CompareAndSet { expected: Some(expected), new: Some(new), .. } if expected == new => {
            Some(Bytes::copy_from_slice(new.as_bytes()))
        }
        Question::Command(_) | Question::CompareAndSet { .. } => None,
    }
}

/// Whether the request succeeded: `SET NX` replies `OK` or 1, and a compare-and-set replies with the previous value.
pub(super) fn won(asked: &Asked) -> bool {
    matches!(asked.answer, Some((_, Ok(Reply::Ok | Reply::Integer(1) | Reply::Bulk(_)))))
}

/// Any other write may have released the lock between its request and its reply, or at any later time if its outcome is
/// unknown.
pub(super) fn end(asked: &Asked, question: &Question) -> Option<End> {
    let has_done_nothing = done(asked) == Done::No || matches!(asked.answer, Some((_, Ok(Reply::Integer(0)))));
    if question.is_read() || wanted(question).is_some() || has_done_nothing {
        return None;
    }
    let until = if done(asked) == Done::Perhaps { u64::MAX } else { span(asked).1 };
    Some((asked.at, until))
}

struct Locks<'a> {
    excuses: &'a Excuses<'a>,
    key: &'a Key<'a>,
    ends: Vec<End>,
    /// All attempts, whether or not they succeeded.
    takers: &'a [Holder<'a>],
}

impl Locks<'_> {
    /// Whether a command may have released the lock between `from` and `by`.
    fn may_have_ended(&self, from: u64, by: u64) -> bool {
        self.ends.iter().any(|(asked, until)| *asked <= by && *until >= from)
    }

    /// Whether the lock cannot have expired by then on any clock. Each node hides and removes it by its own clock.
    fn lasts(&self, holder: &Holder, by: u64) -> bool {
        let shown = || self.excuses.clocks.between(holder.asked.at, by);
        holder.deadline.is_none_or(|deadline| shown().is_before(deadline))
    }

    /// Checks that two clients did not hold the lock at once.
    fn judge_two(&self, one: &Holder, other: &Holder, verdict: &mut Verdict) {
        let (begin, to) = (one.asked.at.min(other.asked.at), span(one.asked).1.max(span(other.asked).1));
        let is_the_same = one.value == other.value && !(takes(one) && takes(other));
        let are_both_alive = self.lasts(one, to) && self.lasts(other, to);
        let is_double = !is_the_same && are_both_alive && !self.may_have_ended(begin, to);
        verdict.judge(!is_double || !self.excuses.must_differ(one.asked, other.asked), to, || {
            format!("two clients acquired {:?}: {}, and {}", self.key.name, told(one.asked), told(other.asked))
        });
    }

    /// Checks that a read on the holder's process sees the holder's value, unless the lock may have been lost.
    fn judge_read(&self, holder: &Holder, read: &Asked, question: &Question, verdict: &mut Verdict) {
        let Question::Command(Command::Get { .. }) = question else { return };
        let Some((at, Ok(reply))) = &read.answer else { return };
        let is_later = read.process == holder.asked.process && *at > span(holder.asked).1;
        if !is_later || !self.is_held(holder, read.at, *at) {
            return;
        }
        verdict.judge(*reply == Reply::Bulk(holder.value.clone()), *at, || {
            format!("{} does not see the lock acquired by {}", told(read), told(holder.asked))
        });
    }

    /// Checks that all nodes show the holder at the end.
    fn judge_end(&self, holder: &Holder, verdict: &mut Verdict) {
        let history = self.excuses.history;
        let Some(last) = history.samples.last().filter(|last| last.at >= history.calm_at && last.is_whole()) else {
            return;
        };
        if !self.is_held(holder, last.at, last.at) {
            return;
        }
        let text = String::from_utf8_lossy(self.key.name).into_owned();
        for (node, seen) in last.running() {
            let Some(shown) = seen.keys.get(&text) else { continue };
            verdict.judge(*shown == Shown::Value(holder.value.clone()), last.at, || {
                format!("at the end n{node} shows {shown:?} under {text}, which was acquired by {}", told(holder.asked))
            });
        }
    }

    /// Whether the holder certainly has the lock for a request issued at `at` and completed at `by`.
    fn is_held(&self, holder: &Holder, at: u64, by: u64) -> bool {
        // Another client may have taken it through an allowed anomaly, or with an unknown outcome.
        let is_excused = |other: &Holder| {
            let may_have = done(other.asked) == Done::Perhaps || done(other.asked) == Done::Yes && won(other.asked);
            let by =
                if done(other.asked) == Done::Perhaps { by } else { span(other.asked).1.max(span(holder.asked).1) };
            let is_other = other.asked.at <= by && other.value != holder.value;
            is_other && may_have && !self.excuses.is_in_force(holder.asked, other.asked.at, by)
        };
        self.lasts(holder, by)
            && !self.may_have_ended(holder.asked.at, by)
            && self.excuses.is_in_force(holder.asked, at, by)
            && !self.takers.iter().any(is_excused)
    }
}

/// Whether the request was an acquisition rather than a renewal.
fn takes(holder: &Holder) -> bool {
    !matches!(holder.asked.ask, crate::plan::Ask::CompareAndSet { .. })
}

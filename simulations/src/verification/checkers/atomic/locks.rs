//! Locks: taken with `SET NX`, with or without a TTL, and renewed by compare-and-set. There is one
//! holder at a time, and the key names it.

use bytes::Bytes;
use headcount::{Command, Reply};

use super::anomalies::{Anomalies, span};
use super::{Executed, KeyRequests, ParsedRequest, describe, executed};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::time::clock_bounds::{Clocks, TimeRange};
use crate::verification::history::{KeyContents, RequestRecord};

/// A client that acquired or renewed the lock.
struct Holder<'a> {
    request: &'a RequestRecord,
    value: Bytes,
    /// When the lock expires by the leader's clock, whichever node that is. `None` if it has no
    /// TTL.
    deadline: Option<TimeRange>,
}

/// A period in which a command may have released the lock.
type ReleaseWindow = (u64, u64);

pub(super) fn check<'a>(anomalies: &Anomalies, key: &KeyRequests<'a>, verdict: &mut Verdict) {
    let attempt = |(request, parsed): &(&'a RequestRecord, ParsedRequest)| {
        lock_attempt(request, parsed, &anomalies.clocks)
    };
    let attempts: Vec<Holder> = key.requests.iter().filter_map(attempt).collect();
    if attempts.is_empty() {
        return;
    }
    let releases: Vec<ReleaseWindow> = key
        .requests
        .iter()
        .filter_map(|(request, parsed)| release_window(request, parsed))
        .collect();
    let locks = Locks {
        anomalies,
        key,
        releases,
        attempts: &attempts,
    };
    let is_held = |holder: &&Holder| {
        executed(holder.request) == Executed::Yes && has_succeeded(holder.request)
    };
    let holders: Vec<&Holder> = attempts.iter().filter(is_held).collect();
    for (index, one) in holders.iter().enumerate() {
        holders[index + 1..]
            .iter()
            .for_each(|other| locks.check_exclusion(one, other, verdict));
        key.requests
            .iter()
            .for_each(|(read, parsed)| locks.check_read(one, read, parsed, verdict));
        locks.check_final_state(one, verdict);
    }
}

/// The TTL of a write, in seconds.
pub(super) fn ttl_seconds(parsed: &ParsedRequest) -> Option<i64> {
    match parsed {
        ParsedRequest::Command(Command::Set { seconds, .. })
        | ParsedRequest::CompareAndSet { seconds, .. } => *seconds,
        ParsedRequest::Command(_) => None,
    }
}

/// Interprets a request as an attempt to acquire or renew the lock.
fn lock_attempt<'a>(
    request: &'a RequestRecord,
    parsed: &ParsedRequest,
    clocks: &Clocks,
) -> Option<Holder<'a>> {
    let value = lock_value(parsed)?;
    let (from, to) = span(request);
    let deadline =
        ttl_seconds(parsed).map(|seconds| clocks.between(from, to).plus(seconds * 1_000));
    Some(Holder {
        request,
        value,
        deadline,
    })
}

/// The value that the lock holds if the request succeeds.
pub(super) fn lock_value(parsed: &ParsedRequest) -> Option<Bytes> {
    match parsed {
        ParsedRequest::Command(
            Command::Setnx { value, .. }
            | Command::Set {
                nx: true, value, ..
            },
        ) => Some(value.clone()),
        ParsedRequest::CompareAndSet {
            expected: Some(expected),
            new: Some(new),
            ..
        } if expected == new => Some(Bytes::copy_from_slice(new.as_bytes())),
        ParsedRequest::Command(_) | ParsedRequest::CompareAndSet { .. } => None,
    }
}

/// Whether the request succeeded: `SET NX` replies `OK` or 1, and a compare-and-set replies with
/// the previous value.
pub(super) fn has_succeeded(request: &RequestRecord) -> bool {
    matches!(
        request.answer,
        Some((_, Ok(Reply::Ok | Reply::Integer(1) | Reply::Bulk(_))))
    )
}

/// Any other write may have released the lock between its request and its reply, or at any later
/// time if its outcome is unknown.
pub(super) fn release_window(
    request: &RequestRecord,
    parsed: &ParsedRequest,
) -> Option<ReleaseWindow> {
    let has_done_nothing = executed(request) == Executed::No
        || matches!(request.answer, Some((_, Ok(Reply::Integer(0)))));
    if parsed.is_read() || lock_value(parsed).is_some() || has_done_nothing {
        return None;
    }
    let until = if executed(request) == Executed::Unknown {
        u64::MAX
    } else {
        span(request).1
    };
    Some((request.at, until))
}

struct Locks<'a> {
    anomalies: &'a Anomalies<'a>,
    key: &'a KeyRequests<'a>,
    releases: Vec<ReleaseWindow>,
    /// All attempts, whether or not they succeeded.
    attempts: &'a [Holder<'a>],
}

impl Locks<'_> {
    /// Whether a command may have released the lock between `from` and `by`.
    fn may_be_released(&self, from: u64, by: u64) -> bool {
        self.releases
            .iter()
            .any(|(start, until)| *start <= by && *until >= from)
    }

    /// Whether the lock cannot have expired by then on any clock. Each node hides and removes it by
    /// its own clock.
    fn is_unexpired(&self, holder: &Holder, by: u64) -> bool {
        let times = || self.anomalies.clocks.between(holder.request.at, by);
        holder
            .deadline
            .is_none_or(|deadline| times().is_before(deadline))
    }

    /// Checks that two clients did not hold the lock at once.
    fn check_exclusion(&self, one: &Holder, other: &Holder, verdict: &mut Verdict) {
        let (begin, to) = (
            one.request.at.min(other.request.at),
            span(one.request).1.max(span(other.request).1),
        );
        let is_same_holder =
            one.value == other.value && !(is_acquisition(one) && is_acquisition(other));
        let are_both_alive = self.is_unexpired(one, to) && self.is_unexpired(other, to);
        let is_double = !is_same_holder && are_both_alive && !self.may_be_released(begin, to);
        verdict.check(
            !is_double
                || !self.anomalies.must_differ(one.request, other.request)
                || self.renews_second_grant(one, other),
            to,
            || {
                format!(
                    "two clients acquired {:?}: {}, and {}",
                    self.key.name,
                    describe(one.request),
                    describe(other.request)
                )
            },
        );
    }

    /// Whether `other` renews a lock that an allowed anomaly had granted beside that of `one`. One
    /// of the two survives when a partition heals.
    fn renews_second_grant(&self, one: &Holder, other: &Holder) -> bool {
        let began = self.anomalies.clocks.at(one.request.at);
        let is_second_grant = |grant: &Holder| {
            grant.value == other.value
                && grant.request.at < other.request.at
                && has_succeeded(grant.request)
                && grant.deadline.is_none_or(|it| !it.is_before(began))
                && !self.anomalies.must_differ(one.request, grant.request)
        };
        !is_acquisition(other) && self.attempts.iter().any(is_second_grant)
    }

    /// Checks that a read on the holder's process sees the holder's value, unless the lock may have
    /// been lost.
    fn check_read(
        &self,
        holder: &Holder,
        read: &RequestRecord,
        parsed: &ParsedRequest,
        verdict: &mut Verdict,
    ) {
        let ParsedRequest::Command(Command::Get { .. }) = parsed else {
            return;
        };
        let Some((at, Ok(reply))) = &read.answer else {
            return;
        };
        let is_later = read.process == holder.request.process && *at > span(holder.request).1;
        if !is_later || !self.is_held(holder, read.at, *at) {
            return;
        }
        verdict.check(*reply == Reply::Bulk(holder.value.clone()), *at, || {
            format!(
                "{} does not see the lock acquired by {}",
                describe(read),
                describe(holder.request)
            )
        });
    }

    /// Checks that all nodes show the holder at the end.
    fn check_final_state(&self, holder: &Holder, verdict: &mut Verdict) {
        let history = self.anomalies.history;
        let Some(last) = history
            .samples
            .last()
            .filter(|last| last.at >= history.calm_at && last.is_connected())
        else {
            return;
        };
        if !self.is_held(holder, last.at, last.at) {
            return;
        }
        let text = String::from_utf8_lossy(self.key.name).into_owned();
        for (node, observed) in last.running() {
            let Some(visible) = observed.keys.get(&text) else {
                continue;
            };
            verdict.check(
                *visible == KeyContents::Value(holder.value.clone()),
                last.at,
                || {
                    format!(
                        "at the end n{node} shows {visible:?} under {text}, which was acquired by \
                         {}",
                        describe(holder.request)
                    )
                },
            );
        }
    }

    /// Whether the holder certainly has the lock for a request issued at `at` and completed at
    /// `by`.
    fn is_held(&self, holder: &Holder, at: u64, by: u64) -> bool {
        // Another client may have taken it through an allowed anomaly, or with an unknown outcome.
        let may_have_replaced = |other: &Holder| {
            let may_have = executed(other.request) == Executed::Unknown
                || executed(other.request) == Executed::Yes && has_succeeded(other.request);
            let by = if executed(other.request) == Executed::Unknown {
                by
            } else {
                span(other.request).1.max(span(holder.request).1)
            };
            let is_other = other.request.at <= by && other.value != holder.value;
            is_other
                && may_have
                && !self
                    .anomalies
                    .must_reflect(holder.request, other.request.at, by)
        };
        self.is_unexpired(holder, by)
            && !self.may_be_released(holder.request.at, by)
            && self.anomalies.must_reflect(holder.request, at, by)
            && !self.attempts.iter().any(may_have_replaced)
    }
}

/// Whether the request was an acquisition rather than a renewal.
fn is_acquisition(holder: &Holder) -> bool {
    !matches!(
        holder.request.ask,
        crate::shared::plan::ClientRequest::CompareAndSet { .. }
    )
}

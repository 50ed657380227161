//! Checks a join over a slow link, while writes continue and locks are held.
//!
//! A bandwidth is not a fault, so it excuses nothing:
//! - the node is current when it first reports ready;
//! - no lock is granted twice. The checker of G6 requires that only of a lock that was taken while
//!   all running nodes were ready, which excludes the time of the join;
//! - every call on the other nodes succeeds.
//!
//! It checks the scenario `thin-join`, in which locks are never released, and the only faults stop
//! the node before the first request and start it again.

use std::collections::{BTreeMap, BTreeSet};

use headcount::{Command, Reply};

use super::staleness::{MAX_STALENESS_MS, marker_reads};
use crate::shared::bandwidth::THIN_JOIN;
use crate::shared::knobs::base_name;
use crate::shared::plan::{Fault, commands};
use crate::verification::checkers::Verdict;
use crate::verification::history::History;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "join",
        "a join over a slow link serves no stale data, repeats no lock and fails no call",
    );
    let plan = &history.plan;
    let node = plan.nodes - 1;
    let first_request_at = history.requests.first().map_or(0, |it| it.at);
    let is_late_start = |(at, fault): (u64, &Fault)| {
        let ends = [Fault::Crash { node }, Fault::PowerOff { node }].contains(fault);
        ends && at < first_request_at || *fault == Fault::Start { node }
    };
    if base_name(&plan.scenario) == THIN_JOIN && plan.faults().all(is_late_start) {
        check_first_reads(history, node, &mut verdict);
        check_locks(history, &mut verdict);
        check_calls(history, node, &mut verdict);
    }
    verdict
}

fn check_first_reads(history: &History, node: usize, verdict: &mut Verdict) {
    let mut checked = BTreeSet::new();
    for read in marker_reads(history, node) {
        if read.request.ready && checked.insert(read.key) {
            verdict.check(
                read.staleness_ms <= MAX_STALENESS_MS,
                read.request.at,
                || {
                    format!(
                        "n{node} reports ready, but the reply to `{}` is {} ms old",
                        read.request.ask, read.staleness_ms
                    )
                },
            );
        }
    }
}

fn check_locks(history: &History, verdict: &mut Verdict) {
    let mut holders = BTreeMap::new();
    for request in &history.requests {
        if let Some((at, Ok(Reply::Ok))) = request.answer
            && let Some(Command::Set {
                key,
                seconds: None,
                nx: true,
                ..
            }) = commands::parse(&request.ask)
        {
            let (node, since) = *holders.entry(key).or_insert((request.node, at));
            verdict.check((node, since) == (request.node, at), at, || {
                format!(
                    "`{}` succeeded on n{} at {at} ms, and a client of n{node} got the same lock \
                     at {since} ms",
                    request.ask, request.node
                )
            });
        }
    }
}

fn check_calls(history: &History, joiner: usize, verdict: &mut Verdict) {
    let requests = history.requests.iter();
    for request in requests.filter(|it| it.node != joiner && it.at < history.calm_at) {
        let has_succeeded = matches!(request.answer, Some((_, Ok(_))));
        verdict.check(has_succeeded, request.at, || {
            format!(
                "while n{joiner} joined, `{:.60}` on n{} at {} ms ended with {:?}",
                request.ask.to_string(),
                request.node,
                request.at,
                request.answer
            )
        });
    }
}

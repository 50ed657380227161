//! Graceful leave checker: a node that leaves is Gone promptly, and none of its completed writes is
//! lost.
//!
//! It checks leaves from a connected cluster with no other faults. The leaving node sends a leave
//! message on each link after all of its writes, and its peers drop its ephemeral entries. (A node
//! that is merely silent stays Down for the whole grace period instead.) A leave is not checked if
//! the leaving node may have an unanswered pop at a leader that it considers Down, or while the
//! majority is lost, because the leave waits for the pop's outcome. It may take longer if the node
//! holds a message for one that has lost power, because that looks like a partition.

use headcount::membership::MemberState;
use headcount_cluster::Origin;

use crate::shared::plan::{Fault, commands};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::atomic::pops_in_doubt::is_pop_in_doubt;
use crate::verification::checkers::messages::topics::{publication, subscriptions};
use crate::verification::checkers::stable_periods::{FLUSH_TIMEOUT_MS, Stability};
use crate::verification::history::{
    History, NodeSample, Process, ProcessEnd, RequestRecord, Sample,
};

/// The time limit for a leave. It covers flushing writes, their acknowledgement and the leave
/// message, at up to half a second for each message, plus the delay until the next sample.
const LEAVE_TIMEOUT_MS: u64 = 2_500;

/// How long messages are held for a node that has lost power: 40 s after its link has timed out.
const HOLD_MS: u64 = 45_000;

/// A message that was published this long before a power loss may not have been acknowledged.
const RECEIPT_DELAY_MS: u64 = 1_000;

/// No other node may have started or stopped within this time before a checked leave.
const ISOLATION_MS: u64 = 5_000;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "leaves",
        "a node that leaves gracefully is Gone at once, and its acknowledged writes survive",
    );
    let stability = Stability::new(history);
    for process in &history.processes {
        check_leave(&stability, history, process, &mut verdict);
    }
    verdict
}

fn check_leave(stability: &Stability, history: &History, leaver: &Process, verdict: &mut Verdict) {
    let Some((left_at, ProcessEnd::Left)) = leaver.until else {
        return;
    };
    let Some(before) = history.samples.iter().rfind(|sample| sample.at < left_at) else {
        return;
    };
    let sample_after = |delay_ms: u64| {
        let mut samples = history.samples.iter();
        samples.find(|sample| sample.at >= left_at + delay_ms)
    };
    let wait_ms = if may_hold_message(history, leaver, before) {
        FLUSH_TIMEOUT_MS
    } else {
        0
    };
    let (Some(usual), Some(after)) = (
        sample_after(LEAVE_TIMEOUT_MS),
        sample_after(LEAVE_TIMEOUT_MS + wait_ms),
    ) else {
        return;
    };
    // A process that starts or ends during the wait does not prolong it, so it excuses nothing.
    let is_isolated = history
        .processes
        .iter()
        .filter(|other| other.origin != leaver.origin)
        .all(|other| {
            let is_near = |at: u64| (left_at.saturating_sub(ISOLATION_MS)..=usual.at).contains(&at);
            !is_near(other.from) && other.until.is_none_or(|(until, _)| !is_near(until))
        });
    if !is_isolated
        || leaver.from + ISOLATION_MS > left_at
        || is_killed(history, leaver.node, left_at, after.at)
        || !before.is_connected()
        || awaits_down_leader(history, leaver, before)
        || awaits_majority(history, leaver, before)
        || !stability.is_undisturbed(left_at - ISOLATION_MS, after.at)
    {
        return;
    }
    let written = history
        .requests
        .iter()
        .filter(|request| is_completed_by(request, leaver.origin, left_at));
    let written = written
        .filter_map(|request| request.wrote)
        .map(|(_, last)| last)
        .max()
        .unwrap_or_default();
    for (node, observed) in after
        .running()
        .filter(|(node, observed)| is_same_process(before, *node, observed))
    {
        verdict.check(
            !observed.members.contains_key(&leaver.origin),
            after.at,
            || {
                format!(
                    "n{node} ({}) still lists {} of n{} as a member ({:?}) at {} ms, although it \
                     left at {left_at} ms",
                    observed.origin,
                    leaver.origin,
                    leaver.node,
                    observed.members.get(&leaver.origin),
                    after.at
                )
            },
        );
        let known = observed.applied_seq(leaver.origin).unwrap_or_default();
        verdict.check(known >= written, after.at, || {
            format!(
                "n{node} ({}) has {known} operations from {} of n{}, which left gracefully at \
                 {left_at} ms and had acknowledged {written}",
                observed.origin, leaver.origin, leaver.node
            )
        });
    }
}

/// Whether a node crashes or loses power in this period, which ends its leave unannounced.
fn is_killed(history: &History, leaver: usize, from: u64, to: u64) -> bool {
    history.plan.faults().any(|(at, fault)| {
        (from..to).contains(&at)
            && matches!(*fault, Fault::Crash { node } | Fault::PowerOff { node } if node == leaver)
    })
}

/// Whether the leaving node has published for a node that has lost power and not started again.
fn may_hold_message(history: &History, leaver: &Process, before: &Sample) -> bool {
    history.plan.faults().any(|(at, fault)| {
        matches!(*fault, Fault::PowerOff { node }
            if before.nodes[node].is_none()
                && (at..=at + HOLD_MS).contains(&before.at)
                && has_published_for(history, leaver, node, at))
    })
}

/// Whether the leaving node has published, since a node lost power, on a topic to which that node's
/// last process had subscribed.
fn has_published_for(history: &History, leaver: &Process, node: usize, lost_at: u64) -> bool {
    let mut vanished = subscriptions(history);
    vanished.retain(|subscription| {
        let request = subscription.request;
        let ended_at = request.process.and_then(|it| history.ended_at(it));
        request.node == node && request.at <= lost_at && ended_at >= Some(lost_at)
    });
    let requests = history.requests.iter();
    requests
        .filter(|request| request.process == Some(leaver.origin))
        .filter_map(publication)
        .filter(|published| published.at + RECEIPT_DELAY_MS >= lost_at)
        .any(|published| {
            let mut targets = vanished.iter().map(|subscription| subscription.target);
            targets.any(|target| target.matches_topic(&published.topic))
        })
}

/// Whether the leaving node may have an unanswered pop at a node that it considers Down.
fn awaits_down_leader(history: &History, leaver: &Process, before: &Sample) -> bool {
    let considers_down = |sample: &&Sample, dead: Origin| {
        let observed = sample.nodes[leaver.node]
            .as_ref()
            .filter(|observed| observed.origin == leaver.origin);
        observed.is_some_and(|observed| observed.members.get(&dead) == Some(&MemberState::Down))
    };
    let pops: Vec<&RequestRecord> = history
        .requests
        .iter()
        .filter(|request| is_pop_of(request, leaver.origin))
        .collect();
    before.nodes[leaver.node]
        .iter()
        .flat_map(|observed| observed.members.keys())
        .any(|&dead| {
            let down = history
                .samples_until(before.at)
                .iter()
                .rev()
                .take_while(|sample| considers_down(sample, dead));
            let died = history.ended_at(dead).unwrap_or_default();
            // A node that is already Down gets no requests, and a reply before its death settles
            // the pop.
            let may_have_reached = |pop: &&RequestRecord, down_at: u64| {
                pop.at <= down_at
                    && !matches!(pop.answer, Some((replied_at, Ok(_))) if replied_at < died)
            };
            down.last()
                .is_some_and(|first| pops.iter().any(|pop| may_have_reached(pop, first.at)))
        })
}

/// Whether the leaving node has a pop in doubt, which only a leader can resolve.
fn awaits_majority(history: &History, leaver: &Process, before: &Sample) -> bool {
    // Otherwise a leader has resolved all earlier pops.
    let has_open_calls = before.nodes[leaver.node]
        .iter()
        .any(|it| it.stats.open_calls > 0);
    let is_in_doubt = |request: &RequestRecord| {
        request.process == Some(leaver.origin)
            && is_pop_in_doubt(request)
            && match &request.answer {
                Some((_, Ok(_))) => false,
                Some((at, Err(_))) => has_open_calls || *at >= before.at,
                None => true,
            }
    };
    history.requests.iter().any(is_in_doubt) && !history.has_majority(before)
}

fn is_pop_of(request: &RequestRecord, process: Origin) -> bool {
    request.process == Some(process)
        && commands::parse(&request.ask).is_some_and(|command| commands::is_pop(&command))
}

/// Whether this process completed the request successfully before it left.
fn is_completed_by(request: &RequestRecord, process: Origin, left_at: u64) -> bool {
    request.process == Some(process) && matches!(request.answer, Some((at, Ok(_))) if at <= left_at)
}

fn is_same_process(before: &Sample, node: usize, observed: &NodeSample) -> bool {
    !observed.paused
        && before.nodes[node]
            .as_ref()
            .is_some_and(|previous| previous.origin == observed.origin)
}

//! Crash detection checker: a crashed process is Down everywhere within a moment, and a process
//! that some peer can reach is never Down.
//!
//! The first is checked for crashes in an otherwise quiet cluster. The second is checked while a
//! third node is connected with both the observer and the process, and while nothing but TCP is
//! blocked, unless their own link has been blocked for long enough to time out.

use headcount::membership::MemberState;

use super::unreachable::blocks_link;
use crate::shared::plan::Fault;
use crate::verification::checkers::Verdict;
use crate::verification::checkers::stable_periods::Stability;
use crate::verification::history::{History, Sample};

/// The time for the probes, and the number of message delays that a check takes in addition.
const PROBING_MS: u64 = 300;
const MESSAGE_DELAYS: u64 = 12;

/// How long a member may stay Down after the fault that caused it.
const RECOVERY_MS: u64 = 25_000;

/// How soon a blocked link can time out: the read timeout, less one heartbeat interval.
const LINK_TIMEOUT_MS: u64 = 3_000;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "crash",
        "a crashed node is Down within a second, and a reachable one is not",
    );
    let stability = Stability::new(history);
    for (at, fault) in history.plan.faults() {
        if let Fault::Crash { node } = *fault {
            check_crash(&stability, at, node, &mut verdict);
        }
    }
    for sample in &history.samples {
        check_live_nodes(&stability, sample, &mut verdict);
    }
    verdict
}

fn check_crash(stability: &Stability, at: u64, node: usize, verdict: &mut Verdict) {
    let history = stability.history;
    let due = at + PROBING_MS + MESSAGE_DELAYS * u64::from(history.plan.settings.latency_ms.1);
    let just_before = at.saturating_sub(1);
    let last_seen = history.samples_until(just_before).last();
    let Some(crashed) = last_seen.and_then(|sample| sample.nodes[node].as_ref()) else {
        return;
    };
    let Some(sample) = history.samples.get(history.samples_before(due).len()) else {
        return;
    };
    let faults = history.plan.faults();
    let is_alone = faults
        .filter(|(then, _)| (at..=sample.at).contains(then))
        .count()
        == 1;
    if !is_alone || has_delays(history, at) || !stability.is_quiet_so_far(just_before, just_before)
    {
        return;
    }
    for (observer, observed) in sample.running() {
        let is_up = observed.members.get(&crashed.origin) == Some(&MemberState::Up);
        verdict.check(!is_up, sample.at, || {
            format!("n{node} crashed at {at} ms, and n{observer} still considers it Up")
        });
    }
}

fn check_live_nodes(stability: &Stability, sample: &Sample, verdict: &mut Verdict) {
    for (observer, observed) in sample.running() {
        let is_down = |origin| observed.members.get(origin) == Some(&MemberState::Down);
        for (node, _) in sample.running().filter(|(_, live)| is_down(&live.origin)) {
            let is_connected =
                |one, other| stability.is_quiet_between(one, other, sample.at, sample.at);
            let is_relayed = sample
                .running()
                .any(|(third, _)| is_connected(observer, third) && is_connected(third, node));
            let may_be_isolated = stability.faults().any(|(from, until, fault)| {
                blocks_link(fault, observer, node)
                    && (from + LINK_TIMEOUT_MS..=until + RECOVERY_MS).contains(&sample.at)
            });
            verdict.check(
                !is_relayed && (may_be_isolated || !is_only_tcp_blocked(stability, sample.at)),
                sample.at,
                || format!("n{observer} considers n{node} Down, although it can be reached"),
            );
        }
    }
}

fn is_only_tcp_blocked(stability: &Stability, at: u64) -> bool {
    let mut recent = stability
        .faults()
        .filter(|(from, until, _)| *from <= at && at <= until + RECOVERY_MS);
    at > RECOVERY_MS
        && at < stability.history.calm_at
        && !has_delays(stability.history, at)
        && recent.all(|(.., fault)| {
            matches!(
                fault,
                Fault::Narrow {
                    bytes_per_second: 0,
                    ..
                } | Fault::Widen { .. }
            )
        })
}

/// Whether the latency of any link has been changed by then.
fn has_delays(history: &History, by: u64) -> bool {
    let mut faults = history.plan.faults();
    faults.any(|(at, fault)| at <= by && matches!(fault, Fault::Delay { .. }))
}

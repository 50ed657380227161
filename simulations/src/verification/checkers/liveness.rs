//! Liveness checker: in a healthy cluster, every command completes without waiting for a failure
//! timeout.
//!
//! It checks the requests that `play::final_requests` sends to every node while the cluster is
//! stable, as G1 requires it to be by then: a write at each acknowledgement level, an atomic
//! increment, a lock, a pop, a subscription, messages and reads. Subscriptions wait up to two
//! seconds for silent nodes. No node is silent here, so they may not wait.
//!
//! Legitimate rejections are excluded: commands for which permanent failures have left no leader or
//! too few nodes, writes that add data when memory is full, and subscriptions beyond their limit.

use headcount::Reply;

use super::Verdict;
use super::leadership::Leadership;
use super::stable_periods::Stability;
use crate::shared::plan::{ClientRequest, HandleKind};
use crate::verification::history::{History, RequestRecord, Sample};

/// The time limit for a request, which must complete sooner than the wait for silent nodes.
const REPLY_TIMEOUT_MS: u64 = 2_000;

/// The time limit for an acknowledged write, which is the caller's timeout. A write that was not
/// pushed to a peer reaches it by repair, a few gossip rounds later.
const ACK_TIMEOUT_MS: u64 = 5_000;

/// The memory that a small write may need.
const SMALL_WRITE_BYTES: usize = 1_024;

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("calm", "a healthy cluster answers every request promptly");
    let Some(last) = history.samples.last() else {
        return verdict;
    };
    let stability = Stability::new(history);
    let leadership = Leadership::new(&stability);
    // Start at the probes: time advances in ticks, so the plan's last request may run just after
    // faults stop.
    let begin = history.plan.final_requests_at();
    for request in history
        .requests
        .iter()
        .filter(|request| request.at >= begin)
    {
        let timeout_ms = match request.ask {
            ClientRequest::Command {
                via: HandleKind::Peer | HandleKind::Majority | HandleKind::All,
                ..
            } => ACK_TIMEOUT_MS,
            _ => REPLY_TIMEOUT_MS,
        };
        let deadline = request.at + timeout_ms;
        if deadline > last.at
            || request.process.is_none()
            || !stability.is_quiet(request.at, deadline)
            || may_be_rejected(history, &leadership, request)
        {
            continue;
        }
        let result = request.answer.as_ref();
        let has_reply = result.is_some_and(|(at, result)| {
            *at < deadline && matches!(result, Ok(reply) if *reply != Reply::Nil)
        });
        verdict.check(has_reply, deadline, || {
            format!(
                "client {} sent n{} at {} ms, in a healthy cluster, `{}`, which had to complete \
                 within {timeout_ms} ms; the reply was {:?}",
                request.client, request.node, request.at, request.ask, request.answer
            )
        });
    }
    verdict
}

/// Whether a request may legitimately be rejected, or wait for nodes that are not running.
fn may_be_rejected(
    history: &History,
    leadership: &Leadership<'_>,
    request: &RequestRecord,
) -> bool {
    let latest = history
        .samples
        .iter()
        .rfind(|sample| sample.at <= request.at);
    let Some(sample) = latest else { return true };
    let settings = &history.plan.settings;
    let running = sample.running().count();
    match &request.ask {
        ClientRequest::Subscribe { .. } | ClientRequest::SubscribePattern { .. } => {
            let subscribed = sample.nodes[request.node]
                .as_ref()
                .map_or(0, |observed| observed.stats.subscriptions);
            subscribed >= settings.max_subscriptions
        }
        ClientRequest::Command { .. } | ClientRequest::CompareAndSet { .. } => {
            !leadership.is_required(sample.at)
                || request.holders > running
                || is_out_of_memory(sample, settings.max_memory_bytes)
        }
        _ => false,
    }
}

/// Whether any node, and thus possibly the leader, is out of memory.
fn is_out_of_memory(sample: &Sample, max_memory_bytes: usize) -> bool {
    sample
        .running()
        .any(|(_, observed)| observed.stats.memory_bytes + SMALL_WRITE_BYTES > max_memory_bytes)
}

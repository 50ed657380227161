//! Liveness checker: in a healthy cluster, every command completes without waiting for a failure timeout.
//!
//! It checks the probes that `play::calm` sends to every node while the cluster is stable, as G1 requires it to be by
//! then: a write at each acknowledgement level, an atomic increment, a lock, a pop, a subscription, messages and reads.
//! Subscriptions and home nodes wait up to two seconds for silent nodes. No node is silent here, so neither may wait.
//!
//! Legitimate rejections are excluded: commands that need more nodes than remain after permanent failures, writes that
//! add data when memory is full, and subscriptions beyond their limit.

use headcount::Reply;

use super::Verdict;
use super::stability::Stability;
use crate::history::{Asked, History, Sample};
use crate::plan::{Ask, Via};

/// The time limit for a request, which must complete sooner than the wait for silent nodes.
const ANSWERED_MS: u64 = 2_000;

/// The time limit for an acknowledged write, which is the caller's timeout. A write that was not pushed to a peer
/// reaches it by repair, a few gossip rounds later.
const ACKNOWLEDGED_MS: u64 = 5_000;

/// The memory that a small write may need.
const SMALL_BYTES: usize = 1_024;

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::of("calm", "a healthy cluster answers every request promptly");
    let Some(last) = history.samples.last() else { return verdict };
    let stability = Stability::of(history);
    // Start at the probes: time advances in ticks, so the plan's last request may run just after faults stop.
    let begin = history.plan.calm_asks_at();
    for asked in history.asked.iter().filter(|asked| asked.at >= begin) {
        let within_ms = match asked.ask {
            Ask::Command { via: Via::Peer | Via::Majority | Via::All, .. } => ACKNOWLEDGED_MS,
            _ => ANSWERED_MS,
        };
        let by = asked.at + within_ms;
        if by > last.at
            || asked.process.is_none()
            || !stability.is_quiet(asked.at, by)
            || may_be_refused(history, asked)
        {
            continue;
        }
        let answer = asked.answer.as_ref();
        let is_answered =
            answer.is_some_and(|(at, answer)| *at < by && matches!(answer, Ok(reply) if *reply != Reply::Nil));
        verdict.judge(is_answered, by, || {
            format!(
                "client {} sent n{} at {} ms, in a healthy cluster, `{}`, which had to complete within {within_ms} ms; \
                 the reply was {:?}",
                asked.client, asked.node, asked.at, asked.ask, asked.answer
            )
        });
    }
    verdict
}

/// Whether a request may legitimately be rejected, or wait for nodes that are not running.
fn may_be_refused(history: &History, asked: &Asked) -> bool {
    let around = history.samples.iter().rfind(|sample| sample.at <= asked.at);
    let Some(sample) = around else { return true };
    let settings = &history.plan.settings;
    let running = sample.running().count();
    match &asked.ask {
        Ask::Subscribe { .. } | Ask::SubscribePattern { .. } => {
            let subscribed = sample.nodes[asked.node].as_ref().map_or(0, |seen| seen.stats.subscriptions);
            subscribed >= settings.max_subscriptions
        }
        Ask::Command { .. } | Ask::CompareAndSet { .. } => {
            !history.has_majority(sample) || asked.holders > running || is_full(sample, settings.max_memory_bytes)
        }
        _ => false,
    }
}

/// Whether any node, and thus possibly the key's home node, is out of memory.
fn is_full(sample: &Sample, max_memory_bytes: usize) -> bool {
    sample.running().any(|(_, seen)| seen.stats.memory_bytes + SMALL_BYTES > max_memory_bytes)
}

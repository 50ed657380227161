//! G9, resource limits: every limit holds in every sample.
//!
//! The memory limit applies to a node's own writes, and replicated writes are always accepted, so
//! the total is bounded by the sum of all nodes' limits. A node over its limit rejects anything
//! that may add data. A subscriber that resumes reading finds no more messages than its queue
//! holds. Concurrent atomic commands and blocked pops stay within their limits, which is checked
//! from what clients are waiting for.

use std::collections::{BTreeMap, BTreeSet};

use headcount::{Command, Error, Event};
use headcount_cluster::Origin;

use super::Verdict;
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, Fault, HandleKind};
use crate::verification::history::{History, NodeSample, RequestRecord};

/// The maximum overhead of storing one command argument as an entry.
const ENTRY_OVERHEAD_BYTES: usize = 512;

/// Checks a history.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("G9", "every limit holds under overload");
    let limits = GaugeLimits::new(history);
    for sample in &history.samples {
        let origins = limits.origins(sample.at);
        for (node, observed) in sample.running() {
            for (what, value, cap) in limits.gauges(origins, observed) {
                verdict.check(value <= cap, sample.at, || {
                    format!(
                        "n{node} ({}): {what} is {value}, over its limit of {cap}",
                        observed.origin
                    )
                });
            }
        }
    }
    check_oplog_size(history, &mut verdict);
    check_memory_rejections(history, &mut verdict);
    check_backlogs(history, &mut verdict);
    let settings = &history.plan.settings;
    check_pending(
        history,
        ("atomic commands", settings.max_atomic_calls),
        is_atomic,
        &mut verdict,
    );
    check_pending(
        history,
        ("blocked pops", settings.max_blocked_pops),
        is_blocking_pop,
        &mut verdict,
    );
    verdict
}

/// The number of gossip intervals after a write within which every node has run at least one round.
const PRUNE_ROUNDS: u64 = 3;

/// Checks that the operation log is within its limit a few rounds after the last write, once faults
/// have stopped. The log is trimmed at each gossip round.
fn check_oplog_size(history: &History, verdict: &mut Verdict) {
    let settings = &history.plan.settings;
    let (cap, margin_ms) = (settings.oplog_bytes, PRUNE_ROUNDS * settings.gossip_ms);
    for sample in history
        .samples
        .iter()
        .filter(|sample| sample.at >= history.calm_at + margin_ms)
    {
        let Some(previous) = history.samples_until(sample.at - margin_ms).last() else {
            continue;
        };
        for (node, observed) in sample.running() {
            let is_steady = previous.nodes[node]
                .as_ref()
                .is_some_and(|previous| previous.vector == observed.vector);
            if is_steady && !observed.paused {
                let value = observed.stats.oplog_bytes;
                verdict.check(value <= cap, sample.at, || {
                    format!(
                        "n{node} ({}): oplog_bytes is {value}, over its limit of {cap}",
                        observed.origin
                    )
                });
            }
        }
    }
}

/// How far one command can exceed the memory limit, which is checked before the command runs.
fn max_command_bytes(history: &History) -> usize {
    let sizes = history.requests.iter().map(|request| match &request.ask {
        ClientRequest::Command { words: sizes, .. } => (sizes.len(), sizes.split(' ').count()),
        ClientRequest::CompareAndSet { key, new, .. } => {
            (key.len() + new.as_ref().map_or(0, String::len), 2)
        }
        ClientRequest::Track { topic, meta } => (topic.len() + meta.len(), 2),
        ClientRequest::Watch { .. }
        | ClientRequest::Follow { .. }
        | ClientRequest::Untrack
        | ClientRequest::Subscribe { .. }
        | ClientRequest::Unsubscribe { .. }
        | ClientRequest::SubscribePattern { .. }
        | ClientRequest::UnsubscribePattern { .. }
        | ClientRequest::Dawdle
        | ClientRequest::Listen
        | ClientRequest::GiveUp
        | ClientRequest::EndSession => (0, 0),
    });
    sizes
        .map(|(bytes, sizes)| bytes + sizes * ENTRY_OVERHEAD_BYTES)
        .max()
        .unwrap_or_default()
}

/// The limits on the nodes' gauges.
struct GaugeLimits<'a> {
    history: &'a History,
    memory: usize,
    /// The times at which processes were first observed or were started by the plan, sorted.
    starts: Vec<u64>,
}

impl<'a> GaugeLimits<'a> {
    fn new(history: &'a History) -> Self {
        let cap = history
            .plan
            .settings
            .max_memory_bytes
            .saturating_add(max_command_bytes(history));
        let starts = history
            .plan
            .faults()
            .filter(|(_, fault)| matches!(fault, Fault::Start { .. }));
        let mut begun: Vec<u64> = starts.map(|(at, _)| at).collect();
        begun.extend(history.processes.iter().map(|process| process.from));
        begun.extend(term_starts(history));
        begun.sort_unstable();
        Self {
            history,
            memory: cap.saturating_mul(history.plan.nodes),
            starts: begun,
        }
    }

    /// An upper bound on the number of origins: those observed, plus one for each start, whose
    /// first incarnation may have been replaced before it was observed.
    fn origins(&self, at: u64) -> usize {
        self.starts.partition_point(|begun| *begun <= at) + self.history.plan.nodes
    }

    fn gauges(&self, origins: usize, observed: &NodeSample) -> [(&'static str, usize, usize); 5] {
        let settings = &self.history.plan.settings;
        [
            ("memory_bytes", observed.stats.memory_bytes, self.memory),
            (
                "subscriptions",
                observed.stats.subscriptions,
                settings.max_subscriptions,
            ),
            (
                "queued_bytes",
                observed.stats.queued_bytes,
                settings.peer_queue_bytes,
            ),
            ("origins", observed.stats.origins, origins),
            ("garbage_frames", observed.stats.garbage_frames as usize, 0),
        ]
    }
}

/// When the origin of each Raft term was first observed.
fn term_starts(history: &History) -> Vec<u64> {
    let mut seen: BTreeSet<_> = history.processes.iter().map(|it| it.origin).collect();
    let mut starts = Vec::new();
    for sample in &history.samples {
        let origins = sample.running().flat_map(|(_, it)| it.vector.keys());
        starts.extend(origins.filter(|it| seen.insert(**it)).map(|_| sample.at));
    }
    starts
}

fn is_atomic(action: &ClientRequest) -> bool {
    let is_atomic_handle = matches!(
        action,
        ClientRequest::Command {
            via: HandleKind::Atomic,
            ..
        }
    );
    if matches!(action, ClientRequest::CompareAndSet { .. }) {
        return true;
    }
    match commands::parse(action) {
        Some(Command::Incrby { .. }) => is_atomic_handle,
        Some(Command::Set { nx, .. }) => nx,
        Some(
            Command::Lpop { .. }
            | Command::Rpop { .. }
            | Command::Getset { .. }
            | Command::Setnx { .. },
        ) => true,
        _ => false,
    }
}

fn is_blocking_pop(action: &ClientRequest) -> bool {
    matches!(
        commands::parse(action),
        Some(Command::Blpop { .. } | Command::Brpop { .. })
    )
}

/// Checks how many accepted requests the clients of one process are waiting for at once.
fn check_pending(
    history: &History,
    (what, cap): (&str, usize),
    is_selected: fn(&ClientRequest) -> bool,
    verdict: &mut Verdict,
) {
    let mut open: BTreeMap<Origin, Vec<&RequestRecord>> = BTreeMap::new();
    let mut selected: Vec<&RequestRecord> = history
        .requests
        .iter()
        .filter(|request| is_selected(&request.ask))
        .collect();
    selected.sort_by_key(|request| request.begun);
    for request in selected {
        let (Some(process), Some(begun)) = (request.process, request.begun) else {
            continue;
        };
        // A request that completed immediately, or was rejected for this limit, did not wait.
        if pending_until(request) <= begun
            || matches!(request.answer, Some((_, Err(Error::TooMany { .. }))))
        {
            continue;
        }
        let open = open.entry(process).or_default();
        open.retain(|previous| pending_until(previous) > begun);
        open.push(request);
        verdict.check(open.len() <= cap, begun, || {
            format!(
                "n{} ({process}) has {} {what} pending, over the limit of {cap}: {:?}",
                request.node,
                open.len(),
                open
            )
        });
    }
}

fn pending_until(request: &RequestRecord) -> u64 {
    let replied = request.answer.as_ref().map(|(at, _)| *at);
    replied.or(request.given_up).unwrap_or(u64::MAX)
}

/// Checks that a node over its memory limit rejects writes that add data.
fn check_memory_rejections(history: &History, verdict: &mut Verdict) {
    let cap = history.plan.settings.max_memory_bytes;
    for request in history
        .requests
        .iter()
        .filter(|request| request.memory_bytes > cap && may_add(&request.ask))
    {
        let is_accepted = matches!(request.answer, Some((_, Ok(_))));
        verdict.check(!is_accepted, request.at, || {
            format!(
                "client {} on n{} was allowed to run `{}`, although {} bytes of {cap} were used",
                request.client, request.node, request.ask, request.memory_bytes
            )
        });
    }
}

/// Whether a request adds entries on the node that receives it.
fn may_add(action: &ClientRequest) -> bool {
    let is_local = !matches!(
        action,
        ClientRequest::Command {
            via: HandleKind::Atomic,
            ..
        }
    );
    let adds = matches!(
        commands::parse(action),
        Some(
            Command::Set { nx: false, .. }
                | Command::Sadd { .. }
                | Command::Hset { .. }
                | Command::Rpush { .. }
                | Command::Lpush { .. }
                | Command::Incrby { .. }
                | Command::Hincrby { .. }
        )
    );
    is_local && adds
}

/// Checks how many queued messages a subscriber reads at once, however long it was not reading.
fn check_backlogs(history: &History, verdict: &mut Verdict) {
    let cap = history.plan.settings.subscriber_queue.max(1);
    let mut found: BTreeMap<(u32, &str, u32, u64), (u64, usize)> = BTreeMap::new();
    for received in history
        .events
        .iter()
        .filter(|received| matches!(received.event, Event::Message { .. }))
    {
        let turn = (
            received.client,
            received.topic.as_str(),
            received.subscription,
            received.turn,
        );
        found.entry(turn).or_insert((received.at, 0)).1 += 1;
    }
    for ((client, topic, ..), (at, count)) in found {
        verdict.check(count <= cap, at, || {
            format!(
                "client {client} found {count} queued messages of {topic:?}, over the limit of \
                 {cap}"
            )
        });
    }
}

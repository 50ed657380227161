//! G1, convergence: once faults stop, live nodes reconnect within [`RECONNECT_TIMEOUT_MS`] and then
//! hold the same entries.
//!
//! Nodes have reconnected when they consider each other Up, are linked and ready, and have finished
//! loading snapshots. The time that takes depends on link timeouts and backoff, not on the data.
//! Afterwards they may differ for up to [`CONVERGENCE_ROUNDS`] gossip intervals at a time, because
//! entries still expire and removals take time to replicate. With a short operation log, a write
//! may be trimmed before it is sent and then arrives by snapshot, so a node that loads one soon
//! after a write still counts as connected. Powered-off machines are not live, and may be in any
//! membership state.

use std::collections::{BTreeMap, BTreeSet};

use headcount::Command;
use headcount_cluster::Origin;

use crate::shared::knobs;
use crate::shared::plan::commands;
use crate::shared::plan::{Plan, Settings};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::membership::ephemeral::is_of_redis_client;
use crate::verification::checkers::stable_periods::SAMPLE_INTERVAL_MS;
use crate::verification::history::{History, Sample};

/// The time allowed for reconnecting. A silent link is closed after 4 s and redialled after up to 5
/// s plus 50% jitter. Connecting and the handshake may take 2 s each, and then the missed data is
/// loaded.
pub(crate) const RECONNECT_TIMEOUT_MS: u64 = 20_000;

/// How long a link may be up but stalled after a heal. Data sent during the partition is
/// retransmitted with backoff until the link is closed as silent.
pub(crate) const MAX_STALL_MS: u64 = 4_000;

/// The number of gossip intervals within which connected nodes must hold the same entries.
const CONVERGENCE_ROUNDS: u64 = 5;

/// The number of gossip intervals allowed for loading a write that was trimmed from its author's
/// log. Peers learn of it from vectors, request it, are referred to a snapshot, and then pass the
/// news on.
const SNAPSHOT_ROUNDS: u64 = 25;

/// The number of gossip intervals allowed for the background comparison to find and repair the
/// differences that evicted tombstones leave. A pass may wait 25 rounds for a peer that has merged
/// a snapshot, and is then followed by a pause nine times as long, before the pass that repairs.
const REPAIR_ROUNDS: u64 = 25 + 9 * 25;

/// The further gossip intervals for each node of the ring, along which the repair spreads. A node
/// that has merged a snapshot answers no comparison for 25 rounds.
const REPAIR_ROUNDS_PER_PEER: u64 = 26;

/// Checks a history.
pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "G1",
        "once faults stop, live nodes hold identical digests within 5 gossip intervals",
    );
    let recovery: Vec<&Sample> = history
        .samples
        .iter()
        .filter(|sample| sample.at >= history.calm_at)
        .collect();
    let Some(last) = recovery.last() else {
        return verdict;
    };
    let evicts_tombstones = knobs::evicts_tombstones(&history.plan);
    if !evicts_tombstones {
        check_no_repairs(history, &mut verdict);
    }
    let loaded = allowed_load_times(history, &recovery);
    let is_early = |sample: &Sample| sample.at < history.calm_at + MAX_STALL_MS;
    let is_repairing = |sample: &Sample| evicts_tombstones && sample.is_connected_ignoring_loads();
    let is_disconnected = |sample: &Sample| {
        is_early(sample)
            || !(sample.is_connected() || loaded.contains(&sample.at) || is_repairing(sample))
    };
    let start = recovery
        .iter()
        .rposition(|sample| is_disconnected(sample))
        .map_or(0, |start| start + 1);
    // A node that is still loading missed data has not reconnected yet.
    let first = recovery[start..]
        .iter()
        .position(|sample| sample.is_connected());
    let Some(connected @ [first, ..]) = first.map(|offset| &recovery[start + offset..]) else {
        if last.at >= history.calm_at + RECONNECT_TIMEOUT_MS {
            verdict.fail(last.at, || {
                format!(
                    "{} ms after faults stopped, the nodes are still not fully connected:\n{}",
                    last.at - history.calm_at,
                    last.describe_membership()
                )
            });
        }
        return verdict;
    };
    verdict.check(
        first.at <= history.calm_at + RECONNECT_TIMEOUT_MS,
        first.at,
        || {
            format!(
                "the nodes were fully connected only {} ms after faults stopped; the limit is \
                 {RECONNECT_TIMEOUT_MS} ms",
                first.at - history.calm_at
            )
        },
    );
    // A generated plan is long enough for this time to pass.
    let allowed = allowed_difference_ms(&history.plan) + client_grace_ms(history);
    let mut equal_at = first.at;
    for sample in connected {
        if sample.has_converged() || !sample.is_connected() {
            equal_at = sample.at;
        }
        verdict.check(sample.at <= equal_at + allowed, sample.at, || {
            format!(
                "the nodes have been fully connected since {} ms and have differed for {} ms:\n{}",
                first.at,
                sample.at - equal_at,
                sample.describe_data()
            )
        });
    }
    if evicts_tombstones {
        check_repair_ends(&history.plan, connected, &mut verdict);
    }
    check_same_reads(history, last, &mut verdict);
    verdict
}

/// How long the quiescent phase must last for a permanent difference to be reported.
pub(crate) fn time_to_judge_ms(plan: &Plan) -> u64 {
    let allowed = if knobs::evicts_tombstones(plan) {
        whole_repair_ms(plan)
    } else {
        allowed_difference_ms(plan)
    };
    RECONNECT_TIMEOUT_MS + allowed + SAMPLE_INTERVAL_MS
}

/// Each snapshot load counts as progress above, so this limits the repair as a whole.
fn check_repair_ends(plan: &Plan, connected: &[&Sample], verdict: &mut Verdict) {
    for differing in connected.split(|sample| sample.has_converged()) {
        if let [first, .., last] = differing {
            let duration = last.at - first.at;
            verdict.check(duration <= whole_repair_ms(plan), last.at, || {
                format!(
                    "despite repairs, the nodes have differed for {duration} ms:\n{}",
                    last.describe_data()
                )
            });
        }
    }
}

/// At worst, a repair waits for a pause at each node of the ring.
fn whole_repair_ms(plan: &Plan) -> u64 {
    (REPAIR_ROUNDS + REPAIR_ROUNDS_PER_PEER) * (plan.nodes as u64 - 1) * plan.settings.gossip_ms
}

/// How long connected nodes may hold different entries.
fn allowed_difference_ms(plan: &Plan) -> u64 {
    let rounds = if knobs::evicts_tombstones(plan) {
        REPAIR_ROUNDS + REPAIR_ROUNDS_PER_PEER * (plan.nodes as u64 - 1)
    } else {
        CONVERGENCE_ROUNDS
    };
    rounds * plan.settings.gossip_ms
}

/// Each node times the grace period of a lost node's Redis clients from when it noticed the loss, so
/// their entries can differ for that long.
fn client_grace_ms(history: &History) -> u64 {
    if history.requests.iter().any(is_of_redis_client) {
        history.plan.settings.config().client_grace.as_millis() as u64
    } else {
        0
    }
}

/// The background comparison repairs differences, which would hide them from the digests here.
fn check_no_repairs(history: &History, verdict: &mut Verdict) {
    for sample in &history.samples {
        if let Some((node, _)) = sample
            .running()
            .find(|(_, observed)| observed.stats.differing_rows > 0)
        {
            return verdict.fail(sample.at, || {
                format!("n{node} found entries that differ from a peer's")
            });
        }
    }
}

/// The sample times at which nodes were connected, except that some were loading a recent write
/// that had been trimmed from a log.
fn allowed_load_times(history: &History, recovery: &[&Sample]) -> BTreeSet<u64> {
    let settings = &history.plan.settings;
    if settings.oplog_bytes >= Settings::default().oplog_bytes {
        return BTreeSet::new();
    }
    let mut until = None;
    let moments = recovery.windows(2).filter_map(|pair| {
        let [before, sample] = pair else { return None };
        if before.last_writes() != sample.last_writes() {
            until = Some(before.at + SNAPSHOT_ROUNDS * settings.gossip_ms);
        }
        let is_soon = until.is_some_and(|until| sample.at <= until);
        (is_soon && sample.is_connected_ignoring_loads()).then_some(sample.at)
    });
    moments.collect()
}

/// Checks that nodes with the same entries show readers the same data at the end, so that conflict
/// resolution does not depend on the node. Keys with an expiry are skipped, because each node hides
/// them by its own clock.
fn check_same_reads(history: &History, last: &Sample, verdict: &mut Verdict) {
    let mut running = last.running();
    let Some((first, observed)) = running.next().filter(|_| last.has_converged()) else {
        return;
    };
    let expiring = expiring_keys(history);
    for (node, other) in running {
        for (key, visible) in observed
            .keys
            .iter()
            .filter(|(key, _)| !expiring.contains(*key))
        {
            let same = other.keys.get(key);
            verdict.check(same == Some(visible), last.at, || {
                format!(
                    "with identical entries, n{first} shows {visible:?} under {key}, but n{node} \
                     shows {same:?}"
                )
            });
        }
    }
}

/// The keys on which any client tried to set an expiry.
fn expiring_keys(history: &History) -> BTreeSet<String> {
    let commands = history
        .requests
        .iter()
        .filter_map(|request| commands::parse(&request.ask));
    let expiring = commands.filter(|command| {
        matches!(
            command,
            Command::Set {
                seconds: Some(_),
                ..
            } | Command::Expire { .. }
                | Command::Hincrbyex { .. }
        )
    });
    expiring
        .flat_map(|command| commands::keys(&command))
        .map(|key| String::from_utf8_lossy(&key).into_owned())
        .collect()
}

impl Sample {
    /// Whether all running nodes hold the same entries.
    pub(crate) fn has_converged(&self) -> bool {
        let mut digests = self.running().map(|(_, observed)| observed.digest);
        let first = digests.next();
        digests.all(|digest| Some(digest) == first)
    }

    /// The sequence number of each running node's last write.
    fn last_writes(&self) -> BTreeMap<Origin, Option<u64>> {
        self.running()
            .map(|(_, observed)| {
                (
                    observed.origin,
                    observed.vector.get(&observed.origin).copied(),
                )
            })
            .collect()
    }

    fn describe_membership(&self) -> String {
        let line = |(node, observed): (usize, &crate::verification::history::NodeSample)| {
            format!(
                "  n{node} is {}: ready {}, paused {}, loading {}, members {:?}, linked {:?}",
                observed.origin,
                observed.ready,
                observed.paused,
                observed.loading,
                observed.members,
                observed.linked
            )
        };
        self.running().map(line).collect::<Vec<_>>().join("\n")
    }

    fn describe_data(&self) -> String {
        let line = |(node, observed): (usize, &crate::verification::history::NodeSample)| {
            format!(
                "  n{node} ({}): digest {:016x}, {} keys, {} entries, vector {:?}",
                observed.origin,
                observed.digest,
                observed.stats.keys,
                observed.stats.rows,
                observed.vector
            )
        };
        self.running().map(line).collect::<Vec<_>>().join("\n")
    }
}

//! Snapshot loads after faults have stopped are allowed only shortly after a write, and only with a
//! short log.

use super::*;
use crate::shared::plan::Settings;

/// The verdict when one node loads a snapshot for a second, `after_write_ms` after the last write.
fn verdict_with_load(after_write_ms: u64, oplog_bytes: usize) -> Verdict {
    let mut history = real_history();
    history.plan.settings.oplog_bytes = oplog_bytes;
    let begin = last_write(&history) + after_write_ms;
    let loads = begin..begin + 1_000;
    assert!(
        history.calm_at + convergence::RECONNECT_TIMEOUT_MS < begin
            && history.samples.last().unwrap().at > loads.end
    );
    for sample in history
        .samples
        .iter_mut()
        .filter(|sample| loads.contains(&sample.at))
    {
        node_mut(sample, 1).loading = true;
    }
    convergence::check(&history)
}

fn last_write(history: &History) -> u64 {
    let written = |sample: &Sample, node: usize| {
        let observed = sample.nodes[node].as_ref().unwrap();
        observed.vector.get(&observed.origin).copied()
    };
    let recovery: Vec<&Sample> = history
        .samples
        .iter()
        .filter(|sample| sample.at >= history.calm_at)
        .collect();
    let writes =
        |pair: &&[&Sample]| (0..3).any(|node| written(pair[0], node) != written(pair[1], node));
    recovery.windows(2).rfind(writes).unwrap()[1].at
}

/// With a 1 KiB log, an operation can be trimmed before it is sent. The other nodes then load a
/// snapshot, which must not mark the preceding 40 s as disconnected.
#[test]
#[ignore = "slow"]
fn loading_a_snapshot_after_a_log_trim_counts_as_connected() {
    let verdict = verdict_with_load(400, 1_024);
    assert!(verdict.is_kept(), "{verdict:#?}");
    assert_eq!(
        verdict.judged,
        convergence::check(&real_history()).judged,
        "the load must not reduce the number of checks"
    );
}

#[test]
#[ignore = "slow"]
fn loading_a_snapshot_without_a_log_trim_counts_as_disconnected() {
    for (after_write_ms, oplog_bytes) in [(400, Settings::default().oplog_bytes), (5_000, 1_024)] {
        let verdict = verdict_with_load(after_write_ms, oplog_bytes);
        assert!(
            !verdict.is_kept(),
            "{after_write_ms} ms after a write, with {oplog_bytes} bytes of log"
        );
    }
}

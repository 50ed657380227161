//! The checkers of a node that catches up, or joins, with little bandwidth.

use super::*;
use crate::shared::bandwidth::THIN_JOIN;
use crate::shared::stage::Received;
use crate::verification::checkers::replication::{catching_up, thin_join};

const JOINER: usize = 2;
const JOINS_AT_MS: u64 = 12_000;
const WRITES_END_MS: u64 = 24_000;

/// A join under so light a load that it is quick, with the deliveries of a perfect protocol.
fn joined() -> History {
    static RUN: OnceLock<History> = OnceLock::new();
    let run = || {
        let storm = std::time::Duration::from_millis(WRITES_END_MS);
        let mut builder = crate::shared::generator::PlanBuilder::new(THIN_JOIN, 1, 3, storm);
        let via = HandleKind::Shared;
        builder.restart(0, JOINS_AT_MS, JOINER);
        builder.command(5_000, 1, 0, via, format!("SET map {}", "x".repeat(20_000)));
        builder.command(6_000, 1, 0, via, "SET lock old NX");
        builder.command(20_000, 2, JOINER, via, "SET lock new NX");
        for at in (5_000..WRITES_END_MS).step_by(250) {
            builder.command(at, 3, 0, via, format!("SET written-at:0 {at}"));
            builder.command(at + 100, 4, JOINER, via, "GET written-at:0");
        }
        let plan = Plan {
            calm_ms: 12_000,
            ..builder.finish()
        };
        let mut history = play(&plan, &mut CoreWorld::of(&plan));
        for sample in &mut history.samples {
            sample.received = delivered_by(sample.at);
        }
        history
    };
    RUN.get_or_init(run).clone()
}

/// The writes need a byte in each millisecond, and the joiner also gets one snapshot.
fn delivered_by(at: u64) -> Vec<Received> {
    let received = |writes, snapshots| Received {
        datagrams: 0,
        streams: writes + snapshots,
        snapshots,
    };
    let snapshot = if at > JOINS_AT_MS { 20_000 } else { 0 };
    let joiner = received(at.saturating_sub(JOINS_AT_MS), snapshot);
    vec![received(0, 0), received(at, 0), joiner]
}

/// Asserts that exactly this is reported after `falsify`.
fn assert_reports(expected: &str, falsify: impl FnOnce(&mut History)) {
    let mut history = joined();
    falsify(&mut history);
    let mut broken = catching_up::check(&history).broken;
    broken.extend(thin_join::check(&history).broken);
    assert!(
        matches!(&broken[..], [only] if only.words.contains(expected)),
        "{expected:?}: {broken:#?}"
    );
}

/// Makes the joiner's first read from this time on, while it is ready, return the first value.
fn make_stale(history: &mut History, from: u64) {
    let is_read = |it: &&mut RequestRecord| it.client == 4 && it.ready && it.at >= from;
    let read = history.requests.iter_mut().find(is_read).unwrap();
    read.answer = Some((read.at, Ok(Reply::Bulk("5000".into()))));
}

/// Changes what the joiner has received by the end of the writes.
fn add_received(history: &mut History, add: impl Fn(&mut Received)) {
    let first = history.samples_before(WRITES_END_MS).len();
    for sample in &mut history.samples[first..] {
        add(&mut sample.received[JOINER]);
    }
}

#[test]
#[ignore = "slow"]
fn a_quick_join_passes_every_check() {
    let history = joined();
    let lag = catching_up::check(&history);
    assert!(lag.is_kept() && lag.judged == 3, "{lag:#?}");
    let join = thin_join::check(&history);
    assert!(join.is_kept() && join.judged > 0, "{join:#?}");
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_behind_after_its_time_is_reported() {
    assert_reports("ms after its return", |history| {
        make_stale(history, 22_000);
    });
}

#[test]
#[ignore = "slow"]
fn duplicates_are_reported_even_if_they_arrive_late() {
    assert_reports("bytes to catch up", |history| {
        add_received(history, |it| it.streams += 10_000);
    });
}

#[test]
#[ignore = "slow"]
fn a_second_snapshot_is_reported() {
    assert_reports("bytes of snapshots", |history| {
        add_received(history, |it| it.snapshots *= 2);
    });
}

#[test]
#[ignore = "slow"]
fn stale_data_on_a_node_that_has_become_ready_is_reported() {
    assert_reports("reports ready", |history| make_stale(history, 0));
}

#[test]
#[ignore = "slow"]
fn a_lock_that_the_joiner_grants_again_is_reported() {
    assert_reports("got the same lock", |history| {
        set_reply(history, "SET lock new NX", Reply::Ok);
    });
}

#[test]
#[ignore = "slow"]
fn a_failed_call_on_another_node_is_reported() {
    assert_reports("while n2 joined", |history| {
        find_request(history, "SET lock old NX").answer = Some((7_000, Err(OutcomeUnknown)));
    });
}

#[test]
#[ignore = "slow"]
fn a_bandwidth_is_not_a_disturbance() {
    let history = joined();
    assert!(Stability::new(&history).is_undisturbed(0, WRITES_END_MS));
    assert!(!history.occurred.contains_key(&plan::FaultKind::Narrow));
}

//! When a cluster must have a leader, and when `any` may have two.

use std::time::Duration;

use super::*;
use crate::shared::generator::PlanBuilder;

fn play_with(nodes: usize, storm_s: u64, add_steps: impl FnOnce(&mut PlanBuilder)) -> History {
    let mut builder = PlanBuilder::new("leadership", 1, nodes, Duration::from_secs(storm_s));
    add_steps(&mut builder);
    let mut plan = builder.finish();
    plan.calm_ms = 10_000;
    play(&plan, &mut CoreWorld::of(&plan))
}

/// Whether the last node must have a leader after the two others have stopped.
fn must_lead(stop: fn(usize) -> Fault, interval_ms: u64, home_requires: HomeRequires) -> bool {
    let history = play_with(3, 60 + interval_ms / 1_000, |builder| {
        builder.settings.home_requires = home_requires;
        builder.fault(8_000, stop(0));
        builder.fault(8_000 + interval_ms, stop(1));
    });
    history.has_majority(history.samples_before(history.calm_at).last().unwrap())
}

#[test]
#[ignore = "slow"]
fn the_last_node_must_lead_after_exits_and_with_any_but_not_after_silent_losses() {
    let crash = |node| Fault::Crash { node };
    let power_off = |node| Fault::PowerOff { node };
    assert!(must_lead(crash, 0, HomeRequires::Majority));
    assert!(must_lead(crash, 10_000, HomeRequires::Majority));
    assert!(!must_lead(power_off, 0, HomeRequires::Majority));
    assert!(must_lead(power_off, 0, HomeRequires::Any));
}

#[test]
#[ignore = "slow"]
fn a_voter_that_has_exited_no_longer_counts() {
    for (first, must_lead) in [
        (Fault::Crash { node: 0 }, true),
        (Fault::PowerOff { node: 0 }, false),
    ] {
        let history = play_with(4, 30, |builder| {
            builder.fault(8_000, first);
            builder.fault(20_000, Fault::PowerOff { node: 1 });
        });
        let last = history.samples_before(history.calm_at).last().unwrap();
        assert_eq!(history.has_majority(last), must_lead, "{first}");
    }
}

#[test]
#[ignore = "slow"]
fn a_result_may_repeat_only_with_any_and_after_30_s_without_a_majority() {
    let history = play_with(3, 50, |builder| {
        builder.settings.home_requires = HomeRequires::Any;
        builder.partition(8_000, 49_000, &[0], &[1, 2]);
        builder.command(15_000, 0, 1, HandleKind::Atomic, "INCRBY orders 1");
        builder.command(30_000, 1, 0, HandleKind::Atomic, "INCRBY orders 2");
        builder.command(47_000, 2, 0, HandleKind::Atomic, "INCRBY orders 3");
    });
    for (home_requires, repeated, passes) in [
        (HomeRequires::Any, "INCRBY orders 3", true),
        (HomeRequires::Any, "INCRBY orders 2", false),
        (HomeRequires::Majority, "INCRBY orders 3", false),
    ] {
        let mut history = history.clone();
        history.plan.settings.home_requires = home_requires;
        set_reply(&mut history, repeated, Reply::Integer(1));
        let verdict = atomic::check(&history);
        let is_reported = verdict
            .broken
            .iter()
            .any(|it| it.words.contains("the same sum"));
        assert_eq!(
            !is_reported, passes,
            "{home_requires:?}, {repeated}: {verdict:?}"
        );
    }
}

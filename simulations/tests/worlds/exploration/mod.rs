//! The simulator finds the bugs in a user's server, and lets none pass.
//!
//! - `shop`: a server with planted bugs; `operations`: deploys and lost machines
//! - `programs`: a whole program under `main`; `planted_bugs`: ten bugs that are found there
//! - `call_faults`: what they may do, and the calls in a report
//! - `gray_failures`: flapping links, stalling disks and starved processes
//! - `player_networks`: what they do; `netcode`: the planted bugs that they find
//! - `services`: machines without a node, and the supervisor
//! - `blocking`: `spawn_blocking`, and hangs
//! - `reports`: spans, `DEBUG` lines and the HTML page
//! - `sockets`: TCP, UDP and the shutdown signal
//! - `false_passes`: panics, pauses, clocks and settings; `crates`: which are deterministic

#![allow(clippy::disallowed_methods)] // in a world, clocks and `rand` follow the seed

mod blocking;
mod call_faults;
mod crates;
mod false_passes;
mod gray_failures;
mod netcode;
mod operations;
mod planted_bugs;
mod player_networks;
mod programs;
mod reports;
mod services;
mod shop;
mod sockets;

use std::sync::atomic::{AtomicU32, Ordering};

use headcount::HomeRequires::{Any, Majority};
use headcount_simulations::{Exploration, Simulation};

use self::shop::{Bug, exploration};
use crate::inspect::secs;

/// Returns the report.
#[track_caller]
fn assert_found(bug: Bug, expected: &str) -> String {
    let buggy = exploration(Some(bug), Majority).duration(secs(25));
    assert_only_the_bug_fails(&buggy, &exploration(None, Majority), expected)
}

/// Returns the report.
#[track_caller]
fn assert_only_the_bug_fails(buggy: &Exploration, correct: &Exploration, expected: &str) -> String {
    let failure = buggy.try_run(0..30).unwrap_err();
    let (report, plan) = (failure.to_string(), failure.plan.unwrap());
    println!("{report}");
    assert!(report.contains(expected) && plan.steps.len() <= 5);
    assert!(
        buggy
            .try_replay(&plan.to_json())
            .unwrap_err()
            .to_string()
            .contains(expected)
    );
    correct.replay(&plan.to_json());
    report
}

#[test]
#[ignore = "slow"]
fn a_sale_that_checks_and_then_sets_is_found_and_reported() {
    let report = assert_found(
        Bug::CheckThenSet,
        "the property \"an item is sold once\" does not hold",
    );
    let page = std::fs::read_to_string(report.rsplit_once("report: ").unwrap().1).unwrap();
    for text in [&report, &page] {
        for expected in [
            "n1 starts",
            "bought item",
            "HEADCOUNT_SIMULATION_PLAN=",
            "shop.rs",
        ] {
            assert!(text.contains(expected), "{expected}");
        }
    }
    assert!(page.contains("n1 is up") && page.contains("&quot;an item is sold once&quot;"));
}

#[test]
#[ignore = "slow"]
fn a_retry_that_deposits_twice_is_found() {
    assert_found(Bug::RetryDepositsTwice, "a deposit has counted twice");
}

#[test]
#[ignore = "slow"]
fn an_ignored_lost_lock_is_found() {
    assert_found(Bug::IgnoredLostLock, "the job runs on two servers");
}

#[test]
#[ignore = "slow"]
fn a_reply_before_the_save_is_found() {
    let report = assert_found(Bug::ReplyBeforeSave, "a confirmed deposit is lost");
    assert!(report.contains("actor  restores"));
}

#[test]
#[ignore = "slow"]
fn the_correct_shop_passes() {
    exploration(None, Majority).run(0..4);
}

#[test]
#[ignore = "slow"]
fn only_a_partition_of_more_than_30_s_breaks_the_correct_shop_with_any() {
    let replay = |ms: u64| {
        let faults = |kind: &str| {
            let pairs = [(0, 1), (1, 0), (0, 2), (2, 0)]
                .map(|(from, to)| serde_json::json!({ kind: { "from": from, "to": to } }));
            serde_json::json!({ "faults": pairs })
        };
        let steps = [(4_000, faults("cut")), (4_000 + ms, faults("mend"))];
        let plan =
            serde_json::json!({ "version": 4, "seed": 1, "storm_ms": 5_000 + ms, "steps": steps });
        exploration(None, Any).try_replay(&plan.to_string())
    };
    replay(25_000).unwrap();
    println!("{}", replay(60_000).unwrap_err());
}

#[test]
#[ignore = "slow"]
fn an_exploration_fails_if_it_exercises_nothing_or_a_client_is_stuck() {
    let simulation = || Simulation::new(0).nodes(1).tick(secs(1) / 2);
    let explore = |it: Simulation| it.explore().faults([]).duration(secs(10));
    for (exploration, seeds, expected) in [
        (
            explore(simulation()).sometimes("a sale"),
            0..2,
            "has called `reached(\"a sale\")`",
        ),
        (
            explore(simulation()).at_end("gold", |_| panic!("lost")),
            0..2,
            "\"gold\" does not hold: lost",
        ),
        (
            explore(simulation().clients(1, |_| std::future::pending())),
            0..2,
            "became false: c0",
        ),
    ] {
        let report = exploration.try_run(seeds).unwrap_err().to_string();
        assert!(
            report.contains(expected) && report.contains("n0 starts"),
            "{report}"
        );
    }
}

#[test]
fn a_run_that_is_bounded_by_time_runs_at_least_one_seed_and_stops_at_a_failure() {
    let exploration = |failing_run| {
        let runs = AtomicU32::new(0);
        let simulation = Simulation::new(0).nodes(1).tick(secs(1) / 2);
        let exploration = simulation.explore().faults([]).duration(secs(10));
        exploration.at_end("it is an early run", move |_| {
            assert!(runs.fetch_add(1, Ordering::Relaxed) < failing_run);
        })
    };
    // The second run checks that the first is deterministic.
    exploration(2).run_for(secs(0));
    assert!(exploration(0).try_run_for(secs(0)).is_err());
    assert!(exploration(3).try_run_for(secs(3600)).is_err());
}

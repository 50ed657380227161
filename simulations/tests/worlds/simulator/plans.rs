//! Plans in the full world: each kind of fault has its effect, is counted, and is deterministic.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount::Presence;
use headcount::membership::MemberState;
use headcount_simulations::plan::{Fault, FaultKind, Plan, Settings};
use headcount_simulations::scenarios::by_name;
use headcount_simulations::stage::Stage;
use headcount_simulations::trial::{Trial, WorldKind};
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{TIMEOUT, members, value};

const NODES: usize = 3;

fn plan(seed: u64) -> Plan {
    let settings = Settings {
        grace_ms: 60_000,
        ..Settings::default()
    };
    Plan {
        scenario: "faults".to_owned(),
        seed,
        nodes: NODES,
        settings,
        storm_ms: 0,
        calm_ms: 0,
        steps: Vec::new(),
    }
}

/// All nodes run from the beginning of a plan.
#[test]
#[ignore = "slow"]
fn every_node_that_is_called_before_quiescence_is_running() {
    let plan = by_name("split-brain")
        .unwrap()
        .plan(0, NODES, Duration::from_mins(1));
    let trial = Trial::of(&plan, WorldKind::Full);
    assert!(trial.is_good(), "{:?}", trial.verdicts);
    let history = trial.history.unwrap();
    let calls = || {
        history
            .requests
            .iter()
            .filter(|calls| calls.at < history.calm_at)
    };
    assert!(calls().count() > 0 && calls().all(|calls| calls.process.is_some()));
    assert!(
        history
            .samples
            .iter()
            .any(|sample| sample.at < history.calm_at && sample.nodes.iter().all(Option::is_some))
    );
}

/// Runs a scenario in the world of a plan, once all nodes are ready.
fn run_scenario<T: Send>(seed: u64, scenario: impl FnOnce(&mut World) -> T + Send) -> T {
    Simulation::of_plan(&plan(seed)).run(|world| {
        world.until("all are ready", TIMEOUT, |world| {
            (0..NODES).all(|node| world.probe(node).is_some_and(|observed| observed.ready))
        });
        world.settle();
        scenario(world)
    })
}

fn advance(world: &mut World, ms: u64) {
    let until = world.now_ms() + ms;
    world.advance_to(until);
}

fn fault_count(world: &World, kind: FaultKind) -> u64 {
    Stage::occurred(world)
        .get(&kind)
        .copied()
        .unwrap_or_default()
}

/// Every node writes ten times a second, for `ms` milliseconds.
fn write(world: &mut World, ms: u64) {
    for round in 0..ms / 100 {
        for node in 0..NODES {
            let Some(observed) = world.probe(node) else {
                continue;
            };
            world.run(
                node,
                Box::pin(async move {
                    drop(
                        observed
                            .presence
                            .sadd("set", format!("{node} {round}"))
                            .await,
                    );
                }),
            );
        }
        advance(world, 100);
    }
}

fn both_ways(fault: impl Fn(usize, usize) -> Fault) -> Vec<Fault> {
    vec![fault(0, 1), fault(1, 0), fault(0, 2), fault(2, 0)]
}

/// The faults that cause each kind.
fn faults() -> Vec<(FaultKind, Vec<Fault>)> {
    vec![
        (FaultKind::Crash, vec![Fault::Crash { node: 2 }]),
        (FaultKind::PowerOff, vec![Fault::PowerOff { node: 2 }]),
        (FaultKind::Leave, vec![Fault::Leave { node: 2 }]),
        (FaultKind::Pause, vec![Fault::Pause { node: 2 }]),
        (
            FaultKind::Cut,
            both_ways(|from, to| Fault::Cut { from, to }),
        ),
        (
            FaultKind::Lose,
            both_ways(|from, to| Fault::Lose {
                from,
                to,
                percent: 30,
            }),
        ),
        (
            FaultKind::Repeat,
            both_ways(|from, to| Fault::Repeat {
                from,
                to,
                percent: 30,
            }),
        ),
        (
            FaultKind::Delay,
            both_ways(|from, to| Fault::Delay {
                from,
                to,
                min_ms: 50,
                max_ms: 500,
            }),
        ),
        (
            FaultKind::Clog,
            both_ways(|from, to| Fault::Clog {
                from,
                to,
                ms: 2_000,
            }),
        ),
        (
            FaultKind::Narrow,
            both_ways(|from, to| Fault::Narrow {
                from,
                to,
                bytes_per_second: 2_000,
            }),
        ),
        (
            FaultKind::SetClock,
            vec![Fault::SetClock {
                node: 1,
                ahead_ms: 30_000,
            }],
        ),
    ]
}

#[test]
fn throttled_data_arrives_soon_after_the_bandwidth_limit_is_lifted() {
    for end_fault in [
        |world: &mut World| world.inject(&Fault::Widen { from: 0, to: 1 }),
        Stage::heal,
    ] {
        run_scenario(1, |world| {
            for from in [0, 2] {
                world.inject(&Fault::Narrow {
                    from,
                    to: 1,
                    bytes_per_second: 200,
                });
            }
            let observed = world.probe(0).unwrap();
            let job = async move { drop(observed.presence.set("long", &vec![b'x'; 50_000]).await) };
            world.run(0, Box::pin(job));
            advance(world, 2_000);
            assert_eq!(value(world, "n1", "long"), None);
            end_fault(world);
            world.until("it arrives", Duration::from_millis(200), |world| {
                value(world, "n1", "long").is_some()
            });
        });
    }
}

#[test]
#[ignore = "slow"]
fn after_each_kind_of_fault_all_that_run_agree_and_the_fault_was_counted() {
    for (kind, faults) in faults() {
        let run_once = |_: usize| {
            run_scenario(1, |world| {
                for fault in &faults {
                    world.inject(fault);
                }
                write(world, 6_000);
                assert!(
                    fault_count(world, kind) > 0,
                    "{kind:?}: {:?}",
                    Stage::occurred(world)
                );
                Stage::heal(world);
                for node in 0..NODES {
                    world.inject(&Fault::Start { node });
                }
                world.until("all are ready", TIMEOUT, |world| {
                    (0..NODES).all(|n| world.probe(n).is_some_and(|observed| observed.ready))
                });
                world.settle();
                let stopped = matches!(
                    kind,
                    FaultKind::Crash | FaultKind::PowerOff | FaultKind::Leave | FaultKind::Pause
                );
                let min_members = if stopped { 120 } else { 180 };
                assert!(
                    members(world, "n0", "set").len() >= min_members,
                    "{kind:?}: {}",
                    members(world, "n0", "set").len()
                );
                assert!(
                    world.traffic().frames > 100 && world.traffic().datagrams > 100,
                    "{:?}",
                    world.traffic()
                );
                world.trace_hash()
            })
        };
        assert_eq!(run_once(0), run_once(1), "{kind:?}");
    }
}

#[test]
fn an_interrupted_snapshot_is_still_loaded() {
    for seed in seeds(0..2) {
        let mut plan = plan(seed);
        plan.settings.oplog_bytes = 20_000;
        Simulation::of_plan(&plan).run(|world| {
            world.inject(&Fault::Crash { node: 2 });
            world.until("two are ready", TIMEOUT, |world| {
                (0..2).all(|node| world.probe(node).is_some_and(|observed| observed.ready))
            });
            world.on("n0", async |presence| {
                for entry in 0..2_000 {
                    presence
                        .hset("rows", entry.to_string(), "x".repeat(50))
                        .await
                        .unwrap();
                }
            });
            world.settle();
            for from in [0, 1] {
                world.inject(&Fault::BreakSnapshot { from, to: 2 });
            }
            world.inject(&Fault::Start { node: 2 });
            world.until("the third is ready", TIMEOUT, |world| {
                world.probe(2).is_some_and(|observed| observed.ready)
            });
            world.settle();
            assert!(
                fault_count(world, FaultKind::BreakSnapshot) > 0,
                "{:?}",
                Stage::occurred(world)
            );
            assert_eq!(
                world.read("n2", async |presence| presence.hlen("rows").await.unwrap()),
                2_000
            );
        });
    }
}

#[test]
fn a_one_way_cut_is_detected_and_heals() {
    for seed in seeds(0..2) {
        run_scenario(seed, |world| {
            world.inject(&Fault::Cut { from: 0, to: 1 });
            world.until("n1 considers n0 Down or has no link", TIMEOUT, |world| {
                let observed = world.probe(1).unwrap();
                observed.linked.len() < 2
                    || observed
                        .members
                        .iter()
                        .any(|(_, state)| *state == MemberState::Down)
            });
            world.on("n0", async |presence| {
                presence.set("key", "by way of n2").await.unwrap();
            });
            world.until("n1 receives it from n2", TIMEOUT, |world| {
                value(world, "n1", "key").is_some()
            });
            world.inject(&Fault::Mend { from: 0, to: 1 });
            world.settle();
            assert_eq!(fault_count(world, FaultKind::Mend), 1);
            assert!(fault_count(world, FaultKind::Cut) > 0);
        });
    }
}

#[test]
fn a_fault_that_does_not_apply_to_the_nodes_state_does_nothing() {
    run_scenario(1, |world| {
        world.inject(&Fault::Start { node: 0 });
        world.inject(&Fault::Resume { node: 0 });
        world.inject(&Fault::Mend { from: 0, to: 1 });
        world.inject(&Fault::Crash { node: 2 });
        world.inject(&Fault::Crash { node: 2 });
        world.inject(&Fault::Pause { node: 2 });
        world.inject(&Fault::Leave { node: 2 });
        let job = Box::pin(async { panic!("a crashed node ran a job") });
        assert!(!world.run(2, job) && world.probe(2).is_none());
        let once: BTreeSet<_> = Stage::occurred(world).into_iter().collect();
        assert_eq!(once, BTreeSet::from([(FaultKind::Crash, 1)]));
    });
}

#[test]
fn a_paused_process_is_seen_as_paused_and_its_jobs_wait() {
    run_scenario(1, |world| {
        world.inject(&Fault::Pause { node: 1 });
        assert!(world.probe(1).unwrap().paused);
        let presence = world.probe(1).unwrap().presence;
        assert!(world.run(
            1,
            Box::pin(async move { drop(presence.set("key", "late").await) })
        ));
        advance(world, 1_000);
        assert_eq!(value(world, "n1", "key"), None);
        world.inject(&Fault::Resume { node: 1 });
        advance(world, 100);
        assert_eq!(value(world, "n1", "key").as_deref(), Some("late"));
    });
}

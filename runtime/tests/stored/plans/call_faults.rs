//! Plans of versions 3 and 4, which added the faults at calls.
//!
//! `0.1.8/double-count.json` and `0.1.9/double-count.json` are shrunk failures of the program below.
//! `0.1.8/call-faults.json` has both kinds of step of version 3, and `0.1.9/call-faults.json` also that
//! of version 4.

use std::error::Error;

use headcount::{AnyNode, Presence as _};
use headcount_simulations::plan::{Disruption, FaultPlan};
use headcount_simulations::{Exploration, FaultType, reached, signal, with_state};

use crate::fixtures::read;
use crate::nodes::{SECOND, simulation};

#[derive(Default)]
struct DoubleCounts(u32);

/// Counts each game under its own key. With `retries`, it repeats an increment that may have been executed.
async fn count_games(retries: bool) -> Result<(), Box<dyn Error>> {
    let node = AnyNode::from_env().await?;
    node.ready().await?;
    for game in 0..1000 {
        let (atomic, key) = (node.presence().atomic(), format!("{}:{game}", node.name()));
        let mut count = atomic.incr(&key).await;
        while retries && count.is_err() {
            count = atomic.incr(&key).await;
        }
        if count.is_ok_and(|it| it > 1) {
            with_state(|it: &mut DoubleCounts| it.0 += 1);
        }
        reached("a game");
    }
    Ok(signal::ctrl_c().await?)
}

fn games(retries: bool) -> Exploration {
    let simulation = simulation(0, 2).main(move || count_games(retries));
    let exploration = simulation.explore().faults([FaultType::SlowCalls]);
    (exploration.with([FaultType::CallTimeouts]))
        .duration(10 * SECOND)
        .sometimes("a game")
        .at_end("no game counts twice", |_| {
            with_state(|it: &mut DoubleCounts| assert_eq!(it.0, 0, "a double count"));
        })
}

#[test]
fn a_saved_failure_of_version_3_replays_and_its_fix_passes() {
    let mut plan = FaultPlan::from_json(&read("0.1.8/double-count.json")).unwrap();
    games(false).replay(&read("0.1.8/double-count.json"));

    // Shrinking has ended the fault just after the first double count, whose time may shift.
    let [(_, Disruption::CallTimeouts { ms, .. })] = &mut plan.steps[..] else {
        panic!("{plan:?}");
    };
    *ms += 10_000;
    plan.storm_ms += 10_000;
    let failure = games(true).try_replay(&plan.to_json()).unwrap_err();
    assert!(failure.to_string().contains("a double count"), "{failure}");
}

#[test]
fn each_kind_of_step_of_version_3_is_read_whole() {
    let plan = FaultPlan::from_json(&read("0.1.8/call-faults.json")).unwrap();
    assert_eq!([plan.seed, plan.storm_ms], [5, 10_000]);
    let steps = [
        (
            0,
            Disruption::SlowCalls {
                node: 1,
                ms: 4047,
                seed: 2_500_589_555,
            },
        ),
        (
            8104,
            Disruption::CallTimeouts {
                node: 0,
                ms: 8623,
                seed: 3_933_412_096,
            },
        ),
    ];
    assert_eq!(plan.steps, steps);
    let types = [FaultType::SlowCalls, FaultType::CallTimeouts];
    assert!(types.iter().all(|it| FaultType::CALL_FAULTS.contains(it)));
    games(false).replay(&read("0.1.8/call-faults.json"));
}

#[test]
fn a_saved_failure_of_version_4_replays_and_its_fix_passes() {
    let mut plan = FaultPlan::from_json(&read("0.1.9/double-count.json")).unwrap();
    games(false).replay(&read("0.1.9/double-count.json"));

    // Shrinking has ended the fault just after the first double count, whose time may shift.
    let [(_, Disruption::FailedCalls { ms, .. })] = &mut plan.steps[..] else {
        panic!("{plan:?}");
    };
    *ms += 10_000;
    plan.storm_ms += 10_000;
    let failure = games(true).try_replay(&plan.to_json()).unwrap_err();
    assert!(failure.to_string().contains("a double count"), "{failure}");
}

#[test]
fn each_kind_of_step_of_version_4_is_read_whole() {
    let plan = FaultPlan::from_json(&read("0.1.9/call-faults.json")).unwrap();
    assert_eq!([plan.seed, plan.storm_ms], [260, 10_000]);
    let steps = [
        (
            0,
            Disruption::SlowCalls {
                node: 0,
                ms: 4308,
                seed: 2_651_138_681,
            },
        ),
        (
            1978,
            Disruption::CallTimeouts {
                node: 0,
                ms: 6157,
                seed: 182_689_708,
            },
        ),
        (
            8981,
            Disruption::FailedCalls {
                node: 1,
                ms: 1019,
                seed: 4_260_540_238,
            },
        ),
    ];
    assert_eq!(plan.steps, steps);
    games(false).replay(&read("0.1.9/call-faults.json"));
}

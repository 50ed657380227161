//! What the release added to the simulator, and two plans of version 3 that [`write`] saved under it.
//! Never write them anew.
//!
//! `stored/double-count.json` is a shrunk failure, and `stored/call-faults.json` has both kinds of step
//! that version 3 added. A later release may shift the timing of a run, so no test depends on that.

use std::error::Error;
use std::fs;

use headcount::{AnyNode, Presence as _};
use headcount_simulations::plan::{Disruption, FaultPlan};
use headcount_simulations::signal::unix::SignalKind;
use headcount_simulations::{Exploration, FaultType, Simulation, reached, signal, with_state};

use super::{MAX_LINGER, SECOND, TIMEOUT, stored};

#[derive(Default)]
struct DoubleCounts(u32);

fn simulation() -> Simulation {
    Simulation::new(0).nodes(2).tick(SECOND / 50)
}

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
    let simulation = simulation().main(move || count_games(retries));
    let exploration = simulation.explore().faults([FaultType::SlowCalls]);
    (exploration.with([FaultType::CallTimeouts]))
        .duration(10 * SECOND)
        .sometimes("a game")
        .at_end("no game counts twice", |_| {
            with_state(|it: &mut DoubleCounts| assert_eq!(it.0, 0, "a double count"));
        })
}

pub(super) fn write() {
    let failure = games(true).try_run(0..20).unwrap_err();
    fs::write(stored("double-count.json"), failure.plan.unwrap().to_json()).unwrap();

    let mut plans = (0..100).map(|seed| games(false).plan(seed));
    let plan = plans.find(|plan| {
        use Disruption::{CallTimeouts, SlowCalls};
        matches!(plan.steps[..], [(_, SlowCalls { .. }), (1.., CallTimeouts { .. })])
    });
    fs::write(stored("call-faults.json"), plan.unwrap().to_json()).unwrap();
}

fn read(name: &str) -> String {
    fs::read_to_string(stored(name)).unwrap()
}

#[test]
fn a_saved_failure_replays_and_its_fix_passes() {
    let mut plan = FaultPlan::from_json(&read("double-count.json")).unwrap();
    games(false).replay(&read("double-count.json"));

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
fn each_new_kind_of_saved_step_is_read_whole() {
    let plan = FaultPlan::from_json(&read("call-faults.json")).unwrap();
    assert_eq!([plan.seed, plan.storm_ms], [5, 10_000]);
    let steps = [
        (0, Disruption::SlowCalls { node: 1, ms: 4047, seed: 2_500_589_555 }),
        (8104, Disruption::CallTimeouts { node: 0, ms: 8623, seed: 3_933_412_096 }),
    ];
    assert_eq!(plan.steps, steps);
    let types = [FaultType::SlowCalls, FaultType::CallTimeouts];
    assert!(types.iter().all(|it| FaultType::CALL_FAULTS.contains(it)));
    games(false).replay(&read("call-faults.json"));
}

/// Seats a player who is named after the server, until a signal arrives.
async fn serve_a_player() -> std::process::ExitCode {
    let mut terminate = signal::unix::signal(SignalKind::terminate()).unwrap();
    let node = AnyNode::from_env().await.unwrap();
    node.ready().await.unwrap();
    let table = node.roster::<()>("table").linger(MAX_LINGER);
    let _seat = table.track(node.name(), &()).await.unwrap();
    terminate.recv().await;
    node.leave().await.unwrap();
    std::process::ExitCode::SUCCESS
}

#[test]
fn a_program_leaves_at_a_signal_and_its_player_lingers() {
    simulation().main(serve_a_player).run(|world| {
        world.start_all();
        world.run_for(5 * SECOND);
        world.leave("n1");
        world.run_for(10 * SECOND);
        let table = world.node("n0").roster::<()>("table");
        assert_eq!(world.on("n0", async move |_| table.count().await), Ok(2));
    });
}

#[test]
fn a_path_that_drops_large_packets_holds_a_large_value_until_it_heals() {
    simulation().run(|world| {
        world.start_all();
        world.settle();
        world.drop_large_packets("n0", "n1");
        // Random bytes stay large if a later release compresses them.
        let random = |it: u32| xxhash_rust::xxh3::xxh3_64(&it.to_le_bytes()) as u8;
        let map = Vec::from_iter((0..5000).map(random));
        let written = world.on("n0", async move |it| it.set("map", map).await);
        assert_eq!(written, Ok(()));
        world.run_for(SECOND);
        assert_eq!(world.read("n1", async |it| it.exists("map").await), Ok(0));
        world.heal();
        world.until("n1 has the map", TIMEOUT, |world| {
            world.read("n1", async |it| it.exists("map").await) == Ok(1)
        });
    });
}

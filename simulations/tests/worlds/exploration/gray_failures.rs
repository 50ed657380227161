//! Flapping links, stalling disks and starved processes.

use std::time::Duration;

use headcount::Presence as _;
use headcount::membership::MemberState;
use headcount_simulations::plan::{Disruption, FaultPlan};
use headcount_simulations::{FaultType, Simulation, World, with_state};

use crate::inspect::{secs, value};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn with_disks(nodes: usize) -> Simulation {
    Simulation::new(1)
        .nodes(nodes)
        .configure(|config| config.data_dir = Some("data".into()))
}

/// How long a write takes from `n0` to `n1`.
fn replication_time(world: &mut World, key: &'static str) -> Duration {
    world.on("n0", async move |it| it.set(key, "v").await.unwrap());
    world.until("n1 has it", secs(10), |world| {
        value(world, "n1", key).is_some()
    })
}

#[test]
fn a_flapping_link_holds_traffic_back_in_each_period_until_it_is_healed() {
    Simulation::new(1).run(|world| {
        world.start_all();
        world.settle();
        let start = world.now();
        world.flap_link("n0", secs(1), secs(3));
        for (period, key) in [(1, "a"), (2, "b")] {
            assert!(!world.is_connected("n0", "n1") && world.is_connected("n1", "n2"));
            assert!((ms(900)..secs(2)).contains(&replication_time(world, key)));
            world.run_for((start + secs(3) * period).saturating_sub(world.now()));
        }
        world.heal();
        world.run_for(secs(3));
        assert!(replication_time(world, "c") < ms(100));
    });
}

#[test]
fn a_link_that_comes_up_ends_neither_a_partition_nor_the_outage_of_another_link() {
    Simulation::new(1).nodes(4).run(|world| {
        world.cut("n0", "n1");
        world.flap_link("n0", secs(1), secs(4));
        world.flap_link("n2", secs(2), secs(4));
        world.run_for(ms(1500));
        let connected = ["n1", "n2", "n3"].map(|it| world.is_connected("n0", it));
        assert_eq!(connected, [false, false, true]);
        world.flap_link("n2", Duration::ZERO, Duration::ZERO);
        assert!(world.is_connected("n0", "n2"));
    });
}

#[test]
fn a_stalling_disk_delays_a_save_until_the_outage_ends() {
    let save_time = |world: &mut World| {
        let (node, before) = (world.node("n0"), world.now());
        world.on("n0", async move |presence| {
            presence.incr("k").await.unwrap();
            node.save(1, secs(10)).await.unwrap();
        });
        world.now().saturating_sub(before)
    };
    with_disks(1).run(|world| {
        world.start_all();
        world.stall_disk("n0", secs(2), secs(5));
        assert!((secs(2)..secs(3)).contains(&save_time(world)));
        assert!(save_time(world) < secs(1));
        world.stall_disk("n0", secs(2), secs(5));
        world.stall_disk("n0", Duration::ZERO, Duration::ZERO);
        assert!(save_time(world) < secs(1));
    });
}

#[test]
fn a_starved_process_runs_for_its_share_of_the_time_and_stays_up() {
    let simulation = Simulation::new(1).node(async |server| {
        while server.name() == "n0" {
            tokio::time::sleep(ms(10)).await;
            with_state(|turns: &mut u32| *turns += 1);
        }
        Ok(())
    });
    let turns_in_8_s = |world: &mut World| {
        with_state(|turns: &mut u32| *turns = 0);
        for _ in 0..80 {
            world.run_for(ms(100));
            assert_eq!(world.state_of("n0", "n1"), Some(MemberState::Up));
        }
        with_state(|turns: &mut u32| *turns)
    };
    simulation.run(|world| {
        world.start_all();
        world.settle();
        world.starve("n0", ms(380), ms(400));
        assert!((20..=60).contains(&turns_in_8_s(world)));
        world.starve("n0", Duration::ZERO, Duration::ZERO);
        assert!(turns_in_8_s(world) > 700);
    });
}

#[test]
fn an_exploration_has_gray_failures_only_if_it_asks_for_them() {
    let is_gray = |(_, step): &(u64, Disruption)| {
        matches!(
            step,
            Disruption::FlapLink { .. } | Disruption::StallDisk { .. } | Disruption::Starve { .. }
        )
    };
    let ordinary = with_disks(3).explore();
    let gray = with_disks(3)
        .explore()
        .with(FaultType::GRAY_FAILURES.iter().copied());
    assert!(!(0..50).any(|seed| ordinary.plan(seed).steps.iter().any(is_gray)));
    assert!((0..50).any(|seed| gray.plan(seed).steps.iter().any(is_gray)));
    for plan in (0..50).map(|seed| gray.plan(seed)) {
        assert_eq!(FaultPlan::from_json(&plan.to_json()), Ok(plan));
    }
}

#[test]
fn the_gray_failures_of_a_plan_end_on_time_or_with_all_faults() {
    let plan = r#"{"version": 2, "seed": 1, "storm_ms": 9000, "steps": [
        [5000, {"flap_link": {"node": 0, "outage_ms": 500, "period_ms": 900, "ms": 2000}}],
        [5000, {"stall_disk": {"node": 1, "outage_ms": 500, "period_ms": 900, "ms": 3000}}],
        [5000, {"starve": {"node": 1, "outage_ms": 99, "period_ms": 100, "ms": 99000}}]]}"#;
    let exploration = with_disks(2).tick(ms(20)).explore();
    let failure = exploration
        .at_end("the timeline", |_| panic!())
        .try_replay(plan);
    let report = failure.unwrap_err().to_string();
    for (time, expected) in [
        ("5.0", "n0 has a link that is down for 500ms in every 900ms"),
        ("7.0", "n0 has a stable link again"),
        ("8.0", "n1 has a disk that no longer stalls"),
        ("9.0", "n1 is no longer starved"),
    ] {
        let is_match = |line: &str| line.trim().starts_with(time) && line.ends_with(expected);
        assert!(report.lines().any(is_match), "{expected}: {report}");
    }
}

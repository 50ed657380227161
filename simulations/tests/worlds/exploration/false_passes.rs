//! Ways in which a broken server could pass.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime};

use headcount::config::Layers;
use headcount_simulations::net::TcpStream;
use headcount_simulations::{Exploration, Simulation, reached, with_state};
use tokio::time::sleep;

use crate::actors::guild::{Order, guilds};
use crate::inspect::secs;
use crate::simulator::servers::panic_message;

#[test]
fn a_panic_that_the_node_survives_fails_an_exploration_or_a_strict_run() {
    let simulation = || {
        Simulation::new(1)
            .nodes(1)
            .tick(secs(1) / 10)
            .node(async |server| {
                let guilds = guilds::<false>(server.node());
                let _hosting = guilds.host().await?;
                guilds.create("a").await?.tell(Order::Panic)?;
                std::future::pending().await
            })
    };
    let run = |simulation: Simulation| {
        simulation.run(|world| {
            world.start_all();
            world.run_for(secs(2));
        });
    };
    let explore = |simulation: Simulation| {
        simulation
            .explore()
            .faults([])
            .duration(secs(10))
            .try_run(0..1)
    };
    explore(simulation().expect_panics()).unwrap();
    run(simulation());
    for message in [
        explore(simulation()).unwrap_err().to_string(),
        panic_message(|| run(simulation().fail_on_panics())),
    ] {
        assert!(
            message.contains("panicked on n0: as ordered") && message.contains("guild.rs"),
            "{message}"
        );
    }
}

#[test]
fn a_pause_stops_spawned_tasks_but_not_their_clock() {
    let simulation = Simulation::new(1).nodes(1).node(async |server| {
        server.node().ready().await?;
        tokio::spawn(async {
            let start = Instant::now();
            loop {
                sleep(secs(1)).await;
                with_state(|ticks: &mut Vec<u64>| ticks.push(start.elapsed().as_secs()));
            }
        });
        Ok(())
    });
    simulation.run(|world| {
        world.start_all();
        world.run_for(secs(3) / 2);
        world.pause("n0");
        world.run_for(secs(5));
        world.resume("n0");
        world.run_for(secs(3) / 2);
        with_state(|ticks: &mut Vec<u64>| assert_eq!(*ticks, [1, 6, 7]));
    });
}

#[test]
fn the_clocks_of_std_are_virtual_only_inside_a_process() {
    let real = SystemTime::now() - secs(3600);
    Simulation::new(1).nodes(1).tick(secs(1)).run(|world| {
        world.start_all();
        let before = world.on("n0", async move |_| {
            let before = (Instant::now(), SystemTime::now());
            sleep(secs(50) / 1000).await;
            assert_eq!(
                [before.0.elapsed(), before.1.elapsed().unwrap()],
                [secs(50) / 1000; 2]
            );
            assert_eq!(Instant::now(), tokio::time::Instant::now().into_std());
            assert!(before.1 < real && std::thread::spawn(SystemTime::now).join().unwrap() > real);
            before
        });
        assert!(SystemTime::now() > real);
        world.set_clock("n0", 60_000);
        world.on("n0", async move |_| {
            assert_eq!(before.1.elapsed().unwrap(), before.0.elapsed() + secs(60));
        });
    });
}

#[test]
fn the_shipped_configuration_file_forms_one_cluster() {
    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../examples/deploy");
    let keys = concat!(env!("CARGO_TARGET_TMPDIR"), "/simulated.key");
    std::fs::write(keys, headcount::config::ClusterKey::generate().to_base64()).unwrap();
    let mut real = Layers::new()
        .file(format!("{deploy}/headcount.toml"))
        .unwrap()
        .environment([("HEADCOUNT_KEYS_FILE".into(), keys.into())])
        .unwrap()
        .finish()
        .unwrap();
    real.resp.acl_file = Some(format!("{deploy}/users.acl").into());
    let message = panic_message(|| {
        Simulation::new(1)
            .configure(|config| *config = real.clone())
            .run(|_| ());
    });
    assert!(
        message.contains(r#"Simulation::of(["node-1", "node-2", "node-3"])"#),
        "{message}"
    );
    for seeds in [
        vec!["127.0.0.1:7946-7948".to_owned()],
        vec!["game.internal:7946".to_owned()],
        vec![],
    ] {
        real.seeds = seeds;
        Simulation::of(&real.voters)
            .configure(|config| *config = real.clone())
            .run(|world| {
                world.start_all();
                world.settle();
            });
    }
}

const EMPTY_PLAN: &str = r#"{"version": 1, "seed": 1, "storm_ms": 9000, "steps": []}"#;

fn one_node() -> Simulation {
    Simulation::new(0).nodes(1).tick(secs(1) / 2)
}

#[track_caller]
fn assert_fails(exploration: Exploration, expected: &str) {
    let exploration = exploration.faults([]).duration(secs(10));
    for outcome in [
        exploration.try_run(0..1),
        exploration.try_replay(EMPTY_PLAN),
    ] {
        let report = outcome.unwrap_err().to_string();
        assert!(report.contains(expected), "{report}");
    }
}

#[test]
fn a_server_must_leave_after_its_shutdown_signal() {
    let simulation = one_node().node(async |server| {
        server.shutdown_signal().await;
        Ok(())
    });
    let exploration = simulation
        .explore()
        .at_end("a deploy", |world| drop(world.leave("n0")));
    assert_fails(exploration, "its node has not left");
}

#[test]
fn a_property_cannot_check_a_state_of_the_wrong_type() {
    let simulation = one_node().node(async |_| {
        with_state(|errors: &mut u32| *errors += 1);
        Ok(())
    });
    let exploration = simulation.explore().always("no errors", |_| {
        with_state(|errors: &mut u64| assert_eq!(*errors, 0));
    });
    assert_fails(exploration, "with `u32`, and now with `u64`");
}

#[test]
fn clients_must_reach_a_server() {
    let simulation = one_node().clients(1, async |client| {
        drop(TcpStream::connect(client.any_server(4000)).await);
        Ok(())
    });
    assert_fails(simulation.explore(), "no client has reached a server");
}

#[test]
fn a_real_socket_is_reported_with_its_replacement() {
    let simulation = one_node().node(async |_| {
        tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        Ok(())
    });
    assert_fails(simulation.explore(), "use `headcount_simulations::net`");
}

#[test]
fn a_replay_must_reach_one_of_the_situations() {
    let exploration = || {
        let simulation = one_node().node(async |_| {
            reached("a start");
            Ok(())
        });
        simulation.explore().sometimes("a sale")
    };
    assert_fails(exploration(), r#"were reached: {"a start"}"#);
    exploration().sometimes("a start").replay(EMPTY_PLAN);
    let failure = exploration().try_replay("plan.json").unwrap_err();
    assert!(failure.to_string().contains("include_str!"));
}

#[test]
fn a_failure_of_only_the_repeated_seed_is_reported() {
    let has_run = AtomicBool::new(false);
    let exploration = one_node().explore().faults([]).duration(secs(10));
    let exploration = exploration.at_end("it is the first run", move |_| {
        assert!(!has_run.swap(true, Ordering::Relaxed));
    });
    let report = exploration.try_run(0..1).unwrap_err().to_string();
    assert!(report.contains("only in its second run"), "{report}");
}

//! A whole program under `main`: how it gets its node, and how its process ends.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use headcount::{AnyNode, HomeRequires, Node};
use headcount_simulations::plan::{Disruption, Fault};
use headcount_simulations::signal::unix::{SignalKind, signal};
use headcount_simulations::{Exploration, FaultType, Simulation, signal as signals, with_state};
use tokio::time::sleep;

use crate::inspect::secs;

type MainResult = Result<(), Box<dyn Error>>;

fn simulation() -> Simulation {
    Simulation::new(0).tick(Duration::from_millis(50))
}

fn briefly(simulation: Simulation) -> Exploration {
    simulation.explore().faults([]).duration(secs(10))
}

#[track_caller]
fn assert_fails(simulation: Simulation, expected: &[&str]) {
    let report = briefly(simulation).try_run(0..1).unwrap_err().to_string();
    assert!(expected.iter().all(|it| report.contains(it)), "{report}");
}

async fn sees_nobody_else() -> MainResult {
    let node = AnyNode::from_env().await?;
    node.ready().await?;
    let lobby = node.roster::<()>("lobby");
    let _me = lobby.track(node.name(), &()).await?;
    let mut updates = lobby.watch().await?;
    while let Some(update) = updates.recv().await {
        assert!(update.count <= 1, "{} has company", node.name());
    }
    Ok(())
}

#[test]
fn a_program_gets_the_simulated_node_so_a_false_assertion_fails() {
    assert_fails(simulation().main(sees_nobody_else), &["has company"]);
    assert_fails(simulation().node(|_| sees_nobody_else()), &["has company"]);
}

#[test]
fn a_program_can_return_any_error_that_a_real_main_can() {
    type Sendable = Box<dyn Error + Send + Sync>;
    let sendable = async || Err::<(), Sendable>("no \"table\"".into());
    assert_fails(simulation().main(sendable), &["no \"table\""]);
    let only_debug = async || Err::<(), _>(Some(404));
    assert_fails(simulation().main(only_debug), &["Some(404)"]);
}

#[test]
fn the_machine_supplies_the_name_the_addresses_and_the_directory() {
    let simulation = simulation().configure(|config| config.data_dir = Some("simulated".into()));
    let program = async || -> MainResult {
        let builder = Node::builder("game").listen("127.0.0.1:1").seeds(["db:2"]);
        let node = builder.data_dir("real").start().await?;
        with_state(|names: &mut Vec<String>| names.push(node.me().node.to_string()));
        std::future::pending().await
    };
    simulation.main(program).run(|world| {
        world.start_all();
        world.settle();
        let mut names = with_state(|names: &mut Vec<String>| names.clone());
        names.sort();
        assert_eq!(names, ["n0", "n1", "n2"]);
    });
}

async fn start() {
    drop(AnyNode::from_env().await);
}

#[test]
fn a_refused_start_fails_the_run_with_its_remedy_even_if_the_error_is_ignored() {
    let twice = async || {
        start().await;
        start().await;
    };
    let other_settings = async || {
        let builder = Node::builder("game").home_requires(HomeRequires::Any);
        drop(builder.data_dir("data").start().await);
    };
    let redis = async || {
        drop(
            Node::builder("game")
                .redis("redis://127.0.0.1:1")
                .start()
                .await,
        );
    };
    let job = async || tokio::task::spawn_blocking(|| headcount::block_on(start())).await;
    let supervised = || simulation().restart_on_error(secs(1));
    let client = async |_| {
        start().await;
        Ok(())
    };
    let service = async |_| {
        start().await;
        Ok(())
    };
    for (simulation, expected) in [
        (
            supervised().main(twice),
            &["a second node", "Clone the first"][..],
        ),
        (
            supervised().main(other_settings),
            &["home_requires", "data_dir", "`Simulation::configure`"],
        ),
        (
            supervised().main(redis),
            &["cannot connect to Redis", "`AnyNode::from_env`"],
        ),
        (
            supervised().main(job),
            &["`spawn_blocking` job", "in a task of the server"],
        ),
        (
            simulation().clients(1, client),
            &["c0 has tried to start a node", "simulations::net"],
        ),
        (
            simulation().service("db", service),
            &["db has tried to start a node"],
        ),
        (simulation().main(async || ()), &["has started no node"]),
        (
            simulation().main(std::future::pending::<()>),
            &["has started no node"],
        ),
    ] {
        assert_fails(simulation, expected);
    }
    let in_a_property = briefly(simulation()).at_end("a start", |_| headcount::block_on(start()));
    let report = in_a_property.try_run(0..1).unwrap_err().to_string();
    assert!(report.contains("`World::node`"), "{report}");
}

#[test]
fn the_usual_obstacles_in_a_main_name_their_remedies() {
    let nested = async || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        Box::leak(Box::new(runtime)).block_on(async {});
    };
    assert_fails(
        simulation().main(nested),
        &["cfg_attr(not(test), tokio::main)"],
    );
    assert_fails(
        simulation().main(tokio::signal::ctrl_c),
        &["`headcount_simulations::signal`"],
    );
    assert_fails(
        simulation().main(async || ExitCode::FAILURE),
        &["it returned ExitCode"],
    );
}

#[test]
fn a_program_that_returns_ends_its_process_and_starts_again() {
    let program = async || -> MainResult {
        let node = AnyNode::from_env().await?;
        node.ready().await?;
        with_state(|starts: &mut u32| *starts += 1);
        sleep(secs(3)).await;
        Ok(node.leave().await?)
    };
    simulation().nodes(1).main(program).run(|world| {
        world.start_all();
        world.until("it has exited", secs(4), |world| world.running().is_empty());
        let down = world.until("it runs again", secs(2), |world| {
            !world.running().is_empty()
        });
        assert!(down >= Duration::from_millis(900));
        world.until("it is ready", secs(20), |world| world.is_ready("n0"));
        world.step();
        assert_eq!(with_state(|starts: &mut u32| *starts), 2);
    });
}

#[test]
fn a_shutdown_signal_kills_a_program_unless_it_is_handled() {
    let program = async || -> MainResult {
        let node = AnyNode::from_env().await?;
        match &*node.name() {
            "n0" => signals::ctrl_c().await?,
            "n1" => signal(SignalKind::terminate())?.recv().await.unwrap(),
            _ => signal(SignalKind::hangup())?.recv().await.unwrap(),
        }
        with_state(|left: &mut Vec<String>| left.push(node.name()));
        Ok(node.leave().await?)
    };
    simulation().nodes(4).main(program).run(|world| {
        world.start_all();
        world.settle();
        for name in ["n0", "n1", "n2"] {
            world.leave(name);
        }
        world.run_for(secs(3));
        assert_eq!(
            with_state(|left: &mut Vec<String>| left.clone()),
            ["n0", "n1"]
        );
        assert_eq!(world.running(), ["n3"]);
        let states = ["n0", "n1", "n2"].map(|it| world.state_of(it, "n3"));
        assert_eq!(
            states,
            [None, None, Some(headcount::membership::MemberState::Down)]
        );
    });
    assert!(headcount::block_on(signals::ctrl_c()).is_err());
}

#[test]
fn every_fourth_seed_outlasts_held_messages_unless_the_faults_or_the_duration_are_set() {
    let explore = || simulation().main(sees_nobody_else).explore();
    for seed in 0..12 {
        let plan = explore()
            .with(FaultType::GRAY_FAILURES[..1].to_vec())
            .plan(seed);
        let time_of = |is_wanted: fn(&Fault) -> bool| {
            let has_it =
                |it: &Disruption| matches!(it, Disruption::Faults(faults) if is_wanted(&faults[0]));
            plan.steps.iter().find(|(_, it)| has_it(it)).unwrap().0
        };
        assert_eq!(plan.storm_ms, if seed % 4 == 3 { 70_000 } else { 40_000 });
        if seed % 4 == 3 {
            let cut_at = time_of(|it| matches!(it, Fault::Cut { .. }));
            assert_eq!(
                time_of(|it| matches!(it, Fault::Mend { .. })),
                cut_at + 50_000
            );
        }
    }
    for exploration in [
        explore().duration(secs(40)),
        explore().faults([FaultType::Partitions]),
        explore().without([FaultType::Partitions]),
        simulation().nodes(1).main(sees_nobody_else).explore(),
    ] {
        assert_eq!(exploration.plan(3).storm_ms, 40_000);
    }
}

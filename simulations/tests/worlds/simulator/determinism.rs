//! Determinism: the same seed gives the same history.
//!
//! The scenario has commands of every type on three nodes, a partition with writes on both sides, a
//! crash and a restart. It runs twice in one process, in two processes, and with another seed. The
//! final state is also checked, so that a scenario in which nothing happens cannot pass.

use std::process::Command;

use headcount::Presence;
use headcount::membership::MemberState;
use headcount_simulations::{Kind, Simulation, Trace, World};

use crate::inspect::{TIMEOUT, drain_messages, field, members, owned_entries, set, value};

/// Passes the seed to the subprocess that prints its trace.
const SEED_VARIABLE: &str = "HEADCOUNT_TEST_SEED";

const OFFSET_VARIABLE: &str = "HEADCOUNT_SIMULATION_OFFSET";

const NAMES: [&str; 3] = ["a", "b", "c"];

fn history(seed: u64) -> Trace {
    Simulation::of(NAMES).seed(seed).run(|world| {
        world.start_all();
        world.settle();
        write(world, 1);
        let mut chat = world.on("c", async |presence| {
            presence.subscribe("chat").await.unwrap()
        });
        world.on("a", async |presence| {
            presence.publish("chat", "hello").await.unwrap()
        });
        world.settle();
        let mut messages = Vec::new();
        world.until("c receives a's message", TIMEOUT, |_| {
            messages.extend(drain_messages(&mut chat));
            messages == ["hello"]
        });

        world.partition(&["a"], &["b", "c"]);
        write(world, 2);
        world.until("both sides consider each other Down", TIMEOUT, |world| {
            world.state_of("b", "a") == Some(MemberState::Down)
                && world.state_of("a", "c") == Some(MemberState::Down)
        });
        world.heal();
        world.settle();

        let first_c = world.node("c").me();
        world.crash("c");
        world.on("a", async |presence| {
            presence.incrby("games", 100).await.unwrap()
        });
        world.start("c");
        world.settle();

        let second_c = world.node("c").me();
        assert!(second_c.incarnation > first_c.incarnation);
        world.until("the entries of the first c are dropped", TIMEOUT, |world| {
            NAMES
                .iter()
                .all(|node| owned_entries(world, node, first_c.origin()) == 0)
        });
        assert_final_state(world);
        world.trace()
    })
}

/// Every node writes shared entries of each type, increments counters, and owns an entry.
fn write(world: &mut World, round: i64) {
    for (number, name) in (1..).zip(NAMES) {
        world.on(name, async move |presence| {
            presence
                .sadd("lobby", format!("{name}{round}"))
                .await
                .unwrap();
            presence
                .hset("rooms", name, format!("round {round}"))
                .await
                .unwrap();
            presence
                .set(format!("greeting:{name}"), format!("hello {round}"))
                .await
                .unwrap();
            presence.incrby("games", number * round).await.unwrap();
            presence
                .hincrby("scores", "all", 10 * number)
                .await
                .unwrap();
            presence.owned().sadd("online", name).await.unwrap();
        });
    }
}

fn assert_final_state(world: &World) {
    assert!(world.is_settled(), "{world:?}");
    for node in NAMES {
        assert_eq!(
            members(world, node, "lobby"),
            set(&["a1", "a2", "b1", "b2", "c1", "c2"]),
            "on {node}"
        );
        assert_eq!(
            members(world, node, "online"),
            set(&["a", "b"]),
            "on {node}: c has not come online again"
        );
        assert_eq!(
            field(world, node, "rooms", "c").as_deref(),
            Some("round 2"),
            "on {node}"
        );
        assert_eq!(
            value(world, node, "greeting:a").as_deref(),
            Some("hello 2"),
            "on {node}"
        );
        let games = (1 + 2 + 3) + 2 * (1 + 2 + 3) + 100;
        assert_eq!(
            value(world, node, "games"),
            Some(games.to_string()),
            "on {node}"
        );
        assert_eq!(
            field(world, node, "scores", "all").as_deref(),
            Some("120"),
            "on {node}"
        );
    }
}

#[test]
fn one_seed_gives_one_history_and_another_seed_another() {
    let (first, second) = (history(1), history(1));
    assert_eq!(first.first_difference(&second), None);
    assert_ne!(first.hash(), history(2).hash());

    // Check that the trace contains real activity.
    let count = |kind| {
        first
            .events()
            .iter()
            .filter(|event| event.kind == kind)
            .count()
    };
    assert!(
        count(Kind::Datagram) > 100 && count(Kind::Segment) > 100,
        "{} events",
        first.events().len()
    );
    assert!(count(Kind::Connected) > 0 && count(Kind::Accepted) > 0 && count(Kind::Closed) > 0);
}

#[test]
fn two_processes_give_the_same_history() {
    for seed in [3, 4] {
        let here = format!("{:016x}", history(seed).hash());
        assert_eq!(hash_in_subprocess(seed, None), here, "seed {seed}");
    }
}

#[test]
fn the_offset_is_added_to_the_seed() {
    assert_eq!(
        hash_in_subprocess(3, Some(1000)),
        hash_in_subprocess(1003, Some(0))
    );
}

#[test]
fn a_failure_is_replayed_with_its_offset_and_an_invalid_offset_is_refused() {
    const NAME: &str = "simulator::determinism::a_failure_is_replayed_with_its_offset_and_an_invalid_offset_is_refused";
    if std::env::var_os(SEED_VARIABLE).is_some() {
        Simulation::new(1).run(|_| panic!("it fails on purpose"));
    }
    let report = |offset| {
        let output = Command::new(std::env::current_exe().unwrap())
            .args([NAME, "--exact", "--include-ignored", "--nocapture"])
            .envs([(SEED_VARIABLE, "1"), (OFFSET_VARIABLE, offset)])
            .env_remove("CARGO_PKG_NAME")
            .output();
        String::from_utf8(output.unwrap().stderr).unwrap()
    };
    let command = format!(
        "{OFFSET_VARIABLE}=77 HEADCOUNT_SIMULATION_SEEDS=1 cargo test {NAME} -- --include-ignored"
    );
    assert!(report("77").contains(&command), "{}", report("77"));
    assert!(report("-1").contains("is \"-1\": expected a number"));
}

/// Memory addresses differ between processes, and a history must not depend on them.
fn hash_in_subprocess(seed: u64, offset: Option<u64>) -> String {
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            "simulator::determinism::a_history_is_printed",
            "--exact",
            "--ignored",
            "--nocapture",
        ])
        .env(SEED_VARIABLE, seed.to_string())
        .envs(offset.map(|it| (OFFSET_VARIABLE, it.to_string())))
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let hash = printed
        .lines()
        .find_map(|line| line.split_once("trace "))
        .map(|(_, hash)| hash.to_owned());
    hash.unwrap_or_else(|| {
        panic!(
            "no trace in {printed}{}",
            String::from_utf8_lossy(&output.stderr)
        )
    })
}

#[test]
#[ignore = "the other process of two_processes_give_the_same_history"]
fn a_history_is_printed() {
    let seed = std::env::var(SEED_VARIABLE).unwrap().parse().unwrap();
    println!("trace {:016x}", history(seed).hash());
}

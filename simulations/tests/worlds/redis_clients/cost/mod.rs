//! A command costs what it touches: if it is O(1) or O(log n) in Redis, its work here does not grow
//! with its collection.
//!
//! Work is the number of entries that all nodes visit, so it includes replication, the undo of a
//! round, and the updates of indexes and watchers.

mod cases;

use std::any::Any;
use std::collections::BTreeSet;
use std::time::Duration;

use headcount::config::RespMode;
use headcount::{Presence as _, Watching as _};
use headcount_presence::internal::visited_entries;
use headcount_simulations::{Simulation, World};
use tokio::time::sleep;

use self::cases::{CONSTANT, LINEAR, UNMEASURED};
use super::connection::{Connection, call};

const NODES: [&str; 2] = ["n0", "n1"];
const KEYS: [&str; 5] = ["hash", "set", "list", "zset", "stream"];

/// The sizes of the collections. Both are beyond the representations for small keys.
const SMALL: usize = 150;
const LARGE: usize = 1000;

/// Scans and samples vary by a few segments of a hash table.
const TOLERANCE: u64 = 200;

/// The cheapest repetition counts, because background work may coincide with the others.
const REPETITIONS: usize = 3;

/// Long enough for a write to reach the other node and its watchers.
const REPLICATION: Duration = Duration::from_millis(6);

#[test]
fn every_command_has_a_case() {
    simulation(RespMode::Primary).run(|world| {
        world.start_all();
        let commands = [CONSTANT, LINEAR].map(|it| it.split([';', '\n']));
        let known: BTreeSet<String> = (commands.into_iter().flatten())
            .filter_map(|command| command.split_whitespace().next())
            .chain(UNMEASURED.iter().flat_map(|it| it.split(' ')))
            .map(str::to_lowercase)
            .collect();
        let mut missing = call(world, "n0", "COMMAND LIST").unwrap();
        assert!(missing.len() > 150);
        missing.retain(|name| !known.contains(name));
        assert_eq!(missing, [""; 0], "add these commands to cases.rs");
    });
}

#[test]
#[ignore = "slow"]
fn no_cheap_command_grows_in_local_mode() {
    check(RespMode::Local);
}

#[test]
#[ignore = "slow"]
fn no_cheap_command_grows_in_primary_mode() {
    check(RespMode::Primary);
}

#[test]
fn the_rust_api_reads_the_tail_of_a_list_without_passing_its_head() {
    Simulation::new(0).nodes(1).run(|world| {
        world.start_all();
        world.on("n0", async |presence| {
            for element in 0..LARGE {
                presence.rpush("list", element).await.unwrap();
            }
        });
        let before = visited_entries();
        let tail = world.read("n0", async |it| it.lrange("list", -3, -2).await);
        assert!(visited_entries() - before < 10);
        assert_eq!(tail.unwrap(), ["997", "998"]);
    });
}

fn simulation(mode: RespMode) -> Simulation {
    Simulation::of(NODES)
        .tick(Duration::from_millis(1))
        .latency(Duration::from_millis(1)..Duration::from_millis(2))
        .configure(|config| {
            config.resp.listen = Some("127.0.0.1:6379".to_owned());
            config.resp.mode = mode;
            config.set_cluster_size(NODES.len());
        })
}

/// The linear commands must grow, which shows that work is counted.
fn check(mode: RespMode) {
    let linear = expand(LINEAR);
    let cases = [expand(CONSTANT), linear.clone()].concat();
    let [small, large] = [SMALL, LARGE].map(|size| {
        simulation(mode).run(|world| {
            world.start_all();
            world.run_for(Duration::from_secs(2));
            let _owner = fill(world, size);
            let _observers = NODES.map(|node| observe(world, node));
            let work = cases.iter().map(|case| measure(world, case));
            work.collect::<Vec<_>>()
        })
    });
    let mut wrong = Vec::new();
    for (case, work) in cases.iter().zip(small.into_iter().zip(large)) {
        match work {
            (Ok(small), Ok(large)) if (large > small + TOLERANCE) == linear.contains(case) => {}
            (Err(error), _) if mode == RespMode::Local && error.contains("primary mode") => {}
            // Scripts need the feature `lua`.
            (Err(error), _) if case.starts_with("EVAL") && error.contains("unknown command") => {}
            (small, large) => wrong.push(format!("{case}: {small:?}, then {large:?}")),
        }
    }
    assert!(wrong.is_empty(), "visited entries:\n{}", wrong.join("\n"));
}

fn expand(cases: &str) -> Vec<String> {
    let lines = cases.lines().map(str::trim).filter(|it| !it.is_empty());
    let for_each_key = |line: &str| KEYS.map(|key| line.replace(" KEY", &format!(" {key}")));
    let mut cases: Vec<String> = lines.flat_map(for_each_key).collect();
    cases.dedup();
    cases
}

/// Creates the collections. Returns the connection that owns the presences.
fn fill(world: &mut World, size: usize) -> Connection {
    let numbered = move |text: &str| -> Vec<String> {
        let numbers = 1..=size;
        numbers.map(|n| text.replace('#', &n.to_string())).collect()
    };
    let mut connection = Connection::open(world, "n0");
    world.on("n0", async move |_| {
        let whole = [
            ("MSET", "key# v"),
            ("HSET hash", "m# #"),
            ("SADD set", "m#"),
            ("RPUSH list", "m#"),
            ("ZADD zset", "# m#"),
            ("ZADD lex", "0 m#"),
        ];
        let whole = whole.map(|(start, each)| format!("{start} {}", numbered(each).join(" ")));
        let single = ["XADD stream #-1 f v", "TRACK room m# meta"].map(numbered);
        for command in whole.iter().chain(single.iter().flatten()) {
            connection.call(command).await.unwrap();
        }
        for command in [
            "RPUSH list last",
            "SADD few m1 m2 other",
            "CONFIG SET notify-keyspace-events KEA",
        ] {
            connection.call(command).await.unwrap();
        }
        sleep(REPLICATION).await;
        connection
    })
}

/// Gives a node indexes, watchers, subscribers and blocked readers, until the result is dropped.
fn observe(world: &mut World, node: &str) -> Box<dyn Any> {
    let mut clients = [
        "ZRANK zset m1",
        "ZRANK lex m1",
        "WATCH hash set list zset stream",
        "PSUBSCRIBE __key*",
        "SUBSCRIBE room headcount:presence:room",
        "XREAD BLOCK 0 STREAMS stream 4000000000000",
        "BLPOP none 0",
        "BZPOPMIN none 0",
    ]
    .map(|command| (Connection::open(world, node), command));
    Box::new(world.on(node, async move |presence| {
        for (connection, command) in &mut clients {
            connection.send(command).await;
        }
        sleep(10 * REPLICATION).await;
        (clients, presence.watch_prefix("").await.unwrap())
    }))
}

/// The entries that a case visits, or its first error.
fn measure(world: &mut World, case: &str) -> Result<u64, String> {
    let mut connection = Connection::open(world, "n1");
    let case = case.to_owned();
    world.on("n1", async move |_| {
        let mut least = u64::MAX;
        for repetition in 1..=REPETITIONS {
            let before = visited_entries();
            for command in case.replace('#', &repetition.to_string()).split("; ") {
                connection.call(command).await?;
            }
            sleep(REPLICATION).await;
            least = least.min(visited_entries() - before);
        }
        Ok(least)
    })
}

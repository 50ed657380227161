//! Pipelines share rounds, and give the results of commands that are sent one by one.

use std::time::Duration;

use headcount::Config;
use headcount_simulations::{Simulation, World, seeds};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;

use super::connection::{Connection, call};
use super::{NODES, leader, primary_mode};
use crate::inspect::secs;

const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Runs a test in primary mode. It gets the names of the nodes, the leader's first.
fn run(configure: impl FnOnce(&mut Config), test: impl FnOnce(&mut World, [&str; 3]) + Send) {
    Simulation::of(NODES)
        .tick(Duration::from_millis(1))
        .latency(Duration::from_millis(9)..Duration::from_millis(10))
        .configure(primary_mode)
        .configure(configure)
        .run(|world| {
            world.start_all();
            call(world, NODES[0], "SET started 1").unwrap();
            world.run_for(secs(1));
            let (mut names, leader) = (NODES, leader(world));
            names.sort_by_key(|name| Some(*name) != leader.as_deref());
            test(world, names);
        });
}

/// Returns the replies, and the virtual time until the last.
fn send(world: &mut World, node: &str, commands: Vec<&'static str>) -> (Vec<String>, Duration) {
    let mut connection = Connection::open(world, node);
    world.on(node, async move |_| {
        let start = Instant::now();
        (connection.pipeline(&commands).await, start.elapsed())
    })
}

#[test]
fn fifty_transactions_or_publishes_share_their_rounds() {
    run(
        |_| {},
        |world, [leader, follower, _]| {
            for (commands, replies) in [
                ("MULTI,SET a 1,GET a,EXEC", "OK,QUEUED,QUEUED,OK 1"),
                ("SET a 1,PUBLISH news a", "OK,0"),
                ("LTRIM l 0 0,ZRANK z a", "OK,"),
            ] {
                let repeat = |text: &'static str| text.split(',').collect::<Vec<_>>().repeat(50);
                // A follower's batch also travels to the leader and back.
                for (node, round_trips) in [(leader, 3), (follower, 6)] {
                    let (received, time) = send(world, node, repeat(commands));
                    assert_eq!(received, repeat(replies));
                    assert!(time <= round_trips * ROUND_TRIP, "{commands}: {time:?}");
                }
            }
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_large_write_takes_no_round_trip_for_each_of_its_entries() {
    run(
        |config| config.data_dir = Some("data".into()),
        |world, [leader, follower, _]| {
            let (replies, time) = send(world, leader, vec!["SETRANGE large 10000000 x"]);
            assert_eq!(replies, ["10000001"]);
            // It has 39 entries. The simulated TCP window alone needs half a round trip for each.
            assert!(time < 35 * ROUND_TRIP, "{time:?}");
            for name in NODES {
                world.power_off(name);
            }
            world.start_all();
            assert_eq!(call(world, follower, "STRLEN large").unwrap(), replies);
        },
    );
}

#[test]
fn only_the_exec_of_an_unconfirmed_transaction_fails() {
    run(
        |_| {},
        |world, [leader, second, third]| {
            world.partition(&[leader], &[second, third]);
            let commands = ["MULTI", "INCR n", "EXEC", "PUBLISH news a"].repeat(3);
            for replies in send(world, leader, commands).0.chunks(4) {
                assert_eq!(replies[..2], ["OK", "QUEUED"]);
                assert!(replies[2].contains("outcome is unknown"), "{replies:?}");
                assert_eq!(replies[3], "0");
            }
            assert!(world.node(leader).stats().presence.calls_of_unknown_outcome >= 3);
        },
    );
}

/// Commands that random pipelines consist of. `#` stands for the index of the fragment.
const FRAGMENTS: [&str; 20] = [
    "INCR n",
    "INCR n;GET n;MGET long long long",
    "SETRANGE long 400 x",
    "PUBLISH news #",
    "INCR n;PUBLISH news #;INCR n",
    "EVAL return(redis.call('publish','news','#')) 0",
    "MULTI;INCR n;PUBLISH news #;EXEC",
    "MULTI;INCR n;GET long;EXEC",
    "MULTI;RPUSH l a;LTRIM l 0 1;LRANGE l 0 -1;EXEC",
    "MULTI;ZINCRBY z 1 a;ZRANGE z 0 -1 WITHSCORES;EXEC",
    "MULTI;EXEC",
    "MULTI;INCR n;INCR;EXEC",
    "MULTI;INCR n;SCRIPT NONSENSE;EXEC",
    "MULTI;INCR n;DISCARD",
    "MULTI;SELECT 1;INCR n;EXEC",
    "SELECT 0",
    "WATCH n",
    "EXEC",
    "INCR n;PUBLISH news #;BLMOVE empty l LEFT LEFT 0.01",
    "LPOP n",
];

/// The replies to commands that are sent in pipelines of some length, and the messages.
fn results(world: &mut World, node: &str, commands: Vec<String>, length: usize) -> Vec<String> {
    let [mut client, mut subscriber] = [(); 2].map(|()| Connection::open(world, node));
    world.on(node, async move |_| {
        client.call("FLUSHALL").await.unwrap();
        subscriber.call("SUBSCRIBE news").await.unwrap();
        let mut results = Vec::new();
        for pipeline in commands.chunks(length) {
            results.extend(client.pipeline(pipeline).await);
        }
        client.call("PUBLISH news end").await.unwrap();
        while results.last().unwrap() != "end" {
            results.push(subscriber.receive().await.unwrap().remove(2));
        }
        results
    })
}

#[test]
fn random_pipelines_give_the_results_of_single_commands() {
    for seed in seeds(0..2) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut commands = Vec::new();
        for index in 0..80 {
            let fragment = FRAGMENTS
                .choose(&mut rng)
                .unwrap()
                .replace('#', &index.to_string());
            commands.extend(fragment.split(';').map(String::from));
        }
        let configure = |config: &mut Config| {
            // A small limit ends batches and replies early.
            config.limits.max_message_bytes = 4096;
        };
        run(configure, |world, names| {
            let expected = results(world, names[0], commands.clone(), 1);
            for node in names {
                assert_eq!(
                    results(world, node, commands.clone(), 100),
                    expected,
                    "seed {seed}"
                );
            }
        });
    }
}

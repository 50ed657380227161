//! The Redis port on the side of a partition that has no leader.

use std::time::Duration;

use headcount::Config;
use headcount_simulations::{Simulation, World};

use super::connection::{Connection, call};
use super::{NODES, local_mode, primary_mode};
use crate::inspect::secs;

const CUT_OFF: &str = NODES[0];

/// In both modes, each of these needs the leader, although this node has its key.
const ATOMIC: [&str; 17] = [
    "SET lock me NX",
    "SET text new XX",
    "SETNX lock me",
    "SETNX text new",
    "GETSET text new",
    "GETDEL text",
    "INCR n",
    "HINCRBY hash n 1",
    "HSETNX hash other 1",
    "LPOP jobs",
    "RPOP jobs 2",
    "SPOP set",
    "SPOP set 2",
    "ZPOPMIN ranks",
    "ZINCRBY ranks 1 ann",
    "XADD stream * f v",
    "AWARD wins ann match 1",
];

fn run(mode: fn(&mut Config), test: impl FnOnce(&mut World) + Send) {
    Simulation::of(NODES).configure(mode).run(|world| {
        world.start_all();
        for write in [
            "SET text old",
            "RPUSH jobs a b",
            "SADD set a b",
            "ZADD ranks 1 ann",
        ] {
            call(world, CUT_OFF, write).unwrap();
        }
        world.run_for(secs(2));
        world.partition(&NODES[..1], &NODES[1..]);
        world.run_for(secs(8));
        test(world);
    });
}

#[test]
fn commands_that_need_the_leader_fail_at_once_and_change_nothing() {
    for mode in [local_mode, primary_mode] {
        run(mode, |world| {
            for command in ATOMIC {
                let sent_at = world.now();
                let error = call(world, CUT_OFF, command).expect_err(command);
                assert!(error.starts_with("TRYAGAIN"), "{command}: {error}");
                let waited = world.now().saturating_sub(sent_at);
                assert!(waited < Duration::from_millis(100), "{command}: {waited:?}");
            }
            world.heal();
            world.settle();
            for (command, reply) in [
                ("EXISTS lock n hash stream wins", "0"),
                ("GETSET text new", "old"),
                ("LLEN jobs", "2"),
                ("SCARD set", "2"),
                ("ZSCORE ranks ann", "1"),
            ] {
                assert_eq!(call(world, CUT_OFF, command).unwrap(), [reply], "{command}");
            }
        });
    }
}

#[test]
fn in_local_mode_merged_commands_and_topics_continue() {
    run(local_mode, |world| {
        let [mut client, mut subscriber] = [(); 2].map(|()| Connection::open(world, CUT_OFF));
        world.on(CUT_OFF, async move |_| {
            subscriber.call("SUBSCRIBE news").await.unwrap();
            let commands = ["SET text new", "SADD set c", "RPUSH jobs c", "GET text"];
            assert_eq!(client.pipeline(&commands).await, ["OK", "1", "3", "new"]);
            client.call("PUBLISH news hello").await.unwrap();
            let message = subscriber.receive().await.unwrap();
            assert_eq!(message, ["message", "news", "hello"]);
        });
        world.heal();
        world.settle();
        assert_eq!(call(world, NODES[1], "SCARD set").unwrap(), ["3"]);
    });
}

#[test]
fn a_simulated_client_needs_no_setting_to_use_the_primary() {
    Simulation::of(NODES).run(|world| {
        world.start_all();
        call(world, NODES[1], "RPUSH jobs a").unwrap();
        assert_eq!(
            call(world, NODES[2], "LMOVE jobs taken LEFT RIGHT").unwrap(),
            ["a"]
        );
    });
}

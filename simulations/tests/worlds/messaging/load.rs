//! A busy node sends fewer packets, and writers that outrun the cluster wait.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use headcount::{Node, Presence as _};
use headcount_simulations::{Simulation, World, seeds};
use tokio::time::{Instant, sleep};

use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const MS: Duration = Duration::from_millis(1);
const LATENCY: Range<Duration> = MS..MS;
const SLOW_BYTES_PER_SECOND: u64 = 100_000;

/// Runs a scenario while `n0` changes a player's metadata every millisecond.
fn beside_updates(scenario: impl FnOnce(&mut World) + Send) {
    let simulation = Simulation::new(1).nodes(7).tick(MS).latency(LATENCY);
    simulation.run(|world| {
        world.start_all();
        world.settle();
        let _updating = spawn(world, "n0", async |node| {
            let guard = node.roster("online").track("ann", &0).await.unwrap();
            for level in 1..10_000 {
                sleep(MS).await;
                guard.set_meta(&level).unwrap();
            }
        });
        world.run_for(200 * MS);
        scenario(world);
    });
}

/// The longest of some calls, which begin at different points of a hold.
fn longest(world: &mut World, call: impl AsyncFn(&Node, u32) + 'static) -> Duration {
    let calling = spawn(world, "n0", async move |node| {
        let mut longest = Duration::ZERO;
        for round in 0..8 {
            sleep(MS * (20 + round)).await;
            let start = Instant::now();
            call(&node, round).await;
            longest = longest.max(start.elapsed());
        }
        longest
    });
    wait_for_task(world, calling)
}

#[test]
fn a_busy_node_sends_changes_of_rosters_together_and_none_is_left_behind() {
    beside_updates(|world| {
        let sent = |world: &World| {
            let stats = world.node("n0").stats();
            (stats.presence.local_ops, stats.cluster.frames_out)
        };
        let before = sent(world);
        world.run_for(500 * MS);
        let after = sent(world);
        let (writes, frames_per_peer) = (after.0 - before.0, (after.1 - before.1) / 6);
        assert!(frames_per_peer * 2 < writes, "{frames_per_peer} {writes}");
        let login = spawn(world, "n0", async |node| {
            node.roster("online").track("bob", &0).await
        });
        let _bob = wait_for_task(world, login).unwrap();
        let online = world.node("n1").roster::<u32>("online");
        let counting = spawn(world, "n1", async move |_| {
            sleep(10 * MS).await;
            online.count().await
        });
        assert_eq!(wait_for_task(world, counting), Ok(2));
    });
}

#[test]
fn a_busy_node_holds_back_no_data_and_no_lone_subscription() {
    beside_updates(|world| {
        let peer = world.presence("n1");
        let writing = longest(world, async move |node, round| {
            let key = format!("key:{round}");
            node.presence().set(&key, "value").await.unwrap();
            while peer.exists(&key).await != Ok(1) {
                sleep(MS).await;
            }
        });
        assert!(writing <= 3 * MS, "{writing:?}");
        let subscribing = longest(world, async |node, round| {
            let topic = format!("topic:{round}");
            drop(node.presence().subscribe(topic).await.unwrap());
        });
        assert!(subscribing <= 4 * MS, "{subscribing:?}");
    });
}

#[test]
fn a_message_follows_the_change_of_a_roster_that_was_held_back() {
    beside_updates(|world| {
        let reading = spawn(world, "n1", async |node| {
            let mut joins = node.presence().subscribe("joins").await.unwrap();
            for joined in 1..=8 {
                joins.recv().await.unwrap();
                assert_eq!(node.roster::<()>("room").count().await, Ok(joined));
            }
        });
        let _joining = spawn(world, "n0", async |node| {
            let mut seats = Vec::new();
            for round in 0..8 {
                sleep(MS * (20 + round)).await;
                seats.push(node.roster("room").track(round.to_string(), &()).await);
                node.presence().publish("joins", "").await.unwrap();
            }
            seats
        });
        wait_for_task(world, reading);
    });
}

#[derive(Clone, Copy)]
enum Writes {
    Data,
    Metadata,
    Synchronous,
}

/// Makes `n0` write at five times the slow bandwidth. Returns its total of waits so far.
fn start_writer(world: &mut World, writes: Writes) -> Rc<Cell<Duration>> {
    let waited = Rc::new(Cell::new(Duration::ZERO));
    let total = Rc::clone(&waited);
    let _writing = spawn(world, "n0", async move |node| {
        let value = "x".repeat(250);
        let guard = node.roster("online").track("ann", &value).await.unwrap();
        loop {
            for _ in 0..10 {
                let start = Instant::now();
                match writes {
                    Writes::Data => node.presence().set("key", &value).await.unwrap(),
                    Writes::Metadata => guard.update(&value).await.unwrap(),
                    Writes::Synchronous => node.immediate().set("key", &value).unwrap(),
                }
                total.update(|it| it + start.elapsed());
            }
            sleep(5 * MS).await;
        }
    });
    waited
}

fn with_slow_links(
    simulation: Simulation,
    slow: &[&str],
    scenario: impl FnOnce(&mut World) + Send,
) {
    let limit =
        |simulation: Simulation, name: &&str| simulation.bandwidth(name, SLOW_BYTES_PER_SECOND);
    slow.iter().fold(simulation, limit).run(|world| {
        world.start_all();
        world.settle();
        scenario(world);
    });
}

/// Runs for a minute, in which the slow links must be used and the backlog must stay below a limit.
fn check_backlog(world: &mut World, limit: u64) {
    for _ in 0..1_200 {
        world.run_for(50 * MS);
        let stats = world.node("n0").stats().presence;
        assert!(stats.unconfirmed_ops < limit, "{}", stats.unconfirmed_ops);
    }
    let written = world.node("n0").stats().presence.local_ops;
    assert!(written > 12_000, "the links were used for only {written}");
    assert!(world.node("n0").stats().presence.write_pauses > 0);
}

#[test]
fn writers_that_outrun_all_peers_wait_and_the_backlog_stays_bounded() {
    for seed in seeds(0..2) {
        for writes in [Writes::Data, Writes::Metadata] {
            with_slow_links(Simulation::new(seed).nodes(3), &["n1", "n2"], |world| {
                start_writer(world, writes);
                check_backlog(world, 1_000);
            });
        }
    }
}

#[test]
fn the_backlog_stays_bounded_in_a_larger_cluster_whose_peers_send_few_vectors() {
    for seed in seeds(0..1) {
        let simulation = Simulation::new(seed).nodes(6);
        with_slow_links(simulation, &["n1", "n2", "n3", "n4", "n5"], |world| {
            start_writer(world, Writes::Data);
            check_backlog(world, 1_000);
        });
    }
}

#[test]
fn the_backlog_stays_bounded_on_full_links_that_lose_packets() {
    for seed in seeds(0..2) {
        with_slow_links(Simulation::new(seed).nodes(3), &["n1", "n2"], |world| {
            for peer in ["n1", "n2"] {
                world.lose("n0", peer, 1);
                world.lose(peer, "n0", 1);
            }
            start_writer(world, Writes::Data);
            // A retransmission at the start of a pause ends it, because that looks like a partition.
            check_backlog(world, 4_000);
        });
    }
}

#[test]
fn one_slow_peer_makes_no_writer_wait_and_synchronous_writes_never_do() {
    for (slow, writes) in [
        (&["n2"][..], Writes::Data),
        (&["n1", "n2"], Writes::Synchronous),
    ] {
        with_slow_links(Simulation::new(1).nodes(3), slow, |world| {
            let waited = start_writer(world, writes);
            world.run_for(secs(2));
            assert!(world.node("n0").stats().presence.unconfirmed_ops > 1_000);
            assert_eq!(waited.get(), Duration::ZERO);
        });
    }
}

#[test]
fn the_writers_of_a_node_that_is_cut_off_wait_once_and_briefly() {
    with_slow_links(Simulation::new(1).nodes(3), &[], |world| {
        let waited = start_writer(world, Writes::Data);
        world.run_for(secs(1));
        assert_eq!(waited.get(), Duration::ZERO);
        world.partition(&["n0"], &["n1", "n2"]);
        world.run_for(secs(3));
        assert!(waited.get() < 400 * MS, "{waited:?}");
        assert_eq!(world.node("n0").stats().presence.write_pauses, 1);
    });
}

//! Seats in the matches of a pool.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use headcount::actors::{ActorError, Seat};
use headcount_simulations::World;
use tokio::time::timeout;

use crate::actors::tally::{
    NODES, Tally, TallyCommand, ask, collect_updates, host_first, on, run_default, tallies,
    tally_keys,
};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

fn join(world: &mut World, node: &str, player: &'static str) -> Seat<Tally> {
    on(world, node, async move |tallies| {
        tallies.pool("duel", 2).join(player).await.unwrap()
    })
}

fn rejoin(
    world: &mut World,
    node: &str,
    id: &str,
    player: &'static str,
) -> Result<Seat<Tally>, ActorError> {
    let id = id.to_owned();
    on(world, node, async move |tallies| {
        tallies.join(id, player).await
    })
}

fn free_seats(world: &World, node: &str) -> Vec<usize> {
    tallies(&world.node(node))
        .list("duel")
        .iter()
        .map(|listed| listed.free)
        .collect()
}

#[test]
fn a_hundred_joins_make_fifty_matches_and_each_player_is_notified() {
    run_default(|world| {
        let joining = [0, 1, 2].map(|first| {
            spawn(world, NODES[first], async move |node| {
                let pool = tallies(&node).pool("duel", 2);
                let join = async |player: usize| {
                    let mut seat = pool.join(player.to_string()).await.unwrap();
                    assert_eq!(
                        collect_updates(seat.by_ref().take(1)).await,
                        [format!("+{player}")]
                    );
                    seat
                };
                join_all((first..100).step_by(3).map(join)).await
            })
        });
        let mut matches = BTreeMap::<String, Vec<_>>::new();
        for seat in joining
            .into_iter()
            .flat_map(|task| wait_for_task(world, task))
        {
            matches.entry(seat.id().to_owned()).or_default().push(seat);
        }
        assert_eq!(matches.values().map(Vec::len).collect::<Vec<_>>(), [2; 50]);
        assert_eq!(free_seats(world, "n0"), [0; 50]);
        drop(matches);
        world.until("empty matches end", secs(1), |world| {
            tally_keys(world, "n0").is_empty()
        });
    });
}

#[test]
#[ignore = "slow"]
fn a_join_that_is_dropped_at_any_step_leaves_no_seat_and_no_match() {
    run_default(|world| {
        let finished = on(world, "n0", async |tallies| {
            let join = async |ms: u64| {
                timeout(
                    Duration::from_millis(ms),
                    tallies.pool(ms.to_string(), 2).join("ann"),
                )
                .await
                .is_ok()
            };
            join_all((0..300).step_by(3).map(join)).await
        });
        assert!(!finished[0] && finished[99]);
        world.run_for(secs(12));
        assert_eq!(tally_keys(world, "n0"), [""; 0]);
        world.until("idle matchmakers end", secs(55), |world| {
            NODES
                .iter()
                .all(|node| world.node(node).stats().presence.actors == 0)
        });
    });
}

#[test]
fn a_held_seat_waits_for_its_player_on_any_node_and_then_is_free() {
    run_default(|world| {
        let (ann, bob) = (join(world, "n0", "ann"), join(world, "n1", "bob"));
        let id = ann.id().to_owned();
        let received = spawn(world, "n0", async |_| collect_updates(ann.take(5)).await);
        bob.hold();
        world.run_for(secs(8));
        assert!(matches!(
            rejoin(world, "n2", &id, "eve"),
            Err(ActorError::NoSeat { .. })
        ));
        rejoin(world, "n2", &id, "bob").unwrap().hold();
        assert!(
            world.until("the seat is free", secs(11), |world| free_seats(
                world, "n1"
            ) == [1])
                > secs(9)
        );
        world.until("all nodes see the free seat", secs(1), |world| {
            NODES.iter().all(|node| free_seats(world, node) == [1])
        });
        let _eve = join(world, "n2", "eve");
        assert_eq!(
            wait_for_task(world, received),
            ["+ann", "+bob", "+bob", "-bob", "+eve"]
        );
    });
}

#[test]
fn a_player_with_two_connections_keeps_the_seat_until_both_have_dropped_it() {
    run_default(|world| {
        let old = join(world, "n0", "ann");
        let new = rejoin(world, "n1", old.id(), "ann").unwrap();
        drop(old);
        world.run_for(secs(12));
        assert_eq!(free_seats(world, "n2"), [1]);
        drop(new);
        world.until("the match ends", secs(1), |world| {
            free_seats(world, "n2").is_empty()
        });
    });
}

#[test]
fn a_closed_match_takes_no_new_player() {
    run_default(|world| {
        let ann = join(world, "n0", "ann");
        ask(world, "n0", ann.id(), TallyCommand::Close).unwrap();
        assert_ne!(join(world, "n1", "bob").id(), ann.id());
    });
}

#[test]
fn seats_outlive_the_host_and_the_node_of_their_player() {
    run_default(|world| {
        let first = join(world, "n0", "ann");
        let (id, [host, other, third]) =
            (first.id().to_owned(), host_first(world, "n0", first.id()));
        first.hold();
        let (_ann, _bob) = (
            rejoin(world, other, &id, "ann").unwrap(),
            join(world, host, "bob"),
        );
        world.run_for(secs(1));
        world.power_off(host);
        let _back = rejoin(world, third, &id, "bob").unwrap();
        world.run_for(secs(12));
        assert_eq!(free_seats(world, other), [0]);
    });
}

#[test]
fn a_players_stream_ends_if_the_seat_expired_while_the_node_was_paused() {
    run_default(|world| {
        let first = join(world, "n0", "ann");
        let (id, [host, other, _]) = (first.id().to_owned(), host_first(world, "n0", first.id()));
        first.hold();
        let (_ann, bob) = (
            rejoin(world, host, &id, "ann").unwrap(),
            join(world, other, "bob"),
        );
        let received = spawn(world, other, async |_| collect_updates(bob).await);
        world.pause(other);
        world.until("the seat is free", secs(15), |world| {
            free_seats(world, host) == [1]
        });
        world.resume(other);
        assert_eq!(wait_for_task(world, received)[0], "+bob");
    });
}

#[test]
fn a_leaving_node_closes_a_players_stream_without_ending_the_match() {
    run_default(|world| {
        let ann = join(world, "n0", "ann");
        let id = ann.id().to_owned();
        world.leave("n0");
        assert_eq!(
            world
                .on("n1", async |_| collect_updates(ann).await)
                .last()
                .unwrap(),
            "closed"
        );
        assert!(rejoin(world, "n1", &id, "ann").is_ok());
    });
}

//! Matchmaking queues, which group parties by rating.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use headcount::Presence as _;
use headcount::actors::ActorError;
use headcount_simulations::{World, seeds};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::servers::Queued;
use crate::actors::tally::{
    NODES, cluster, collect_updates, on, run_default, run_scenario, tallies,
};
use crate::inspect::{secs, value};
use crate::tasks::{spawn, wait_for_task};

const MATCHMAKER_CLAIM: &str = "headcount:actor:1:tally%pools:ranked";

fn queue(world: &mut World, node: &str, seats: usize, party: &str, rating: i32) -> Queued {
    let party: Vec<String> = party.split(' ').map(str::to_owned).collect();
    spawn(world, node, async move |node| {
        tallies(&node)
            .pool("ranked", seats)
            .queue(party, rating)
            .await
    })
}

/// The host of the matchmaker, and then the other nodes.
fn matchmaker_first(world: &mut World) -> [&'static str; 3] {
    on(world, "n0", async |tallies| {
        tallies.pool("ranked", 1).queue("first", 0).await.unwrap()
    });
    let (claim, mut nodes) = (value(world, "n0", MATCHMAKER_CLAIM).unwrap(), NODES);
    nodes.sort_by_key(|node| !claim.starts_with(node));
    nodes
}

#[test]
fn the_rating_range_widens_with_time_and_must_suit_the_latest_player() {
    run_default(|world| {
        let ann = queue(world, "n0", 2, "ann", 1000);
        world.run_for(secs(8));
        let bob = queue(world, "n1", 2, "bob", 1200);
        assert!(world.until("a match", secs(7), |_| bob.is_finished()) > secs(5));
        assert_eq!(
            wait_for_task(world, ann).unwrap(),
            wait_for_task(world, bob).unwrap()
        );
    });
}

#[test]
fn a_party_stays_together_and_the_match_is_notified_of_a_no_show() {
    run_default(|world| {
        let three = queue(world, "n0", 4, "x y z", 0);
        let pairs = [
            queue(world, "n1", 4, "ann bob", 0),
            queue(world, "n2", 4, "cat dan", 1),
        ];
        let [found, same] = pairs.map(|pair| wait_for_task(world, pair).unwrap());
        assert_eq!(
            (&found, found.players.join(" ")),
            (&same, "ann bob cat dan".to_owned())
        );
        let received = on(world, "n0", async move |tallies| {
            assert!(matches!(
                tallies.join(&found.id, "x").await,
                Err(ActorError::NoSeat { .. })
            ));
            let _others =
                join_all(["ann", "bob"].map(|player| tallies.join(&found.id, player))).await;
            collect_updates(tallies.join(&found.id, "cat").await.unwrap().take(2)).await
        });
        assert_eq!(received, ["+cat", "-dan"]);
        assert!(!three.is_finished());
    });
}

#[test]
fn a_player_leaves_the_queue_by_a_drop_by_a_later_ticket_and_with_the_node() {
    run_default(|world| {
        let [host, other, third] = matchmaker_first(world);
        let [dropped, earlier, _] = [(other, "eve"), (other, "ann"), (third, "zoe")]
            .map(|(node, player)| queue(world, node, 4, player, 0));
        world.run_for(secs(1));
        dropped.abort();
        world.crash(third);
        let later = queue(world, host, 4, "ann", 0);
        assert_eq!(wait_for_task(world, earlier), Err(ActorError::Replaced));
        world.run_for(secs(1));
        let _pair = queue(world, other, 4, "bob cat", 1);
        world.run_for(secs(1));
        let _last = queue(world, other, 4, "dan", 2);
        assert_eq!(
            wait_for_task(world, later).unwrap().players,
            ["ann", "bob", "cat", "dan"]
        );
    });
}

/// Every tenth player cancels, and the matchmaker's host crashes while players are arriving.
fn check_crowd(seed: u64, count: u64) {
    run_scenario(cluster(seed), |world| {
        let [host, others @ ..] = matchmaker_first(world);
        let waiting = [0, 1].map(|first| {
            spawn(world, others[first], async move |node| {
                let pool = tallies(&node).pool("ranked", 4);
                let wait = async |player: u64| {
                    sleep(Duration::from_millis(player * 2000 / count)).await;
                    let max_wait = if player.is_multiple_of(10) {
                        Duration::from_millis(player % 70)
                    } else {
                        secs(20)
                    };
                    (
                        player,
                        timeout(
                            max_wait,
                            pool.queue(player.to_string(), (player * 7 % 200) as i32),
                        )
                        .await
                        .ok(),
                    )
                };
                join_all((first as u64..count).step_by(2).map(wait)).await
            })
        });
        world.run_for(Duration::from_millis(1000 + seed * 7 % 100));
        world.power_off(host);
        let results = waiting
            .into_iter()
            .flat_map(|task| wait_for_task(world, task));
        let results: BTreeMap<u64, _> = results
            .map(|(player, found)| (player, found.map(Result::unwrap)))
            .collect();
        let stays = |player: &u64| !player.is_multiple_of(10);
        assert!(
            results
                .iter()
                .filter(|(player, found)| stays(player) && found.is_none())
                .count()
                < 4
        );
        for found in results.values().flatten() {
            assert_eq!(found.players.len(), 4);
            for player in found
                .players
                .iter()
                .map(|player| player.parse().unwrap())
                .filter(stays)
            {
                assert_eq!(results[&player].as_ref(), Some(found));
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn each_player_of_a_crowd_is_in_one_group_or_waits() {
    seeds(0..2).for_each(|seed| check_crowd(seed, 500));
}

#[test]
#[ignore = "for ./test --long"]
fn each_of_ten_thousand_players_is_in_one_group_or_waits() {
    check_crowd(0, 10_000);
}

fn open_ticket(world: &mut World, node: &str, player: &str) -> String {
    let key = format!("headcount:open_tickets:1:tally:{player}");
    let first = world.read(node, async move |it| {
        it.hgetall(key).await.unwrap().into_iter().next()
    });
    String::from_utf8_lossy(&first.unwrap().0).into_owned()
}

/// Queues ann on the matchmaker's node and bob on another, and cuts the former off before the others
/// have their offer. Returns that node first, and ann's call.
fn cut_off_with_an_offer(world: &mut World) -> ([&'static str; 3], Queued) {
    let nodes @ [host, others @ ..] = matchmaker_first(world);
    let ann = queue(world, host, 2, "ann", 0);
    world.run_for(secs(1));
    let ticket = open_ticket(world, host, "ann");
    let offer = format!("headcount:offer:1:tally:{ticket}");

    drop(queue(world, others[0], 2, "bob", 0));
    world.until("an offer", secs(5), |it| value(it, host, &offer).is_some());
    world.partition(&[host], &others);
    world.run_for(secs(1));
    assert_eq!(value(world, others[0], &offer), None);
    (nodes, ann)
}

fn cancel(
    world: &mut World,
    node: &str,
    player: &'static str,
) -> JoinHandle<Result<bool, ActorError>> {
    spawn(world, node, async move |node| {
        node.matchmaking("tally").cancel(player).await
    })
}

#[test]
fn a_cancellation_holds_against_the_offer_of_a_matchmaker_that_was_cut_off() {
    run_scenario(cluster(1), |world| {
        let ([host, other, _], ann) = cut_off_with_an_offer(world);
        let on_minority_side = cancel(world, host, "ann");
        world.run_for(secs(7));
        assert!(!on_minority_side.is_finished() || wait_for_task(world, on_minority_side).is_err());
        let cancelling = cancel(world, other, "ann");
        assert_eq!(wait_for_task(world, cancelling), Ok(true));
        world.heal();
        let player = "ann".into();
        assert_eq!(
            wait_for_task(world, ann),
            Err(ActorError::Cancelled { player })
        );
    });
}

#[test]
fn a_cancellation_holds_against_that_offer_after_a_second_failover() {
    run_scenario(cluster(1), |world| {
        let ([_, others @ ..], ann) = cut_off_with_an_offer(world);
        world.run_for(secs(7));
        let cancelling = cancel(world, others[0], "ann");
        assert_eq!(wait_for_task(world, cancelling), Ok(true));
        let claim = value(world, others[0], MATCHMAKER_CLAIM).unwrap();
        world.crash(others.iter().find(|it| claim.starts_with(**it)).unwrap());
        world.heal();
        let player = "ann".into();
        assert_eq!(
            wait_for_task(world, ann),
            Err(ActorError::Cancelled { player })
        );
    });
}

#[test]
fn an_offer_holds_against_the_cancellation_of_a_matchmaker_that_was_cut_off() {
    for clock_ahead_ms in [0, 30_000] {
        run_scenario(cluster(1), |world| {
            let [host, others @ ..] = matchmaker_first(world);
            world.set_clock(host, clock_ahead_ms);
            let ann = queue(world, others[0], 2, "ann", 0);
            world.run_for(secs(10));
            let ticket = open_ticket(world, host, "ann");
            world.partition(&[host], &others);
            let cancelling = cancel(world, host, "ann");
            world.run_for(secs(7));
            let record = format!("headcount:cancelled:1:tally:{ticket}");
            assert!(value(world, host, &record).is_some());

            drop(queue(world, others[1], 2, "bob", 0));
            assert_eq!(wait_for_task(world, ann).unwrap().players, ["ann", "bob"]);
            world.heal();
            assert_eq!(wait_for_task(world, cancelling), Ok(false));
        });
    }
}

#[test]
fn an_offer_that_was_cut_off_is_made_after_the_heal() {
    // The matchmaker keeps its lease through the short partition only.
    for seconds in [1, 8] {
        run_scenario(cluster(1), |world| {
            let (_, ann) = cut_off_with_an_offer(world);
            world.run_for(secs(seconds));
            assert!(!ann.is_finished());
            world.heal();
            assert_eq!(wait_for_task(world, ann).unwrap().players, ["ann", "bob"]);
        });
    }
}

#[test]
fn an_offer_that_arrives_at_the_heal_does_not_keep_a_player_in_the_queue() {
    run_scenario(cluster(1), |world| {
        let ([_, other, _], ann) = cut_off_with_an_offer(world);
        world.run_for(secs(8));
        world.heal();
        wait_for_task(world, ann).unwrap();
        let cancelling = cancel(world, other, "bob");
        assert_eq!(wait_for_task(world, cancelling), Ok(true));
    });
}

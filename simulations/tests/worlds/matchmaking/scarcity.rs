//! Pools that compete for too few servers or hosts.

use std::time::Duration;

use futures::future::join_all;
use headcount::actors::{MatchStatus, Matchmaking, Pool, ServerOptions, Ticket};
use headcount_simulations::World;
use tokio::time::{Instant, sleep};

use super::fairness::{games, host};
use super::servers::{accept, duel, on, queue, regional, run, serve, serve_with, status};
use crate::actors::tally::NODES;
use crate::inspect::{TIMEOUT, secs};
use crate::tasks::{spawn, wait_for_task};

/// The pool of each player, in order of arrival. Taking turns would not keep this order.
const ARRIVALS: [usize; 12] = [0, 1, 2, 2, 2, 1, 0, 0, 1, 2, 1, 0];

fn checked_solo(matchmaking: &Matchmaking) -> Pool {
    matchmaking.pool("checked", 1).ready_check(secs(20))
}

/// Each player's rating is its position in [`ARRIVALS`].
fn queue_arrivals(world: &mut World) {
    for (at, pool) in ARRIVALS.into_iter().enumerate() {
        drop(spawn(world, NODES[pool], async move |node| {
            let pool = node.matchmaking("arena").pool(pool.to_string(), 1);
            pool.submit(Ticket::new(at.to_string(), at as i32)).await
        }));
        world.run_for(secs(1) / 10);
    }
    world.run_for(secs(1));
}

#[test]
fn a_busy_server_gets_the_oldest_ticket_of_all_pools() {
    run(|world| {
        queue_arrivals(world);
        let served = serve_with(world, "n0", ServerOptions::new("s"), async |it| {
            let position = it.tickets()[0].rating;
            let _running = it.accept().await.unwrap();
            sleep(Duration::from_millis(330)).await;
            position
        });
        world.until("all are served", TIMEOUT, |_| {
            served.borrow().len() == ARRIVALS.len()
        });
        assert!(served.borrow().is_sorted(), "{served:?}");
    });
}

#[test]
fn room_for_several_matches_is_divided_by_age() {
    run(|world| {
        queue_arrivals(world);
        let options = ServerOptions::new("s").capacity(5);
        let served = serve_with(world, "n0", options, async |it| {
            (it.tickets()[0].rating, it.accept().await.unwrap())
        });
        world.run_for(secs(2));
        let mut positions: Vec<_> = served.borrow().iter().map(|it| it.0).collect();
        positions.sort_unstable();
        assert_eq!(positions, [0, 1, 2, 3, 4]);
    });
}

#[test]
fn a_full_host_gets_the_oldest_ticket_of_all_pools() {
    run(|world| {
        let _hosting = host(world, "n0", 1);
        let task = spawn(world, "n1", async |node| {
            let started_at = Instant::now();
            join_all((0..).zip(ARRIVALS).map(async |(at, pool)| {
                sleep(secs(at) / 4).await;
                let pool = games(&node).pool(pool.to_string(), 1);
                let found = pool.queue(at.to_string(), 0).await.unwrap();
                let _seat = games(&node).join(found.id, at.to_string()).await.unwrap();
                sleep(secs(if at == 0 { 8 } else { 1 }) / 2).await;
                started_at.elapsed()
            }))
            .await
        });
        let served = wait_for_task(world, task);
        assert!(served.is_sorted(), "{served:?}");
    });
}

#[test]
fn a_ready_check_keeps_its_room_from_other_pools() {
    run(|world| {
        let _matches = serve(world, "n0", ServerOptions::new("s"));
        let ann = queue(world, "n1", checked_solo, "ann");
        let later = queue(world, "n2", duel, "bob cat");
        world.run_for(secs(2));
        assert!(!later.is_finished());
        accept(world, "n1", &["ann"]);
        wait_for_task(world, ann).unwrap();
    });
}

#[test]
fn the_room_of_a_matchmaker_that_has_failed_is_free_again() {
    run(|world| {
        let _matches = serve(world, "n0", ServerOptions::new("s"));
        drop(queue(world, "n1", checked_solo, "ann"));
        assert!(matches!(
            status(world, "ann"),
            MatchStatus::ReadyCheck { .. }
        ));
        world.power_off("n1");
        let later = queue(world, "n2", duel, "bob cat");
        world.until("a match", secs(10), |_| later.is_finished());
        wait_for_task(world, later).unwrap();
    });
}

#[test]
fn older_tickets_that_cannot_use_a_server_do_not_hold_it() {
    run(|world| {
        drop(queue(world, "n0", regional, "far away @us"));
        drop(queue(world, "n1", |it| it.pool("empty", 2), "lonely"));
        drop(queue(world, "n1", |it| it.pool("unwanted", 1), "rejected"));
        let ann = queue(world, "n2", |it| it.pool("solo", 1), "ann");
        let options = ServerOptions::new("s").attribute("region", "@eu");
        let _matches = serve_with(world, "n0", options, async |it| match it.pool() {
            "unwanted" => None,
            _ => it.accept().await.ok(),
        });
        world.until("a match", secs(2), |_| ann.is_finished());
        wait_for_task(world, ann).unwrap();
    });
}

#[test]
fn a_server_that_offers_only_briefly_gets_contested_matches() {
    run(|world| {
        queue_arrivals(world);
        on(world, "n0", async |it| {
            let args = [r#"{"address":"s"}"#, "0.12"].map(str::to_owned);
            for _ in 0..3 {
                if it.execute("offer", &args).await.unwrap().is_string() {
                    return;
                }
                sleep(secs(1) / 2).await;
            }
            panic!("the server got no assignment");
        });
    });
}

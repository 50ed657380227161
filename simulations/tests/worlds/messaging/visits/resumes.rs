//! A client resumes its visit although a server is lost, slow or behind.

use std::time::Duration;

use headcount::roster::Guard;
use headcount::{DisconnectReason, Error, Node, Roster};
use headcount_simulations::{Simulation, World};

use super::NODES;
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const WINDOW: Duration = Duration::from_secs(30);

type Resumed = Result<(Guard<u32>, Option<u32>), Error>;

fn party(node: &Node) -> Roster<u32> {
    node.roster("party").reconnect_window(WINDOW).exclusive()
}

fn run(scenario: impl FnOnce(&mut World) + Send) {
    Simulation::of(NODES)
        .tick(Duration::from_millis(20))
        .run(|world| {
            world.start_all();
            world.settle();
            scenario(world);
        });
}

fn sit(world: &mut World, node: &str, player: &'static str) -> Option<Guard<u32>> {
    let seat = spawn(world, node, async move |node| {
        party(&node).try_track(player, &7, 1).await
    });
    wait_for_task(world, seat).unwrap()
}

fn resume(world: &mut World, node: &str, token: &str) -> Resumed {
    let token = token.to_owned();
    let resuming = spawn(world, node, async move |node| {
        party(&node).resume("ann", token).await
    });
    wait_for_task(world, resuming)
}

fn ended(world: &mut World, node: &str, guard: Guard<u32>) -> DisconnectReason {
    let ending = spawn(world, node, async move |_| guard.ended().await);
    wait_for_task(world, ending)
}

fn sessions(world: &mut World, node: &str) -> usize {
    let reading = spawn(world, node, async |node| party(&node).get("ann").await);
    wait_for_task(world, reading).unwrap().len()
}

#[test]
fn a_seat_is_resumed_after_a_crash_and_is_then_listed_once_and_freed_by_end() {
    for delay in [secs(0), secs(8)] {
        run(|world| {
            let old = sit(world, "n2", "ann").unwrap();
            world.crash("n2");
            world.run_for(delay);
            let (new, meta) = resume(world, "n1", &old.token()).unwrap();
            world.run_for(2 * WINDOW);
            assert_eq!((meta, sessions(world, "n0")), (Some(7), 1));
            assert!(sit(world, "n0", "bob").is_none());
            let ending = spawn(world, "n1", async |_| new.end().await);
            wait_for_task(world, ending).unwrap();
            assert!(sit(world, "n0", "bob").is_some());
        });
    }
}

#[test]
fn a_resumed_seat_keeps_its_limit_and_is_lost_if_it_was_given_away() {
    run(|world| {
        let token = sit(world, "n1", "ann").unwrap().token();
        let (ann, _) = resume(world, "n2", &token).unwrap();
        world.pause("n2");
        world.run_for(2 * WINDOW);
        let _bob = sit(world, "n0", "bob").unwrap();
        world.resume("n2");
        assert_eq!(ended(world, "n2", ann), DisconnectReason::SeatLost);
    });
}

#[test]
fn a_node_that_lacks_the_session_never_calls_it_unknown_while_its_server_may_run() {
    run(|world| {
        world.partition(&["n2"], &["n0", "n1"]);
        let login = spawn(world, "n2", async |node| {
            party(&node).track("ann", &7).await
        });
        let old = wait_for_task(world, login).unwrap();
        for _ in 0..3 {
            let result = resume(world, "n0", &old.token());
            assert!(matches!(result, Err(Error::TryAgain(_))), "{result:?}");
            world.run_for(secs(5));
        }
        world.heal();
        world.settle();
        let _new = resume(world, "n0", &old.token()).unwrap();
        assert_eq!(ended(world, "n2", old), DisconnectReason::Resumed);
    });
}

#[test]
fn a_token_of_a_lost_server_expires_with_its_window() {
    run(|world| {
        let old = sit(world, "n2", "ann").unwrap();
        world.pause("n2");
        world.run_for(WINDOW + secs(10));
        let result = resume(world, "n0", &old.token());
        assert!(
            matches!(
                result,
                Err(Error::NotResumed {
                    reason: DisconnectReason::Expired,
                    ..
                })
            ),
            "{result:?}"
        );
    });
}

#[test]
fn a_resume_behind_a_partition_yields_to_a_login_that_has_ended_before_the_heal() {
    for is_dropped in [false, true] {
        run(|world| {
            let login = spawn(world, "n0", async |node| {
                party(&node).track("ann", &7).await
            });
            let phone = wait_for_task(world, login).unwrap();
            world.partition(&["n2"], &["n0", "n1"]);
            let desktop = spawn(world, "n1", async |node| {
                party(&node).track("ann", &8).await?.end().await
            });
            drop(wait_for_task(world, desktop));
            let (stale, _) = resume(world, "n2", &phone.token()).unwrap();
            let stale = world.on("n2", async move |_| (!is_dropped).then_some(stale));
            world.heal();
            world.run_for(secs(8));
            assert_eq!(NODES.map(|it| sessions(world, it)), [0; 3]);
            if let Some(stale) = stale {
                assert_eq!(ended(world, "n2", stale), DisconnectReason::Replaced);
            }
        });
    }
}

#[test]
fn the_winner_of_two_resumes_removes_a_loser_that_was_dropped_before_it_knew() {
    run(|world| {
        let login = spawn(world, "n0", async |node| {
            party(&node).track("ann", &7).await
        });
        let first = wait_for_task(world, login).unwrap();
        world.partition(&["n2"], &["n0", "n1"]);
        let loser = resume(world, "n2", &first.token()).unwrap();
        world.on("n2", async move |_| drop(loser));
        let _winner = resume(world, "n1", &first.token()).unwrap();
        world.heal();
        world.run_for(secs(8));
        assert_eq!(NODES.map(|it| sessions(world, it)), [1; 3]);
    });
}

//! Exclusive logins, and the online status of friends.

use std::time::Duration;

use futures::FutureExt as _;
use headcount::roster::{Follower, Guard};
use headcount::{DisconnectReason, Error, Roster};
use headcount_simulations::{Simulation, World, seeds};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::inspect::{TIMEOUT, secs};

const NODES: [&str; 3] = ["n0", "n1", "n2"];

fn run(simulation: Simulation, scenario: impl FnOnce(&mut World) + Send) {
    simulation.run(|world| {
        world.start_all();
        world.settle();
        scenario(world);
    });
}

/// The metadata is a player's status.
fn online(world: &World, node: &str) -> Roster<String> {
    world.node(node).roster("online").exclusive()
}

/// Starts a login whose status is the node's name.
fn start_login(
    world: &mut World,
    node: &'static str,
    account: &str,
    delay_ms: u64,
) -> JoinHandle<Guard<String>> {
    let online = online(world, node);
    let account = account.to_owned();
    let login = async move {
        sleep(Duration::from_millis(delay_ms)).await;
        online.track(account, &node.to_owned()).await.unwrap()
    };
    world.on(node, async move |_| (tokio::spawn(login),)).0
}

fn finish<T>(world: &mut World, task: JoinHandle<T>) -> T {
    world.until("a task ends", TIMEOUT, |_| task.is_finished());
    task.now_or_never().unwrap().unwrap()
}

fn login(world: &mut World, node: &'static str, account: &str) -> Guard<String> {
    let task = start_login(world, node, account, 0);
    finish(world, task)
}

fn is_current(guard: &Guard<String>) -> bool {
    guard.ended().now_or_never().is_none()
}

/// The status of each of ann's sessions that a node lists.
fn statuses(world: &World, node: &str) -> Vec<String> {
    // The first read yields while it builds an index.
    let sessions = futures::executor::block_on(online(world, node).get("ann")).unwrap();
    sessions.into_iter().map(|it| it.meta.unwrap()).collect()
}

/// Lets a second pass, and returns the changes that are ready.
fn changes(world: &mut World, following: &mut Follower<String>) -> Vec<String> {
    world.run_for(secs(1));
    let mut changes = Vec::new();
    while let Ok(update) = following.try_recv() {
        for (player, sessions) in update.players {
            let statuses = sessions.into_iter().map(|it| it.meta.unwrap());
            changes.extend(statuses.map(|status| format!("{player} {status}")));
        }
        changes.extend(update.gone.iter().map(|player| format!("{player} offline")));
    }
    changes
}

#[test]
fn of_racing_logins_exactly_one_remains_as_soon_as_they_have_returned() {
    for seed in seeds(0..1) {
        run(Simulation::new(seed), |world| {
            for race in 0..125 {
                let delays = [race % 5, race / 5 % 5, race / 25];
                let logins = [0, 1, 2].map(|n| start_login(world, NODES[n], "ann", delays[n] * 3));
                let sessions = logins.map(|task| finish(world, task));
                let current: Vec<usize> = (0..3).filter(|n| is_current(&sessions[*n])).collect();
                assert_eq!(current.len(), 1, "race {race}: {current:?}");
                world.until("only that one is listed", secs(1) / 10, |world| {
                    statuses(world, "n0") == [NODES[current[0]]]
                });
            }
        });
    }
}

#[test]
fn the_later_login_wins_whatever_the_clocks_and_the_earlier_never_returns() {
    run(Simulation::new(1), |world| {
        world.set_clock("n0", 30_000);
        for (first, second) in [("n0", "n1"), ("n1", "n0"), ("n2", "n2")] {
            let earlier = login(world, first, "ann");
            let later = login(world, second, "ann");
            assert!(is_current(&later));
            drop(later);
            world.run_for(secs(1));
            let update = earlier.set_meta(&"still here".to_owned());
            assert_eq!(update, Err(Error::Closed));
            assert_eq!(statuses(world, first), [""; 0]);
            let reason = world.on(first, async move |_| earlier.ended().await);
            assert_eq!(reason, DisconnectReason::Replaced);
        }
    });
}

#[test]
fn a_login_during_a_partition_ends_the_earlier_session_when_it_heals() {
    run(Simulation::new(1), |world| {
        let earlier = login(world, "n0", "ann");
        let ended = async move { earlier.ended().await };
        let (ended,) = world.on("n0", async |_| (tokio::spawn(ended),));
        world.partition(&["n0"], &["n1", "n2"]);
        world.run_for(secs(5));
        let later = login(world, "n1", "ann");
        world.heal();
        assert_eq!(finish(world, ended), DisconnectReason::Replaced);
        world.settle();
        assert!(is_current(&later));
    });
}

#[test]
fn a_follower_sees_only_its_friends_come_move_crash_and_leave() {
    run(Simulation::new(1), |world| {
        let ann = login(world, "n1", "ann");
        let online = online(world, "n0");
        let follow = async move |_| online.follow(["ann", "bob", "cat"]).await;
        let mut following = world.on("n0", follow).unwrap();
        assert_eq!(changes(world, &mut following), ["ann n1"]);
        let _bob = login(world, "n1", "bob");
        let _stranger = login(world, "n1", "stranger");
        ann.set_meta(&"away".to_owned()).unwrap();
        assert_eq!(changes(world, &mut following), ["ann away", "bob n1"]);
        let ann = login(world, "n2", "ann");
        assert_eq!(changes(world, &mut following), ["ann n2"]);
        world.crash("n1");
        assert_eq!(changes(world, &mut following), ["bob offline"]);
        world.leave("n2");
        assert_eq!(changes(world, &mut following), ["ann offline"]);
        let reason = ann.ended().now_or_never();
        assert_eq!(reason, Some(DisconnectReason::NodeStopped));
        world.leave("n0");
        assert_eq!(following.recv().now_or_never(), Some(None));
    });
}

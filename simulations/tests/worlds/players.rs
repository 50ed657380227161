//! Sessions and the online status of friends.

use std::time::Duration;

use futures::FutureExt as _;
use headcount::players::{PlayerSession, StatusChanges};
use headcount::{DisconnectReason, Error};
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

/// Starts a login whose status is the node's name.
fn start_login(
    world: &mut World,
    node: &'static str,
    account: &str,
    delay_ms: u64,
) -> JoinHandle<PlayerSession> {
    let players = world.node(node).players();
    let account = account.to_owned();
    let login = async move {
        sleep(Duration::from_millis(delay_ms)).await;
        players.login(account, node).await.unwrap()
    };
    world.on(node, async move |_| (tokio::spawn(login),)).0
}

fn finish<T>(world: &mut World, task: JoinHandle<T>) -> T {
    world.until("a task ends", TIMEOUT, |_| task.is_finished());
    task.now_or_never().unwrap().unwrap()
}

fn login(world: &mut World, node: &'static str, account: &str) -> PlayerSession {
    let task = start_login(world, node, account, 0);
    finish(world, task)
}

/// Lets a second pass, and returns the changes that are ready.
fn changes(world: &mut World, following: &mut StatusChanges) -> Vec<String> {
    world.run_for(secs(1));
    let changes = std::iter::from_fn(|| following.recv().now_or_never().flatten());
    let describe = |change: headcount::players::StatusChange| {
        let status = change.status.unwrap_or("offline".into());
        format!("{} {}", change.account, String::from_utf8_lossy(&status))
    };
    changes.map(describe).collect()
}

#[test]
fn of_racing_logins_exactly_one_remains_as_soon_as_they_have_returned() {
    for seed in seeds(0..1) {
        run(Simulation::new(seed), |world| {
            for race in 0..125 {
                let delays = [race % 5, race / 5 % 5, race / 25];
                let logins = [0, 1, 2].map(|n| start_login(world, NODES[n], "ann", delays[n] * 3));
                let sessions = logins.map(|task| finish(world, task));
                let current: Vec<usize> = (0..3).filter(|n| sessions[*n].is_current()).collect();
                assert_eq!(current.len(), 1, "race {race}: {current:?}");
                let online = world.node("n0").players().online("ann").unwrap();
                assert_eq!(online["ann"], NODES[current[0]]);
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
            assert!(later.is_current());
            drop(later);
            world.run_for(secs(1));
            earlier.set_status("still here").unwrap();
            assert!(
                world
                    .node(first)
                    .players()
                    .online("ann")
                    .unwrap()
                    .is_empty()
            );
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
        assert!(later.is_current());
    });
}

#[test]
fn a_follower_sees_only_its_friends_come_move_crash_and_leave() {
    run(Simulation::new(1), |world| {
        let ann = login(world, "n1", "ann");
        let players = world.node("n0").players();
        let mut following = players.follow(["ann", "bob", "cat"]).unwrap();
        assert_eq!(changes(world, &mut following), ["ann n1"]);
        let _bob = login(world, "n1", "bob");
        let _stranger = login(world, "n1", "stranger");
        ann.set_status("away").unwrap();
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

#[test]
fn followers_share_one_watch_and_their_lists_are_limited() {
    let simulation = Simulation::new(1).configure(|config| config.limits.max_arguments = 10_000);
    run(simulation, |world| {
        let node = world.node("n0");
        let players = node.players();
        let names = |count: usize| (0..count).map(|n| n.to_string()).collect::<Vec<_>>();
        let before = node.stats().presence.watches;
        let followers = [10_000, 200].map(|count| players.follow(names(count)).unwrap());
        assert_eq!(node.stats().presence.watches, before + 1);
        drop(followers);
        world.run_for(secs(1));
        assert_eq!(node.stats().presence.watches, before);

        let too_many = players.follow(names(10_001));
        assert!(matches!(too_many, Err(Error::TooMany { .. })));
        assert!(players.online("a".repeat(4077)).is_ok());
        let too_long = players.online("a".repeat(4078));
        assert!(matches!(too_long, Err(Error::TooLarge { limit: 4077, .. })));
    });
}

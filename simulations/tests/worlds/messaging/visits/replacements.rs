//! An exclusive login ends the earlier one everywhere, also if that one's server is lost.

use std::time::Duration;

use headcount::roster::Guard;
use headcount::{DisconnectReason, Node, Presence as _, Roster};
use headcount_simulations::{Simulation, World, with_state};

use super::NODES;
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const OLD: u32 = 1;
const NEW: u32 = 2;

/// Each server and the metadata that its watcher has received, in order.
type Shown = Vec<(String, u32)>;

fn party(node: &Node) -> Roster<u32> {
    node.roster("party").reconnect_window(secs(120))
}

fn cluster() -> Simulation {
    Simulation::of(NODES)
        .tick(Duration::from_millis(20))
        .node(async |server| {
            let mut updates = party(server.node()).watch().await?;
            while let Some(update) = updates.recv().await {
                let metas = update.players.values().flatten().filter_map(|it| it.meta);
                let shown = metas.map(|meta| (server.name().to_owned(), meta));
                with_state(|all: &mut Shown| all.extend(shown));
            }
            Ok(())
        })
}

fn log_in(world: &mut World, node: &str, player: &'static str, meta: u32) -> Guard<u32> {
    let seat = spawn(world, node, async move |node| {
        party(&node).exclusive().try_track(player, &meta, 1).await
    });
    wait_for_task(world, seat).unwrap().unwrap()
}

fn listed(world: &mut World, node: &str) -> Vec<u32> {
    let list = spawn(world, node, async |node| party(&node).list().await);
    let sessions = wait_for_task(world, list).unwrap().into_values().flatten();
    sessions.filter_map(|it| it.meta).collect()
}

fn end(world: &mut World, node: &str, guard: Guard<u32>) {
    let ending = spawn(world, node, async |_| guard.end().await);
    wait_for_task(world, ending).unwrap();
}

/// From now on, only what the watchers show afterwards is recorded.
fn forget_shown(world: &mut World) {
    world.run_for(secs(1));
    with_state(|all: &mut Shown| all.clear());
}

#[test]
fn after_a_crash_a_player_is_listed_once_and_end_frees_the_seat() {
    // The server still counts as Up, or is Down.
    for delay in [secs(0), secs(8)] {
        cluster().run(|world| {
            world.start_all();
            let _old = log_in(world, "n2", "ann", OLD);
            world.settle();
            world.crash("n2");
            world.run_for(delay);
            let new = log_in(world, "n1", "ann", NEW);
            forget_shown(world);
            assert_eq!([listed(world, "n0"), listed(world, "n1")], [[NEW], [NEW]]);
            end(world, "n1", new);
            let _bob = log_in(world, "n0", "bob", NEW);
        });
    }
}

#[test]
fn a_server_that_returns_never_shows_a_replaced_session_although_the_new_one_has_ended() {
    // It is Down, or has been Gone and writes its sessions again.
    for absence in [secs(8), secs(90)] {
        cluster().run(|world| {
            world.start_all();
            let old = log_in(world, "n2", "ann", OLD);
            world.settle();
            world.partition(&["n2"], &["n0", "n1"]);
            world.run_for(absence);
            let new = log_in(world, "n1", "ann", NEW);
            end(world, "n1", new);
            let old = world.on("n2", async move |_| old.set_meta(&OLD).map(|()| old));
            let old = old.unwrap();
            forget_shown(world);

            world.heal();
            let ending = spawn(world, "n2", async move |_| old.ended().await);
            assert_eq!(wait_for_task(world, ending), DisconnectReason::Replaced);
            world.run_for(secs(20));
            with_state(|all: &mut Shown| assert!(all.iter().all(|it| it.0 == "n2"), "{all:?}"));
            for node in NODES {
                assert!(listed(world, node).is_empty(), "{node}");
                let stored = world.read(node, async |it| it.hlen("headcount:presence:party").await);
                assert_eq!(stored, Ok(0), "{node}");
            }
        });
    }
}

#[test]
fn an_exclusive_login_spares_a_session_that_is_not_exclusive() {
    cluster().run(|world| {
        world.start_all();
        let other = spawn(world, "n2", async |node| {
            party(&node).track("ann", &OLD).await
        });
        let _other = wait_for_task(world, other).unwrap();
        world.settle();
        let _new = log_in(world, "n1", "ann", NEW);
        world.settle();
        assert_eq!(listed(world, "n0"), [NEW, OLD]);
    });
}

#[test]
#[ignore = "it simulates over an hour"]
fn the_orders_of_the_session_and_of_its_visit_are_removed_after_an_hour() {
    cluster().tick(Duration::from_millis(200)).run(|world| {
        world.start_all();
        let _old = log_in(world, "n2", "ann", OLD);
        let _new = log_in(world, "n1", "ann", NEW);
        let orders =
            |world: &World| world.read("n0", async |it| it.hlen("headcount:kicks:1").await);
        world.run_for(Duration::from_mins(59));
        assert_eq!(orders(world), Ok(2));
        world.run_for(Duration::from_mins(12));
        assert_eq!(orders(world), Ok(0));
    });
}

//! A roster's info lasts while a session can return, and no longer.

use std::time::Duration;

use headcount::roster::Guard;
use headcount::{Node, Presence as _, Roster};
use headcount_simulations::{Simulation, World};

use super::NODES;
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

fn party(node: &Node) -> Roster<()> {
    node.roster("party:1").reconnect_window(secs(10))
}

fn join(world: &mut World, node: &str) -> Guard<()> {
    let joining = spawn(world, node, async |node| {
        party(&node).track("ann", &()).await
    });
    wait_for_task(world, joining).unwrap()
}

/// The scenario begins with one member on `n2`, who has set the info to 7.
fn run(scenario: impl FnOnce(&mut World, Guard<()>) + Send) {
    let simulation = Simulation::of(NODES).tick(Duration::from_millis(50));
    let simulation =
        simulation.configure(|it| (it.grace, it.limits.max_memory_bytes) = (secs(60), 1 << 20));
    simulation.run(|world| {
        world.start_all();
        let member = join(world, "n2");
        let setting = spawn(world, "n2", async |node| party(&node).set_info(&7).await);
        wait_for_task(world, setting).unwrap();
        world.settle();
        scenario(world, member);
    });
}

fn info(world: &mut World) -> Option<u32> {
    let reading = spawn(world, "n0", async |node| {
        node.rosters("party:").get("party:1").await
    });
    wait_for_task(world, reading).unwrap().unwrap().info
}

#[test]
fn info_outlasts_a_deploy_and_a_partition_beyond_the_grace_period() {
    run(|world, _member| {
        world.leave("n2");
        world.start("n2");
        assert_eq!(info(world), Some(7));
        let _member = join(world, "n1");
        let other = spawn(world, "n0", async |node| {
            node.roster("other").track("bob", &()).await
        });
        let _other = wait_for_task(world, other).unwrap();
        world.settle();
        world.partition(&["n1"], &["n0", "n2"]);
        world.run_for(secs(200));
        world.heal();
        world.run_for(secs(20));
        assert_eq!(info(world), Some(7));
    });
}

#[test]
fn a_later_roster_does_not_inherit_the_info_of_a_crashed_server() {
    run(|world, _member| {
        world.crash("n2");
        world.run_for(secs(20));
        let _founder = join(world, "n0");
        assert_eq!(info(world), None);
    });
}

#[test]
fn a_login_spares_the_info_of_members_whose_server_is_paused_beyond_their_window() {
    run(|world, _member| {
        world.pause("n2");
        world.run_for(secs(20));
        let _guest = join(world, "n0");
        world.resume("n2");
        assert_eq!(info(world), Some(7));
    });
}

#[test]
fn a_server_that_returns_restores_the_info_that_a_login_has_removed() {
    run(|world, _member| {
        world.partition(&["n2"], &["n0", "n1"]);
        world.run_for(secs(200));
        let _guest = join(world, "n0");
        assert_eq!(info(world), None);
        world.heal();
        world.run_for(secs(20));
        assert_eq!(info(world), Some(7));
    });
}

#[test]
fn a_server_at_its_memory_limit_restores_the_info_too() {
    run(|world, _member| {
        world.partition(&["n2"], &["n0", "n1"]);
        world.run_for(secs(200));
        let _guest = join(world, "n0");
        world.on("n0", async |presence| {
            let mut keys = (0..).map(|it| format!("filler:{it}"));
            while (presence.set(keys.next().unwrap(), vec![0; 100_000]).await).is_ok() {}
        });
        world.heal();
        world.run_for(secs(20));
        assert_eq!(info(world), Some(7));
    });
}

#[test]
fn a_later_roster_on_the_same_server_does_not_restore_the_info() {
    run(|world, member| {
        let rejoining = spawn(world, "n2", async move |node| {
            member.end().await?;
            party(&node).track("bob", &()).await
        });
        let _founder = wait_for_task(world, rejoining).unwrap();
        world.settle();
        assert_eq!(info(world), None);
    });
}

#[test]
fn the_info_of_an_empty_roster_is_deleted() {
    run(|world, member| {
        world.on("n2", async move |_| drop(member));
        world.run_for(secs(60));
        let stored = world.read("n0", async |it| it.hlen("headcount:roster-info:1").await);
        assert_eq!(stored, Ok(0));
    });
}

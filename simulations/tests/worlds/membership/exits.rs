//! Exit detection: a kill is evidence that a process has ended, and no other fault is.

use std::time::Duration;

use headcount::Presence as _;
use headcount::membership::MemberState;
use headcount_cluster::Origin;
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{TIMEOUT, secs};

const HALF_A_SECOND: Duration = Duration::from_millis(500);
const NODES: [&str; 3] = ["n0", "n1", "n2"];

fn start(world: &mut World) -> [Origin; 3] {
    world.start_all();
    world.settle();
    NODES.map(|node| world.node(node).me().origin())
}

fn has_exited(world: &World, origin: Origin, observer: &str) -> bool {
    let presence = world.presence(observer);
    presence.shared().read(|state, _| state.has_exited(origin))
}

#[track_caller]
fn assert_no_exit(world: &mut World, origins: &[Origin], observers: &[&str]) {
    for _ in 0..20 {
        world.run_for(HALF_A_SECOND);
        for observer in observers {
            let is_reported = |it: &Origin| has_exited(world, *it, observer);
            assert!(!origins.iter().any(is_reported), "at {observer}");
        }
    }
}

fn reject_all(world: &mut World, node: &str) {
    for other in NODES.into_iter().filter(|other| *other != node) {
        world.reject(other, node);
        world.reject(node, other);
    }
}

#[test]
fn killed_nodes_have_exited_by_the_time_that_they_are_down() {
    for seed in seeds(0..3) {
        Simulation::new(seed).run(|world| {
            let origins = start(world);
            let survivor = NODES[seed as usize % 3];
            let victims = || std::iter::zip(NODES, origins).filter(|(node, _)| *node != survivor);
            victims().for_each(|(node, _)| world.crash(node));
            world.until("both have exited", HALF_A_SECOND, |world| {
                victims().all(|(node, origin)| {
                    let has_exited = has_exited(world, origin, survivor);
                    let is_up = world.state_of(node, survivor) == Some(MemberState::Up);
                    assert!(has_exited || is_up, "{node}");
                    has_exited
                })
            });
        });
    }
}

#[test]
fn a_kill_counts_as_soon_as_a_joining_node_is_ready() {
    for seed in seeds(0..4) {
        let [old, new] = [["n0", "n1"], ["n1", "n0"]][seed as usize % 2];
        let simulation = Simulation::new(seed).nodes(2);
        simulation.run(|world| {
            world.start_all();
            world.leave(new);
            world.start(new);
            let origin = world.node(new).me().origin();
            world.crash(new);
            world.until("it has exited", secs(1), |world| {
                has_exited(world, origin, old)
            });
        });
    }
}

#[test]
fn no_firewall_pause_or_power_loss_is_an_exit() {
    let faults: [fn(&mut World, &str); 4] = [
        reject_all,
        |world, node| world.partition(&[node], &NODES[..2]),
        World::pause,
        World::power_off,
    ];
    for (fault, has_proxy) in faults.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        Simulation::new(1).run(|world| {
            if has_proxy {
                world.proxy("n2");
            }
            let origins = start(world);
            fault(world, "n2");
            assert_no_exit(world, &origins, &NODES[..2]);
            world.heal();
            assert_no_exit(world, &origins, &NODES[..2]);
        });
    }
}

#[test]
fn a_kill_and_a_restart_behind_a_proxy_are_a_silent_loss() {
    Simulation::new(1).run(|world| {
        let origins = start(world);
        world.proxy("n2");
        world.run_for(secs(1));
        world.crash("n2");
        assert_no_exit(world, &origins, &NODES[..2]);
        world.start("n2");
        assert_no_exit(world, &origins, &NODES[..2]);
    });
}

#[test]
fn a_restart_at_the_same_address_shows_the_exit_of_a_node_that_lost_power() {
    Simulation::new(1).run(|world| {
        let origins = start(world);
        world.power_off("n2");
        assert_no_exit(world, &origins, &NODES[..2]);
        world.start("n2");
        world.until("it has exited", secs(1), |world| {
            (NODES[..2].iter()).all(|observer| has_exited(world, origins[2], observer))
        });
    });
}

#[test]
fn a_node_that_rejoins_with_a_new_incarnation_has_not_exited() {
    let simulation = Simulation::new(1).configure(|config| config.grace = secs(3));
    simulation.run(|world| {
        let origins = start(world);
        world.partition(&["n2"], &NODES[..2]);
        assert_no_exit(world, &origins, &NODES);
        world.heal();
        assert_no_exit(world, &origins, &NODES);
        assert_ne!(world.node("n2").me().origin(), origins[2]);
    });
}

/// Meanwhile the others may have handed the cluster over to nodes that the observer does not know.
#[test]
fn kills_that_a_node_learns_of_only_after_its_pause_or_partition_do_not_count() {
    type Step = fn(&mut World);
    let outages: [(Step, Step); 2] = [
        (|world| world.pause("n0"), |world| world.resume("n0")),
        (|world| world.partition(&["n0"], &NODES[1..]), World::heal),
    ];
    for (begin, end) in outages {
        Simulation::new(1).run(|world| {
            let origins = start(world);
            begin(world);
            world.run_for(secs(6));
            world.crash("n1");
            world.crash("n2");
            world.run_for(secs(1));
            end(world);
            assert_no_exit(world, &origins, &["n0"]);
        });
    }
}

#[test]
fn a_kill_counts_again_after_a_firewall_has_reset_the_connections() {
    Simulation::new(1).run(|world| {
        let origins = start(world);
        reject_all(world, "n2");
        world.run_for(secs(5));
        world.heal();
        world.on("n2", async |it| it.set("a", "b").await.unwrap());
        world.settle();
        world.until("all are linked", TIMEOUT, |world| {
            world.node("n2").stats().cluster.links_up == 2
        });
        world.run_for(HALF_A_SECOND);
        world.crash("n2");
        world.until("it has exited", HALF_A_SECOND, |world| {
            (NODES[..2].iter()).all(|observer| has_exited(world, origins[2], observer))
        });
    });
}

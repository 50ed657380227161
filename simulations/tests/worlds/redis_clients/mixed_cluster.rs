//! Nodes in primary mode among game servers that have no Redis port.
//!
//! A game server may lack the features `resp` and `lua`, so it must not remain the primary.

use std::time::Duration;

use headcount_simulations::{Simulation, World};

use super::connection::call;
use super::{leader, primary_mode};
use crate::inspect::secs;

/// More than there are voters.
const GAMES: [&str; 6] = ["g0", "g1", "g2", "g3", "g4", "g5"];
const PORTS: [&str; 2] = ["r0", "r1"];

/// Starts the game servers first, so that they have all the votes.
fn run(test: impl FnOnce(&mut World) + Send) {
    Simulation::of(GAMES.into_iter().chain(PORTS)).run(|world| {
        for name in GAMES {
            world.start(name);
        }
        world.run_for(secs(2));
        let game = world.presence(GAMES[0]);
        assert!(game.shared().read(|state, _| state.primary().is_none()));
        for name in PORTS {
            let seeds = vec![world.address(GAMES[0]).to_string()];
            world.configure(name, primary_mode);
            world.configure(name, |config| config.seeds = seeds);
            world.start(name);
        }
        test(world);
    });
}

fn await_leader_among(world: &mut World, names: &[&str]) -> String {
    world.until("a node in primary mode leads", secs(15), |world| {
        leader(world).is_some_and(|it| names.contains(&&*it))
    });
    leader(world).unwrap()
}

#[test]
fn a_node_in_primary_mode_becomes_the_leader_and_another_succeeds_it() {
    run(|world| {
        assert_eq!(call(world, PORTS[0], "INCR n").unwrap(), ["1"]);
        let primary = await_leader_among(world, &PORTS);
        assert_eq!(call(world, PORTS[1], "INCR n").unwrap(), ["2"]);
        let other = PORTS.into_iter().find(|it| *it != primary).unwrap();
        world.crash(&primary);
        await_leader_among(world, &[other]);
        assert_eq!(call(world, other, "INCR n").unwrap(), ["3"]);
    });
}

#[test]
fn the_only_node_in_primary_mode_leads_even_while_it_is_slow() {
    run(|world| {
        world.leave(PORTS[1]);
        await_leader_among(world, &PORTS[..1]);
        world.starve(PORTS[0], Duration::from_millis(480), secs(1) / 2);
        world.run_for(secs(20));
        assert_eq!(leader(world).as_deref(), Some(PORTS[0]));
    });
}

#[test]
fn a_named_voter_without_a_port_executes_the_commands_of_the_others() {
    let simulation = Simulation::of([GAMES[0], PORTS[0]]);
    let simulation = simulation.configure(|config| config.voters = vec![GAMES[0].to_owned()]);
    simulation.run(|world| {
        world.start(GAMES[0]);
        let seeds = vec![world.address(GAMES[0]).to_string()];
        world.configure(PORTS[0], primary_mode);
        world.configure(PORTS[0], |config| config.seeds = seeds);
        world.start(PORTS[0]);
        assert_eq!(call(world, PORTS[0], "RPUSH waiting job").unwrap(), ["1"]);
        let moved = call(world, PORTS[0], "RPOPLPUSH waiting active");
        assert_eq!(moved.unwrap(), ["job"]);
        assert_eq!(leader(world).as_deref(), Some(GAMES[0]));
    });
}

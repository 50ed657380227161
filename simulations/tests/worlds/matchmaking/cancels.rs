//! A cancellation holds, whatever happens to the ticket's node and to its matchmaker.

use headcount::actors::{ActorError, MatchStatus, ServerOptions};
use headcount_simulations::World;

use super::servers::{
    duel, matchmaker_first, on, poll_detached, queue, run, serve, serve_with, simulation, status,
};
use crate::actors::tally::run_scenario;
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

fn cancel_ann(world: &mut World, node: &str) -> bool {
    on(world, node, async |it| it.cancel("ann").await.unwrap())
}

fn cancelled() -> ActorError {
    ActorError::Cancelled {
        player: "ann".into(),
    }
}

#[test]
fn a_redis_clients_ticket_can_be_cancelled_just_after_its_node_has_stopped() {
    for is_crash in [false, true] {
        run(|world| {
            poll_detached(world, "n0", "ann");
            world.run_for(secs(1));
            if is_crash {
                world.crash("n0");
            } else {
                drop(world.leave("n0"));
            }
            world.run_for(secs(2));
            assert!(cancel_ann(world, "n1"));
            assert_eq!(poll_detached(world, "n2", "ann")["code"], "CANCELLED");
            assert!(!cancel_ann(world, "n2"));
        });
    }
}

#[test]
fn a_ticket_can_be_cancelled_while_its_node_is_down() {
    run(|world| {
        let party = queue(world, "n0", duel, "ann bob");
        world.pause("n0");
        world.run_for(secs(8));
        assert_eq!(status(world, "ann"), MatchStatus::Idle);
        assert!(cancel_ann(world, "n1"));
        let matches = serve(world, "n2", ServerOptions::new("s"));
        world.resume("n0");
        assert_eq!(wait_for_task(world, party), Err(cancelled()));
        assert!(matches.borrow().is_empty());
    });
}

#[test]
fn a_confirmed_cancellation_survives_its_matchmaker() {
    run(|world| {
        queue(world, "n0", duel, "first").abort();
        let party = queue(world, "n1", duel, "ann bob");
        assert_eq!(matchmaker_first(world)[0], "n0");
        world.cut("n0", "n1");
        assert!(cancel_ann(world, "n2"));
        world.power_off("n0");
        let _matches = serve(world, "n2", ServerOptions::new("s"));
        assert_eq!(wait_for_task(world, party), Err(cancelled()));
    });
}

#[test]
fn a_matchmaker_that_was_just_cut_off_confirms_no_cancellation() {
    run(|world| {
        queue(world, "n0", duel, "first").abort();
        let party = queue(world, "n1", duel, "ann bob");
        world.partition(&["n0"], &["n1", "n2"]);
        let cancelling = spawn(world, "n0", async |node| {
            node.matchmaking("arena").cancel("ann").await
        });
        let _matches = serve(world, "n2", ServerOptions::new("s"));
        wait_for_task(world, party).unwrap();
        assert_ne!(wait_for_task(world, cancelling), Ok(true));
    });
}

#[test]
fn a_side_without_most_voters_confirms_no_cancellation() {
    let simulation = simulation(1).nodes(5).configure(|it| {
        it.voters = ["n0", "n1", "n2"].map(String::from).into();
    });
    run_scenario(simulation, |world| {
        queue(world, "n0", duel, "first").abort();
        let party = queue(world, "n1", duel, "ann bob");
        world.partition(&["n0", "n3", "n4"], &["n1", "n2"]);
        let cancelling = spawn(world, "n0", async |node| {
            node.matchmaking("arena").cancel("ann").await
        });
        let _matches = serve(world, "n2", ServerOptions::new("s"));
        wait_for_task(world, party).unwrap();
        assert_ne!(wait_for_task(world, cancelling), Ok(true));
    });
}

#[test]
fn cancelling_settles_the_assignment_of_a_ticket_whose_node_has_crashed() {
    for is_accepted_first in [false, true] {
        run(|world| {
            let assignments = serve_with(world, "n2", ServerOptions::new("s"), async |it| it);
            poll_detached(world, "n0", "ann");
            poll_detached(world, "n0", "bob");
            world.run_for(secs(1));
            world.crash("n0");
            world.run_for(secs(2));
            let assignment = assignments.borrow_mut().remove(0);
            if !is_accepted_first {
                assert!(cancel_ann(world, "n1"));
            }
            let running = world.on("n2", async |_| assignment.accept().await);
            assert_eq!(running.is_ok(), is_accepted_first);
            assert!(!cancel_ann(world, "n1"));
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_id_of_a_cancelled_ticket_can_be_used_again_once_its_outcome_has_expired() {
    run_scenario(simulation(1).tick(secs(1) / 50), |world| {
        poll_detached(world, "n0", "ann");
        assert!(cancel_ann(world, "n1"));
        world.run_for(secs(125));
        for node in ["n1", "n2"] {
            assert_eq!(poll_detached(world, node, "ann")["state"], "queued");
            world.run_for(secs(2));
        }
    });
}

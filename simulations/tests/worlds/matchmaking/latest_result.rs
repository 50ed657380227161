//! A player who leaves a match early and queues again, as in battle royale.

use headcount::actors::{MatchStatus, ServerMatch, ServerOptions};
use headcount_simulations::World;
use serde_json::{Value, json};

use super::servers::{duel, on, queue, run, serve, status};
use crate::inspect::secs;
use crate::tasks::wait_for_task;

/// Starts a match for ann and a partner, on a new server.
fn start(world: &mut World, node: &str, partner: &str) -> ServerMatch {
    let matches = serve(world, node, ServerOptions::new(partner));
    let party = queue(world, "n1", duel, &format!("ann {partner}"));
    wait_for_task(world, party).unwrap();
    world.run_for(secs(1) / 2);
    matches.borrow()[0].clone()
}

fn eliminate_ann(world: &mut World, running: &ServerMatch) {
    let running = running.clone();
    assert!(world.on("n0", async move |_| running.remove_player("ann").unwrap()));
    world.run_for(secs(1) / 2);
}

fn finish(world: &mut World, node: &str, running: ServerMatch, result: &'static str) {
    world.on(node, async move |_| running.finish(&result).unwrap());
    world.run_for(secs(1) / 2);
}

fn result(world: &mut World, player: &'static str) -> Value {
    json!(status(world, player))["result"].take()
}

#[test]
fn an_older_match_does_not_overwrite_a_newer_result() {
    for is_eliminated in [true, false] {
        run(|world| {
            let older = start(world, "n0", "bob");
            if is_eliminated {
                eliminate_ann(world, &older);
            }
            let newer = start(world, "n0", "cat");
            finish(world, "n0", newer, "newer");
            finish(world, "n0", older, "older");
            assert_eq!(result(world, "ann"), "newer");
            assert_eq!(result(world, "bob"), "older");
        });
    }
}

#[test]
fn a_player_who_has_left_two_matches_gets_only_the_result_of_the_second() {
    run(|world| {
        let [older, newer] = ["bob", "cat"].map(|partner| {
            let running = start(world, "n0", partner);
            eliminate_ann(world, &running);
            running
        });
        finish(world, "n0", older, "older");
        assert_eq!(status(world, "ann"), MatchStatus::Idle);
        finish(world, "n0", newer, "newer");
        assert_eq!(result(world, "ann"), "newer");
    });
}

#[test]
fn a_player_who_has_queued_again_and_cancelled_stays_idle() {
    run(|world| {
        let older = start(world, "n0", "bob");
        drop(queue(world, "n1", duel, "ann"));
        finish(world, "n0", older, "older");
        assert_eq!(on(world, "n2", async |it| it.cancel("ann").await), Ok(true));
        assert_eq!(status(world, "ann"), MatchStatus::Idle);
    });
}

#[test]
fn a_result_from_the_other_side_of_a_partition_does_not_hide_a_newer_match() {
    run(|world| {
        let older = start(world, "n0", "bob");
        world.partition(&["n0"], &["n1", "n2"]);
        let newer = start(world, "n2", "cat");
        finish(world, "n0", older, "older");
        world.heal();
        world.run_for(secs(5));
        assert_eq!(result(world, "bob"), "older");
        assert_eq!(json!(status(world, "ann"))["reservations"]["ann"], "ANN");
        finish(world, "n2", newer, "newer");
        assert_eq!(result(world, "ann"), "newer");
    });
}

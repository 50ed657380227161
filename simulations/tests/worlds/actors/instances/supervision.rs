//! Actors that keep panicking, and mailboxes that overflow.

use headcount::actors::ActorError;
use headcount_simulations::World;

use crate::actors::tally::{
    TICK_POISON, TallyCommand, ask, collect_updates, create, log_count, on, run_default, tallies,
    tally_keys,
};
use crate::inspect::{run_command, secs};
use crate::membership::log::{capture_warnings, warnings_with};
use crate::tasks::{spawn, wait_for_task};

fn failed_ids(world: &World, node: &str) -> Vec<String> {
    let failed = tallies(&world.node(node)).failed();
    failed.into_iter().map(|actor| actor.id).collect()
}

fn wait_until_failed(world: &mut World, node: &str) {
    world.until("the actor fails", secs(90), |world| {
        !failed_ids(world, node).is_empty()
    });
}

#[test]
fn a_match_whose_tick_panics_backs_off_and_then_stops_although_a_player_calls_it() {
    capture_warnings();
    run_default(|world| {
        let seat = on(world, "n0", async |tallies| {
            tallies.pool("duel", 2).join("ann").await.unwrap()
        });
        let id = seat.id().to_owned();
        let received = spawn(world, "n0", async |_| collect_updates(seat).await);
        world.run_for(secs(2));
        ask(world, "n0", &id, TallyCommand::Add(TICK_POISON)).unwrap();
        world.run_for(secs(2));
        assert_eq!(log_count("started"), 2);
        let received = wait_for_task(world, received);
        assert_eq!(received.last().unwrap(), "it panicked: a poisoned\ntick");
        assert_eq!(
            (log_count("started"), failed_ids(world, "n0")),
            (6, vec![id])
        );
        assert_eq!(warnings_with(r"it panicked: a poisoned\ntick").len(), 6);
        assert_eq!(tallies(&world.node("n0")).list("duel"), []);
    });
}

#[test]
#[ignore = "slow"]
fn a_deserted_match_whose_left_hook_panics_stops() {
    run_default(|world| {
        on(world, "n0", async |tallies| {
            drop(tallies.pool("duel", 2).join("cursed").await.unwrap());
        });
        wait_until_failed(world, "n0");
        assert_eq!(log_count("started"), 6);
    });
}

#[test]
#[ignore = "slow"]
fn failures_that_are_minutes_apart_do_not_stop_an_actor() {
    run_default(|world| {
        let [host, ..] = create(world, "a");
        for _ in 0..3 {
            ask(world, host, "a", TallyCommand::Add(0)).unwrap();
            // This count is not saved, because a snapshot has just been taken.
            let tally = tallies(&world.node(host)).get("a");
            world.on(host, async move |_| {
                tally.tell(TallyCommand::Add(TICK_POISON)).unwrap();
            });
            world.run_for(secs(72));
        }
        assert_eq!(ask(world, host, "a", TallyCommand::Read), Ok(0));
        assert_eq!(log_count("started"), 4);
    });
}

#[test]
#[ignore = "slow"]
fn a_failed_actor_keeps_its_id_and_snapshot_until_an_operator_restarts_or_discards_it() {
    run_default(|world| {
        let [host, other, _] = create(world, "a");
        ask(world, other, "a", TallyCommand::Add(TICK_POISON)).unwrap();
        wait_until_failed(world, other);
        let created = on(world, other, async |tallies| tallies.create("a").await);
        assert!(matches!(created, Err(ActorError::Failed { .. })));
        let last = tallies(&world.node(other)).failed().remove(0).node;
        assert_ne!(last.as_str(), host, "it was tried on a second host");
        assert_eq!(
            run_command(world, other, "ACTORS FAILED")[1..],
            [format!(r#"tally a {last} "it panicked: a poisoned\ntick""#)]
        );

        // The sweep after a crash leaves the snapshot alone.
        world.crash(host);
        world.run_for(secs(40));
        assert_eq!(
            run_command(world, other, "ACTORS RESTART tally b"),
            ["(integer) 0"]
        );
        assert_eq!(
            run_command(world, other, "ACTORS RESTART tally"),
            ["(integer) 1"]
        );
        assert_eq!(failed_ids(world, other), [""; 0]);
        wait_until_failed(world, other);
        assert_eq!(
            log_count("started"),
            12,
            "it resumes from the same snapshot"
        );

        let restarted = on(world, other, async |tallies| tallies.restart("a").await);
        assert_eq!(restarted, Ok(true));
        wait_until_failed(world, other);
        world.run_for(secs(1));
        assert_eq!(
            run_command(world, other, "ACTORS DISCARD tally a"),
            ["(integer) 1"]
        );
        assert_eq!(tally_keys(world, other), [""; 0]);
        assert_eq!(tallies(&world.node(other)).discard("a"), Ok(false));
        let count = on(world, other, async |tallies| {
            tallies.create("a").await?.ask(TallyCommand::Read).await
        });
        assert_eq!(count, Ok(0));
    });
}

#[test]
fn a_mailbox_holds_16_mib_and_a_dropped_message_is_logged() {
    capture_warnings();
    run_default(|world| {
        let [host, ..] = create(world, "a");
        ask(world, host, "a", TallyCommand::Read).unwrap();
        on(world, host, async |tallies| {
            for _ in 0..34 {
                let message = TallyCommand::Mark("x".repeat(1 << 19));
                tallies.get("a").tell(message).unwrap();
            }
        });
        assert_eq!(ask(world, host, "a", TallyCommand::Read), Ok(32));
        let warnings = warnings_with("was dropped, because its mailbox has reached the limit");
        assert_eq!(warnings.len(), 1, "{warnings:?}");
    });
}

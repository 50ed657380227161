//! Private events, and the order of events and gaps.

use futures::StreamExt as _;
use headcount::Presence as _;
use tokio::time::sleep;

use crate::actors::tally::{TallyCommand, ask, collect_updates, create, on, run_default, tallies};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

#[test]
fn a_private_event_reaches_only_its_players_in_order_with_the_others() {
    run_default(|world| {
        let [host, other, _] = create(world, "a");
        let received = on(world, other, async |tallies| {
            let actor = tallies.get("a");
            let ann = tallies.join("a", "ann").await.unwrap();
            let bob = tallies.join("a", "bob").await.unwrap();
            let spectator = actor.follow().await.unwrap();
            for command in [
                TallyCommand::Whisper(vec!["ann".into()], "ace".into()),
                TallyCommand::Add(1),
                TallyCommand::Whisper(vec!["bob".into(), "ann".into()], "team".into()),
                TallyCommand::Whisper(vec![], "nobody".into()),
                TallyCommand::Add(1),
                TallyCommand::Stop,
            ] {
                actor.tell(command).unwrap();
            }
            [
                collect_updates(ann).await.join(" "),
                collect_updates(bob).await.join(" "),
                collect_updates(spectator).await.join(" "),
            ]
        });
        assert_eq!(received, ["+ann +bob ace 1 team 2", "+bob 1 team 2", "1 2"]);
        assert!(tallies(&world.node(host)).matches_of("ann").is_empty());
    });
}

#[test]
#[ignore = "slow"]
fn a_follower_that_was_paused_gets_a_gap_before_the_events_jump() {
    for pause in [4, 9] {
        run_default(|world| {
            let [host, follower, _] = create(world, "a");
            let updates = on(world, follower, async |tallies| {
                tallies.get("a").follow().await.unwrap()
            });
            let received = spawn(world, follower, async |_| collect_updates(updates).await);
            spawn(world, host, async |node| {
                let actor = tallies(&node).get("a");
                for _ in 0..700 {
                    actor.tell(TallyCommand::Add(1)).unwrap();
                    sleep(secs(1) / 50).await;
                }
                actor.tell(TallyCommand::Stop).unwrap();
            });
            world.run_for(secs(1));
            world.pause(follower);
            world.run_for(secs(pause));
            world.resume(follower);
            let received = wait_for_task(world, received);
            for run in received.split(|update| update == "gap") {
                let counts: Vec<u64> = run.iter().map(|it| it.parse().unwrap()).collect();
                assert!(counts.is_sorted_by(|a, b| a + 1 == *b), "{received:?}");
            }
            assert_eq!(received.last().unwrap(), "700");
        });
    }
}

/// These bytes are the wire format: the header `Event`, the JSON, and the number in whitespace.
#[test]
fn a_missing_number_is_a_gap_and_an_event_of_an_older_host_needs_none() {
    run_default(|world| {
        let [host, ..] = create(world, "a");
        let updates = on(world, host, async |tallies| {
            tallies.get("a").follow().await.unwrap()
        });
        ask(world, host, "a", TallyCommand::Add(1)).unwrap();
        let received = world.on(host, async |presence| {
            for event in ["\0\"third\"       \n", "\0\"unnumbered\""] {
                let topic = "headcount:events:1:tally:a";
                presence.publish(topic, event).await.unwrap();
            }
            collect_updates(updates.take(4)).await
        });
        assert_eq!(received, ["1", "gap", "third", "unnumbered"]);
    });
}

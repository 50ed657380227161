//! Internal subscriptions while a node that has no part in the call is paused or slow.

use std::time::Duration;

use futures::StreamExt as _;
use headcount::Presence as _;
use tokio::time::Instant;

use crate::actors::tally::{Tally, TallyCommand, ask, collect_updates, create, on, run_default};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

#[test]
fn a_paused_node_delays_only_the_first_join_and_only_briefly() {
    run_default(|world| {
        let [_, caller, bystander] = create(world, "a");
        world.pause(bystander);
        on(world, caller, async |tallies| {
            let started_at = Instant::now();
            let ann = tallies.join("a", "ann").await.unwrap();
            assert!(started_at.elapsed() < secs(1) / 2);

            let started_at = Instant::now();
            let follower = tallies.get("a").follow().await.unwrap();
            assert!(started_at.elapsed() < secs(1) / 5);

            tallies.get("a").tell(TallyCommand::Add(1)).unwrap();
            assert_eq!(collect_updates(ann.take(2)).await, ["+ann", "1"]);
            assert_eq!(collect_updates(follower.take(1)).await, ["1"]);
        });
    });
}

#[test]
fn a_follower_waits_for_a_slow_host() {
    run_default(|world| {
        let [host, caller, _] = create(world, "a");
        let latency = Duration::from_millis(500)..Duration::from_millis(510);
        world.slow_link(caller, host, latency);
        let follower = on(world, caller, async |tallies| {
            tallies.get("a").follow().await.unwrap()
        });
        for _ in 0..2 {
            ask(world, host, "a", TallyCommand::Add(1)).unwrap();
            world.run_for(secs(1));
        }
        let received = on(world, caller, async |_| {
            collect_updates(follower.take(1)).await
        });
        assert_eq!(received, ["1"]);
    });
}

#[test]
fn a_paused_node_delays_no_subscription_for_long() {
    run_default(|world| {
        world.pause("n2");
        let task = spawn(world, "n0", async |node| {
            let started_at = Instant::now();
            let _rooms = node.rooms("/new").await.unwrap();
            let _hosting = node.actors::<Tally>("new").host().await.unwrap();
            let internal = started_at.elapsed();
            let _subscription = node.presence().subscribe("chat").await.unwrap();
            (internal, started_at.elapsed())
        });
        let (internal, total) = wait_for_task(world, task);
        assert!(internal < secs(1) * 3 / 4, "{internal:?}");
        assert!(total <= internal + secs(1) / 2, "{total:?}");
    });
}

//! The expiry of a key, as a watcher on another node sees it.

use headcount::presence::Ttl;
use headcount::{ChangeKind, Presence as _, WatchEvent, Watching as _};
use headcount_simulations::Simulation;
use runtime_harness::nodes::name;

use crate::inspect::secs;

#[test]
fn a_change_has_its_node_as_author_and_an_expiry_has_none() {
    Simulation::new(0).nodes(2).run(|world| {
        world.start_all();
        world.settle();
        let mut watch = world.on("n0", async |presence| presence.watch("k").await.unwrap());
        world.on("n1", async |presence| {
            presence.setex("k", "v", 1).await.unwrap();
        });
        let received = world.on("n0", async move |_| {
            let mut received = Vec::new();
            while received.len() < 3 {
                let event = watch.recv().await;
                let Some(WatchEvent::Change(change)) = event else {
                    panic!("{event:?}")
                };
                received.push((change.kind, change.author.and_then(|author| author.node)));
            }
            received
        });
        assert_eq!(
            received,
            [
                (ChangeKind::Set, Some(name("n1"))),
                (ChangeKind::Deadline, Some(name("n1"))),
                (ChangeKind::Expired, None)
            ]
        );
    });
}

#[test]
fn a_rate_limiter_expires_although_another_node_deletes_it_at_the_same_time() {
    Simulation::of(["a", "b"]).run(|world| {
        world.start_all();
        world.settle();
        let [a, b] = ["a", "b"].map(|it| world.node(it).immediate());
        a.incrby_expire_nx("attempts", 1, 10).unwrap();
        world.run_for(secs(1));
        assert_eq!(a.del("attempts"), Ok(1));
        assert_eq!(b.incrby_expire_nx("attempts", 1, 10), Ok(2));
        world.run_for(secs(1));
        assert_eq!(a.get("attempts").unwrap().unwrap(), "1");
        world.run_for(secs(9));
        assert_eq!([a, b].map(|it| it.exists("attempts")), [Ok(0), Ok(0)]);
    });
}

#[test]
fn the_first_of_concurrent_atomic_calls_sets_a_rate_limiter_s_expiry() {
    Simulation::of(["a", "b"]).run(|world| {
        world.start_all();
        world.settle();
        // One of them is the leader.
        for node in ["a", "b"] {
            let key = format!("attempts:{node}");
            let (sums, ttl) = world.on(node, async move |presence| {
                let atomic = presence.atomic();
                let count = |seconds| atomic.incrby_expire_nx(&key, 1, seconds);
                let sums = futures::join!(count(10), count(1_000));
                (sums, presence.ttl(&key).await.unwrap())
            });
            assert_eq!(sums, (Ok(1), Ok(2)));
            assert!(matches!(ttl, Ttl::Remaining(it) if it <= secs(10)));
        }
    });
}

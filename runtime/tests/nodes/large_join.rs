//! A node that is loading a snapshot shares its thread with gossip, links and probes.

use std::collections::BTreeSet;

use headcount::Presence;
use headcount_cluster::World;

use crate::nodes::builder;

#[tokio::test]
async fn other_tasks_run_between_the_slices_of_a_snapshot() {
    const ENTRIES: usize = 50_000;
    let old = builder("old").start().await.unwrap();
    for entry in 0..ENTRIES {
        old.presence()
            .sadd("players", entry.to_string())
            .await
            .unwrap();
    }
    let joiner = builder("joiner").seeds([old.me().addr.to_string()]);
    let mut seen = BTreeSet::new();
    let observing = async {
        let joiner = joiner.start_on(World::real()).await.unwrap();
        while seen.last() != Some(&ENTRIES) {
            seen.insert(joiner.stats().presence.rows);
            tokio::task::yield_now().await;
        }
    };
    tokio::task::LocalSet::new().run_until(observing).await;
    assert!(seen.len() > 20, "{seen:?}");
}

//! `0.1.9/any/` and `0.1.9/majority/`: four nodes with that `home_requires`, which were killed
//! together. `0.1.9/actors.backup` is a backup of the second.
//!
//! The node `a` held the lock `boss`, and was the second host of these guilds:
//!
//! | guild | gold | state |
//! |---|---|---|
//! | `asleep` | 1 | sleeps, with an alarm in a century |
//! | `awaited` | 4 | runs, and has saved to all nodes |
//! | `copied` | 55 | runs, and only the files `copies` have the last 50 |
//! | `ended` | | has ended |
//!
//! The hash `epochs` has the fencing token that each has read last. The last writes are atomic
//! commands of the library and of a Redis client. With `majority`, they are only in the files
//! `consensus`, and the backup lacks them.

use std::time::Duration;

use headcount::presence::Ttl;
use headcount::{HomeRequires, Node, Presence as _};

use super::sleeping_guild::{Epoch, Order, guilds};
use crate::fixtures::{copy_of, restore_backup, text};
use crate::nodes::{builder, in_time, start, start_together, until};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const DECADE: Duration = Duration::from_hours(10 * 365 * 24);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_any_opens_with_either_setting_at_higher_epochs_and_with_a_free_lock() {
    for home_requires in [HomeRequires::default(), HomeRequires::Any] {
        check_cluster("0.1.9/any", home_requires).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_majority_opens_with_either_setting_at_higher_epochs_and_with_a_free_lock() {
    for home_requires in [HomeRequires::default(), HomeRequires::Any] {
        check_cluster("0.1.9/majority", home_requires).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restore_actors_resume_at_higher_epochs_and_the_lock_is_free() {
    let node = start(builder("new")).await;
    restore_backup("0.1.9/actors.backup", &node);
    check_actors(&node).await;
    assert!(node.try_lock("boss").await.unwrap().is_some());
    assert_eq!(node.presence().atomic().incr("tickets").await, Ok(5));
}

async fn check_cluster(fixture: &str, home_requires: HomeRequires) {
    let data_dir = copy_of(fixture);
    let nodes = start_together(&NAMES, |node| {
        node.cluster_size(NAMES.len())
            .home_requires(home_requires)
            .data_dir(data_dir.path())
    })
    .await;
    // Another node than the stored host and holder takes over.
    let node = &nodes[1];
    check_actors(node).await;
    assert!(in_time(node.lock("boss")).await.unwrap().is_held());
    check_last_writes(node).await;
}

async fn check_actors(node: &Node) {
    let guilds = guilds(node);
    let _hosting = guilds.host().await.unwrap();
    for (id, gold) in [("awaited", 4), ("copied", 55)] {
        assert_eq!(
            guilds.get(id).ask(Order::Describe).await,
            Ok((gold, None)),
            "{id}"
        );
    }
    let (gold, alarm) = guilds.get("asleep").ask(Order::Describe).await.unwrap();
    assert!(gold == 1 && alarm.unwrap() > DECADE, "{gold} {alarm:?}");
    let created_again = guilds.create("ended").await.unwrap();
    assert_eq!(created_again.ask(Order::Describe).await, Ok((0, None)));

    for id in ["asleep", "awaited", "copied", "ended"] {
        let stored = node.presence().hget("epochs", id).await.unwrap().unwrap();
        let stored: u64 = text(&stored).parse().unwrap();
        let epoch = guilds.get(id).ask(Epoch).await.unwrap();
        assert!(stored > 1 && epoch > stored, "{id}: {stored}, then {epoch}");
    }
}

async fn check_last_writes(node: &Node) {
    let presence = node.presence();
    assert_eq!(presence.atomic().incr("tickets").await, Ok(6));
    assert_eq!(presence.atomic().incr("attempts").await, Ok(3));
    for (key, value) in [("sword", "ann"), ("shield", "bob"), ("map", "forest")] {
        assert_eq!(presence.set_nx(key, "again").await, Ok(false), "{key}");
        until(key, async || {
            presence.get(key).await == Ok(Some(value.into()))
        })
        .await;
    }
    for key in ["attempts", "shield"] {
        let ttl = presence.ttl(key).await.unwrap();
        assert!(
            matches!(ttl, Ttl::Remaining(left) if left > DECADE),
            "{key}: {ttl:?}"
        );
    }
    let laps = node.leaderboard("laps").await.unwrap();
    until("both laps are ranked", async || {
        let top = laps
            .top(10)
            .into_iter()
            .map(|it| format!("{} {}", it.player, it.score));
        top.eq(["ann 61", "bob 59.75"])
    })
    .await;
}

//! `0.1.4/actors/` and `0.1.4/backup`: four nodes that were killed together, and their backup.
//!
//! Both have a hash, an expiring set, a list, an ephemeral string, an award, and these guilds:
//!
//! | guild | gold | state |
//! |---|---|---|
//! | `asleep` | 1 | sleeps |
//! | `later` | 2 | sleeps, with an alarm in a century |
//! | `due` | 3 | sleeps, with an alarm that is due |
//! | `awaited` | 4 | runs, and has saved to all nodes |
//! | `copied` | 55 | runs, and only the files `copies` have the last 50 |

use std::time::Duration;

use headcount::{Node, Presence as _};

use super::sleeping_guild::{INTEREST, Order, guilds};
use crate::fixtures::{copy_of, restore_backup};
use crate::nodes::{builder, start, start_together, until};

/// The smallest cluster that has backup nodes.
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const CLUSTER: &str = "stored-actors";
const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);

/// Checks what both the data directories and the backup hold.
async fn check_keys_and_actors(node: &Node) {
    let presence = node.presence();
    assert_eq!(
        presence.hget("player:ann", "level").await.unwrap().unwrap(),
        "7"
    );
    assert_eq!(presence.sismember("bans", "eve").await, Ok(true));
    assert_eq!(presence.persist("bans").await, Ok(true));
    assert_eq!(presence.lpop("jobs").await.unwrap().unwrap(), "one");
    assert_eq!(presence.get("online").await, Ok(None));
    let wins = node.leaderboard("wins").await.unwrap();
    assert_eq!(wins.award("ann", "m1", 3).await, Ok(3));
    assert_eq!(wins.award("ann", "m2", 1).await, Ok(4));

    let guilds = guilds(node);
    until("the alarm wakes its actor", async || {
        presence.get("rung").await.unwrap().is_some()
    })
    .await;
    for (id, gold) in [("asleep", 1), ("due", 3 + INTEREST), ("awaited", 4)] {
        assert_eq!(
            guilds.get(id).ask(Order::Describe).await,
            Ok((gold, None)),
            "{id}"
        );
    }
    let (_, alarm) = guilds.get("later").ask(Order::Describe).await.unwrap();
    assert!(alarm.unwrap() > CENTURY / 2);
    assert_eq!(
        guilds.get("later").ask(Order::CancelAlarm).await,
        Ok((2, None))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_actors_wake_and_resume_from_their_copies() {
    let data_dir = copy_of("0.1.4/actors");
    let nodes = start_together(&NAMES, |node| {
        node.cluster(CLUSTER).data_dir(data_dir.path())
    })
    .await;
    let guilds = guilds(&nodes[0]);
    let _hosting = guilds.host_with(nodes[0].immediate()).await.unwrap();
    check_keys_and_actors(&nodes[0]).await;
    assert_eq!(
        guilds.get("copied").ask(Order::Describe).await,
        Ok((55, None))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_restores_its_keys_and_actors_into_a_new_cluster() {
    let node = start(builder("new")).await;
    restore_backup("0.1.4/backup", &node);
    let guilds = guilds(&node);
    let _hosting = guilds.host_with(node.immediate()).await.unwrap();
    check_keys_and_actors(&node).await;

    // This backup lacks the snapshots that only backup nodes had.
    until("it has failed", async || {
        guilds.failed().iter().any(|failed| failed.id == "copied")
    })
    .await;
    assert_eq!(guilds.restart("copied").await, Ok(true));
    assert_eq!(
        guilds.get("copied").ask(Order::Describe).await,
        Ok((5, None))
    );
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn the_backup_is_exported_to_redis() {
    let server = runtime_harness::redis_server::Server::start().await;
    let url = format!("redis://127.0.0.1:{}/0", server.port);
    let mut export = runtime_harness::process::program();
    export.args(["export", &url, "--pattern", "player:*", "--replace"]);
    export.args(["--source-database", "0", "--file"]);
    let output = export
        .arg(crate::fixtures::path("0.1.4/backup"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let strings = async |command| crate::fixtures::redis::strings(&server, command).await;
    assert_eq!(strings(&["KEYS", "*"]).await, ["player:ann"]);
    assert_eq!(strings(&["HMGET", "player:ann", "level"]).await, ["7"]);
}

//! `stored/actors/` and `stored/backup`, which [`write`] made under the release. Never write them anew.

use std::time::Duration;

use headcount::actors::Actors;
use headcount::{Node, Presence as _};

use super::guild::{Guild, INTEREST, Order};
use super::{TIMEOUT, builder, copy_of, kill_together, run_tool, start, start_together, stored, until};

/// The smallest cluster that has backup nodes.
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const CLUSTER: &str = "stored-actors";
const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

fn guilds(node: &Node) -> Actors<Guild> {
    node.actors("guild").timeout(TIMEOUT).backup_nodes(2)
}

pub(super) async fn write() {
    let nodes = start_together(&NAMES, |node| node.cluster(CLUSTER).zone("eu/a").data_dir(stored("actors"))).await;
    let presence = nodes[0].presence();
    presence.hset("player:ann", "level", 7).await.unwrap();
    presence.sadd("bans", "eve").await.unwrap();
    presence.expire("bans", CENTURY.as_secs() as i64).await.unwrap();
    presence.rpush("jobs", ["one", "two"]).await.unwrap();
    presence.owned().set("online", "ann").await.unwrap();
    nodes[0].leaderboard("wins").await.unwrap().award("ann", "m1", 3).await.unwrap();

    let guilds = guilds(&nodes[0]);
    let _hosting = guilds.host_with(nodes[0].immediate()).await.unwrap();
    // Their seats keep these two awake.
    let mut seats = Vec::new();
    for id in ["awaited", "copied"] {
        guilds.create(id).await.unwrap();
        seats.push(guilds.join(id, "ann").await.unwrap());
    }
    for (id, gold, alarm) in [("asleep", 1, None), ("later", 2, Some(CENTURY)), ("due", 3, Some(Duration::from_secs(30)))] {
        let guild = guilds.create(id).await.unwrap();
        guild.ask(Order::Deposit(gold)).await.unwrap();
        guild.ask(alarm.map_or(Order::CancelAlarm, Order::SetAlarm)).await.unwrap();
        until("it sleeps", async || {
            let claim = presence.get(format!("headcount:actor:1:guild:{id}")).await.unwrap().unwrap();
            claim.windows(2).any(|bytes| bytes == b" z")
        }).await;
    }
    seats[0].ask(Order::DepositAndWait(4)).await.unwrap();
    seats[1].ask(Order::DepositAndWait(5)).await.unwrap();
    // Only the files `copies` have this deposit.
    seats[1].ask(Order::Deposit(50)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(run_tool(&["backup", stored("backup").to_str().unwrap(), "--cluster", CLUSTER], &nodes[0]), Some(0));
    tokio::time::sleep(Duration::from_secs(2)).await;
    nodes[0].save(NAMES.len(), TIMEOUT).await.unwrap();
    assert_eq!(presence.get("rung").await, Ok(None));
    kill_together(nodes).await;
}

/// Checks what both the data directories and the backup hold.
async fn check_keys_and_actors(node: &Node) {
    let presence = node.presence();
    assert_eq!(presence.hget("player:ann", "level").await.unwrap().unwrap(), "7");
    assert_eq!(presence.sismember("bans", "eve").await, Ok(true));
    assert_eq!(presence.persist("bans").await, Ok(true));
    assert_eq!(presence.lpop("jobs").await.unwrap().unwrap(), "one");
    assert_eq!(presence.get("online").await, Ok(None));
    let wins = node.leaderboard("wins").await.unwrap();
    assert_eq!(wins.award("ann", "m1", 3).await, Ok(3));
    assert_eq!(wins.award("ann", "m2", 1).await, Ok(4));

    let guilds = guilds(node);
    until("the alarm wakes its actor", async || presence.get("rung").await.unwrap().is_some()).await;
    for (id, gold) in [("asleep", 1), ("due", 3 + INTEREST), ("awaited", 4)] {
        assert_eq!(guilds.get(id).ask(Order::Describe).await, Ok((gold, None)), "{id}");
    }
    let (_, alarm) = guilds.get("later").ask(Order::Describe).await.unwrap();
    assert!(alarm.unwrap() > CENTURY / 2);
    assert_eq!(guilds.get("later").ask(Order::CancelAlarm).await, Ok((2, None)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_actors_of_the_release_wake_and_resume_from_their_copies() {
    let data_dir = copy_of("actors");
    let nodes = start_together(&NAMES, |node| node.cluster(CLUSTER).data_dir(data_dir.path())).await;
    let guilds = guilds(&nodes[0]);
    let _hosting = guilds.host_with(nodes[0].immediate()).await.unwrap();
    check_keys_and_actors(&nodes[0]).await;
    assert_eq!(guilds.get("copied").ask(Order::Describe).await, Ok((55, None)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_of_the_release_restores_its_keys_and_actors_into_a_new_cluster() {
    let node = start(builder("new")).await;
    assert_eq!(run_tool(&["restore", stored("backup").to_str().unwrap()], &node), Some(0));
    let guilds = guilds(&node);
    let _hosting = guilds.host_with(node.immediate()).await.unwrap();
    check_keys_and_actors(&node).await;

    // The release's backups lack the snapshots that only backup nodes had.
    until("it has failed", async || guilds.failed().iter().any(|failed| failed.id == "copied")).await;
    assert_eq!(guilds.restart("copied").await, Ok(true));
    assert_eq!(guilds.get("copied").ask(Order::Describe).await, Ok((5, None)));
}

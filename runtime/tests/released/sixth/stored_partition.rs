//! `stored/partition/` and `stored/winner/`, which the `write_` functions made under the release. Never write them anew.
//!
//! In the first, `a` and `b` have run without `c`, and `c` without them, and the sides have not met since. So the vote on
//! their actor is still to come, and so is the merge of an award with the end of its season. The second is a moment
//! later in a vote.

use std::time::Duration;

use headcount::actors::Actors;
use headcount::{Node, Presence as _};

use super::guild::{Deposit, Guild};
use super::{TIMEOUT, copy_of, prolong, save_and_kill, start_together, stored, until};

const NAMES: [&str; 3] = ["a", "b", "c"];

fn guilds(node: &Node) -> Actors<Guild> {
    node.actors("guild").timeout(TIMEOUT)
}

/// Deposits gold, and returns the total once its snapshot is written.
async fn deposit(node: &Node, gold: u64) -> u64 {
    let total = guilds(node).create("g").await.unwrap().ask(Deposit(gold)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    total
}

pub(super) async fn write_partition() {
    let nodes = start_together(&NAMES, &stored("partition")).await;
    let _hosting = guilds(&nodes[0]).host().await.unwrap();
    assert_eq!(nodes[0].leaderboard("wins").await.unwrap().award("ann", "m1", 5).await, Ok(5));
    assert_eq!(deposit(&nodes[0], 1).await, 1);
    save_and_kill(&nodes).await;

    let larger = start_together(&NAMES[..2], &stored("partition")).await;
    let _hosting = guilds(&larger[0]).host().await.unwrap();
    tokio::time::sleep(Duration::from_secs(65)).await; // until the host has outlived `c`
    larger[0].presence().del("wins").await.unwrap();
    prolong(&larger[0], "headcount:season_end:1:wins").await;
    assert_eq!(deposit(&larger[0], 10).await, 11);
    assert_eq!(larger[0].presence().sismember("headcount:outlived:1", "c").await, Ok(true));
    larger[0].presence().sadd("sides", "larger").await.unwrap();
    save_and_kill(&larger).await;

    // It writes last, so it would win without a vote.
    let smaller = start_together(&NAMES[2..], &stored("partition")).await;
    let _hosting = guilds(&smaller[0]).host().await.unwrap();
    tokio::time::sleep(Duration::from_secs(65)).await;
    assert_eq!(smaller[0].leaderboard("wins").await.unwrap().award("ann", "m2", 3).await, Ok(8));
    assert_eq!(deposit(&smaller[0], 100).await, 101);
    smaller[0].presence().sadd("sides", "smaller").await.unwrap();
    save_and_kill(&smaller).await;
}

/// A host that has won a vote stores the winning snapshot, claims the actor, and at once replaces that field. No kill hits
/// that moment, so this puts the release's own snapshots back where they then are.
pub(super) async fn write_winner() {
    let nodes = start_together(&NAMES[..1], &stored("winner")).await;
    let (presence, _hosting) = (nodes[0].presence(), guilds(&nodes[0]).host().await.unwrap());
    deposit(&nodes[0], 1).await;
    let claim = String::from_utf8(presence.get("headcount:actor:1:guild:g").await.unwrap().unwrap().into()).unwrap();
    let fields: Vec<&str> = claim.split(' ').collect();
    let (epoch, key) = (fields[2].parse::<u64>().unwrap(), format!("headcount:saved:1:guild:{}", fields[3]));
    let loser = presence.hget(&key, epoch).await.unwrap().unwrap();
    deposit(&nodes[0], 10).await;
    let winner = presence.hget(&key, epoch).await.unwrap().unwrap();

    presence.hset(&key, epoch - 1, loser).await.unwrap();
    presence.hset(&key, format!("winner:{epoch}"), winner).await.unwrap();
    presence.hdel(&key, epoch).await.unwrap();
    nodes[0].save(1, TIMEOUT).await.unwrap();
    assert_eq!(presence.hget(&key, epoch).await, Ok(None));
    save_and_kill(&nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_larger_side_of_the_release_keeps_its_actor_and_its_new_season() {
    let data_dir = copy_of("partition");
    let nodes = start_together(&NAMES, data_dir.path()).await;
    for node in &nodes {
        until("the sides have merged", async || node.presence().scard("sides").await == Ok(2)).await;
    }
    let _hosting = guilds(&nodes[2]).host().await.unwrap();
    assert_eq!(guilds(&nodes[2]).get("g").ask(Deposit(0)).await, Ok(11));
    assert_eq!(nodes[2].leaderboard("wins").await.unwrap().award("ann", "m3", 1).await, Ok(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_actor_resumes_from_the_snapshot_that_won_a_vote_of_the_release() {
    let data_dir = copy_of("winner");
    let nodes = start_together(&NAMES[..1], data_dir.path()).await;
    let _hosting = guilds(&nodes[0]).host().await.unwrap();
    assert_eq!(guilds(&nodes[0]).get("g").ask(Deposit(0)).await, Ok(11));
}

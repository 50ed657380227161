//! `0.1.5/partition/` and `0.1.5/winner/`: an actor that has run on both sides of a partition.
//!
//! In the first, `a` and `b` have raised its gold to 11 and deleted a leaderboard. `c` has later raised
//! the gold to 101, and awarded points on that leaderboard. The sides have not met since, so the vote
//! on the actor is still to come, and so is the merge of the award with the end of its season.
//!
//! The second is a moment later in a vote: the winning snapshot, with 11, is in the field
//! `winner:EPOCH`, and the losing one in that of the earlier epoch.

use headcount::actors::Actors;
use headcount::{Node, Presence as _};

use super::plain_guild::{Deposit, Guild};
use crate::fixtures::copy_of;
use crate::nodes::{TIMEOUT, start_together, until};

const NAMES: [&str; 3] = ["a", "b", "c"];

fn guilds(node: &Node) -> Actors<Guild> {
    node.actors("guild").timeout(TIMEOUT)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_larger_side_keeps_its_actor_and_its_new_season() {
    let data_dir = copy_of("0.1.5/partition");
    let nodes = start_together(&NAMES, |node| node.data_dir(data_dir.path())).await;
    for node in &nodes {
        until("the sides have merged", async || {
            node.presence().scard("sides").await == Ok(2)
        })
        .await;
    }
    let _hosting = guilds(&nodes[2]).host().await.unwrap();
    assert_eq!(guilds(&nodes[2]).get("g").ask(Deposit(0)).await, Ok(11));
    assert_eq!(
        nodes[2]
            .leaderboard("wins")
            .await
            .unwrap()
            .award("ann", "m3", 1)
            .await,
        Ok(1)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_actor_resumes_from_the_snapshot_that_won_a_vote() {
    let data_dir = copy_of("0.1.5/winner");
    let nodes = start_together(&NAMES[..1], |node| node.data_dir(data_dir.path())).await;
    let _hosting = guilds(&nodes[0]).host().await.unwrap();
    assert_eq!(guilds(&nodes[0]).get("g").ask(Deposit(0)).await, Ok(11));
}

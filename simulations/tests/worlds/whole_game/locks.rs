//! Locks: one holder at a time, and every waiter gets its turn.

use futures::future::join_all;
use headcount::Node;
use headcount::actors::ActorError;
use headcount_simulations::{Client, World};

use super::connection::{call, call_on, pause, repeat, servers};
use super::ledger::{Owner, promises};

const LOCK: &str = "auction";

pub(super) async fn play(client: &Client) {
    join_all((0..2).map(|_| repeat(client, "locks", 0..2000, async || call(client, hold).await)))
        .await;
}

async fn hold(node: Node) -> Result<(), ActorError> {
    let lock = node.lock(LOCK).await?;
    tracing::info!("has the lock");
    let mut owner = None;
    for _ in 0..5 {
        if !lock.is_held() {
            assert!(
                !promises().calls_succeed,
                "a graceful operation has ended another node's lock"
            );
            break;
        }
        owner.get_or_insert_with(|| Owner::new("the lock")).check();
        pause(100..400).await;
    }
    Ok(())
}

pub(super) fn check(world: &mut World) {
    for server in servers(world) {
        call_on(world, &server, async |node| {
            Ok(node.lock(LOCK).await.map(drop)?)
        });
    }
}

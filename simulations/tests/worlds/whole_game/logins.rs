//! Logins: a second device replaces the first, and friends on any server see it.

use headcount::{Node, Roster};
use headcount_simulations::Client;
use tokio::sync::oneshot;

use super::connection::{CallError, call, repeat};

const ACCOUNT: &str = "ann";

pub(super) async fn play(client: &Client) {
    repeat(client, "logins", 1000..4000, async || {
        change_device(client).await
    })
    .await;
}

/// The metadata is a player's status.
fn online(node: &Node) -> Roster<String> {
    node.roster("online").exclusive()
}

async fn change_device(client: &Client) -> Result<(), CallError> {
    let status = format!("on phone {}", rand::random::<u32>());
    let expected = Some(status.clone());
    let (logged_in, first_login) = oneshot::channel::<()>();
    let desktop = call(client, async move |node| {
        let session = online(&node)
            .track(ACCOUNT, &"at her desk".to_owned())
            .await?;
        drop(logged_in);
        session.ended().await;
        Ok(())
    });
    let friend = call(client, async move |node| {
        let mut updates = online(&node).follow([ACCOUNT]).await?;
        loop {
            let update = updates.recv().await.expect("the node runs");
            let sessions = update.players.get(ACCOUNT).into_iter().flatten();
            if sessions.map(|it| &it.meta).eq([&expected]) {
                return Ok(());
            }
        }
    });
    let phone = async {
        _ = first_login.await;
        let session = call(client, async move |node| {
            Ok(online(&node).track(ACCOUNT, &status).await?.ended().await)
        });
        let reason = session.await?;
        Err(CallError::Failed(format!(
            "the later session has ended: {reason:?}"
        )))
    };
    tokio::select! {
        outcome = futures::future::try_join(desktop, friend) => outcome.map(drop),
        outcome = phone => outcome,
    }
}

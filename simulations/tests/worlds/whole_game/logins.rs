//! Logins: a second device replaces the first, and friends on any server see it.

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

async fn change_device(client: &Client) -> Result<(), CallError> {
    let status = format!("on phone {}", rand::random::<u32>());
    let expected = Some(status.clone().into());
    let (logged_in, first_login) = oneshot::channel::<()>();
    let desktop = call(client, async move |node| {
        let session = node.players().login(ACCOUNT, "at her desk").await?;
        drop(logged_in);
        session.ended().await;
        Ok(())
    });
    let friend = call(client, async move |node| {
        let mut changes = node.players().follow([ACCOUNT])?;
        while changes.recv().await.expect("the node runs").status != expected {}
        Ok(())
    });
    let phone = async {
        _ = first_login.await;
        let session = call(client, async move |node| {
            Ok(node.players().login(ACCOUNT, status).await?.ended().await)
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

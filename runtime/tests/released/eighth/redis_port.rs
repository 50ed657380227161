//! What the release added to the Redis port.

use headcount::channel::Received;

use super::{Player, builder, in_time, start, until};
use crate::fourth::client::Client;

#[tokio::test]
async fn a_client_takes_part_in_rosters_and_channels() {
    let node = start(builder("a").resp("127.0.0.1:0")).await;
    let levels = node.channel::<Player>("levels");
    let mut messages = levels.subscribe().await.unwrap();
    let mut client = Client::of(&node).await;
    let conversation = r#"
        TRACK lobby ann '{"level":7}' => :1
        PUBLISH levels '{"level":8}' => :1
        PUBLISH __headcount__:gap text => -ERR
        PUBLISH headcount:presence:lobby text => -ERR
        SUBSCRIBE levels => [subscribe levels :1]
    "#;
    client.expect(conversation).await;
    assert_eq!(
        in_time(messages.recv()).await,
        Some(Received::Message(Player { level: 8 }))
    );
    let sessions = node.roster("lobby").get("ann").await.unwrap();
    assert_eq!(sessions[0].meta, Some(Player { level: 7 }));
    levels.publish(&Player { level: 9 }).await.unwrap();
    assert_eq!(client.reply().await, r#"[message levels {"level":9}]"#);
}

#[tokio::test]
async fn a_subscriber_is_notified_of_a_crash() {
    let a = start(builder("a").resp("127.0.0.1:0")).await;
    let mut client = Client::of(&a).await;
    client
        .expect("SUBSCRIBE __headcount__:gap => [subscribe __headcount__:gap :1]")
        .await;
    let b = start(builder("b").seeds([a.me().addr.to_string()])).await;
    let _ann = b.roster("lobby").track("ann", &()).await.unwrap();
    let lobby = a.roster::<()>("lobby");
    until("the player of b", async || {
        lobby.get("ann").await.unwrap().pop()
    })
    .await;
    b.kill();
    assert_eq!(client.reply().await, "[message __headcount__:gap ]");
}

//! What the release added to the Redis port.

use headcount::config::RespMode;
use headcount::{Presence as _, Tracking as _};
use serde_json::{Value, json};

use super::{builder, start, until};
use crate::fourth::client::Client;

pub(super) async fn call_json(client: &mut Client, command: &str) -> Value {
    let reply = client.call(command).await;
    if reply == "nil" {
        Value::Null
    } else {
        serde_json::from_str(&reply).expect(&reply)
    }
}

pub(super) fn queue(player: &str, seats: usize) -> String {
    let pool = json!({"name": "solo", "seats": seats});
    format!(
        "MATCH QUEUE arena {player} '{pool}' '{}'",
        json!({"players": [player]})
    )
}

/// Queues a player, offers a server, and returns the id of its assignment.
pub(super) async fn offer(client: &mut Client, player: &str) -> String {
    let mut assignment = Value::Null;
    until("the server has an assignment", async || {
        client.call(&queue(player, 1)).await;
        assignment = call_json(
            client,
            r#"MATCH OFFER arena '{"address":"127.0.0.1:7777"}' 2"#,
        )
        .await;
        !assignment.is_null()
    })
    .await;
    assignment["id"].as_str().unwrap().to_owned()
}

async fn subscribe(client: &mut Client, channel: &str) {
    client
        .expect(&format!("SUBSCRIBE {channel} => [subscribe {channel} :1]"))
        .await;
}

async fn next_json(client: &mut Client, channel: &str) -> Value {
    let reply = client.reply().await;
    let message = reply
        .strip_prefix(&format!("[message {channel} "))
        .expect(&reply);
    serde_json::from_str(message.strip_suffix(']').unwrap()).expect(&reply)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presences_are_counted_paged_and_looked_up() {
    let node = start(builder("a").resp("127.0.0.1:0")).await;
    let presence = node.presence();
    let mut sessions = Vec::new();
    for (topic, player) in [
        ("room:1", "ann"),
        ("room:1", "bob"),
        ("room:2", "bob"),
        ("room:2", "bob"),
    ] {
        sessions.push(presence.track(topic, player, "idle").await.unwrap());
    }
    let [ann, bob] = [0, 1].map(|index| sessions[index].reference());
    let mut client = Client::of(&node).await;
    for line in [
        "PRESENCECOUNT room:2 => [:1 :2]",
        "PRESENCECOUNTS room: => [[room:1 :2 :2] [room:2 :1 :2]]",
        "PRESENCETOPICS bob => [room:1 room:2]",
        &format!("PRESENCEOF room:1 ann => [[ann idle {ann}]]"),
        &format!("PRESENCEPAGE room:1 1 => [ann [[ann idle {ann}]]]"),
        &format!("PRESENCEPAGE room:1 1 AFTER ann => [nil [[bob idle {bob}]]]"),
    ] {
        client.expect(line).await;
    }

    let channel = "headcount:presence-counts:room:2";
    subscribe(&mut client, channel).await;
    let counts = json!([{"topic": "room:2", "players": 1, "sessions": 2}]);
    assert_eq!(
        next_json(&mut client, channel).await,
        json!({"counts": counts, "snapshot": true})
    );
    sessions.pop();
    let counts = json!([{"topic": "room:2", "players": 1, "sessions": 1}]);
    assert_eq!(
        next_json(&mut client, channel).await,
        json!({"counts": counts, "snapshot": false})
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_award_counts_once_in_both_modes() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let node = start(builder("a").resp("127.0.0.1:0").resp_mode(mode)).await;
        let mut client = Client::of(&node).await;
        for (id, points, total) in [("m1", 5, ":5"), ("m1", 5, ":5"), ("m2", 2, ":7")] {
            assert_eq!(
                client.call(&format!("AWARD wins bob {id} {points}")).await,
                total
            );
        }
        client.expect("ZSCORE wins bob => 7").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_channel_follows_a_player_into_a_match_whose_assignment_was_extended() {
    let node = start(builder("a").resp("127.0.0.1:0")).await;
    let mut follower = Client::of(&node).await;
    let channel = "headcount:match-status:arena:ann";
    subscribe(&mut follower, channel).await;
    assert_eq!(next_json(&mut follower, channel).await["state"], "idle");

    let mut server = Client::of(&node).await;
    let id = offer(&mut server, "ann").await;
    server
        .expect(&format!("MATCH EXTEND arena {id} => :1"))
        .await;
    server
        .expect(&format!("MATCH START arena {id} => :1"))
        .await;
    server
        .expect(&format!("MATCH EXTEND arena {id} => :0"))
        .await;
    let mut status = Value::Null;
    until("the player is matched", async || {
        status = next_json(&mut follower, channel).await;
        status["state"] == "matched"
    })
    .await;
    assert_eq!(status["address"], "127.0.0.1:7777");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_list_of_clients_has_the_fields_of_the_release() {
    const FIELDS: &str = "id addr laddr name age idle flags db sub psub ssub multi qbuf qbuf-free \
        argv-mem obl oll omem cmd user resp lib-name lib-ver tot-mem tot-net-in tot-net-out tot-cmds";
    let node = start(builder("a").resp("127.0.0.1:0")).await;
    let list = Client::of(&node).await.call("CLIENT LIST").await;
    for name in FIELDS.split(' ') {
        assert!(
            list.split(' ')
                .any(|field| field.starts_with(&format!("{name}="))),
            "{name}: {list}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_crash_of_a_node_is_reported_on_the_channel_of_gaps() {
    let node = start(builder("a").resp("127.0.0.1:0")).await;
    let other = start(builder("b").seeds([node.me().addr.to_string()])).await;
    let mut client = Client::of(&node).await;
    subscribe(&mut client, "__headcount__:gap").await;
    client.expect("SUBSCRIBE chat => [subscribe chat :2]").await;
    until("the other node knows the subscriber", async || {
        other.presence().publish("chat", "hello").await == Ok(1)
    })
    .await;
    assert_eq!(client.reply().await, "[message chat hello]");
    other.kill();
    assert_eq!(client.reply().await, "[message __headcount__:gap ]");
}

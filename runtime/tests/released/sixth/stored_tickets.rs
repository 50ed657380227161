//! `stored/tickets/`, which [`write`] made under the release. Never write it anew.
//!
//! Its node was killed while the tickets of ann and bob were open. Those of cat and dan were cancelled, and eve had
//! finished a match.

use std::path::Path;
use std::time::{Duration, SystemTime};

use headcount::actors::ServerOptions;
use headcount::{Node, Presence as _};
use serde_json::{Value, json};

use super::{builder, copy_of, prolong, save_and_kill, start, stored, until};
use crate::fourth::client::Client;

async fn start_node(data_dir: &Path) -> (Node, Client) {
    let node = start(builder("a").data_dir(data_dir).resp("127.0.0.1:0")).await;
    let client = Client::of(&node).await;
    (node, client)
}

fn queue(player: &str) -> String {
    format!(r#"MATCH QUEUE arena t1 '{{"name":"solo","seats":1,"exclusive":true}}' '{{"players":["{player}"],"rating":1500}}'"#)
}

/// Repeats a command until its status has this state.
async fn until_state(client: &mut Client, command: &str, state: &str) -> Value {
    let mut status = Value::Null;
    until(&format!("{command} is {state}"), async || {
        let reply = client.call(command).await;
        status = serde_json::from_str(&reply).expect(&reply);
        status["state"] == state
    }).await;
    status
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

pub(super) async fn write() {
    let (node, mut client) = start_node(&stored("tickets")).await;
    let presence = node.presence();
    let key = |category: &str, name: &str| format!("headcount:{category}:1:arena:{name}");

    let mut server = node.matchmaking("arena").serve(ServerOptions::new("127.0.0.1:7777")).unwrap();
    client.call(&queue("eve")).await;
    let running = server.recv().await.unwrap().accept().await.unwrap();
    until_state(&mut client, &queue("eve"), "matched").await;
    running.finish(&json!({"score": 3})).unwrap();
    until_state(&mut client, "MATCH STATUS arena eve", "finished").await;
    let mut keys = vec![key("result", running.id()), key("status", "match:eve"), key("status", "latest:eve")];
    drop((running, server));
    tokio::time::sleep(Duration::from_secs(2)).await;

    let mut ids = Vec::new();
    for player in ["ann", "bob", "cat", "dan"] {
        until_state(&mut client, &queue(player), "queued").await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let open = presence.hgetall(key("open_tickets", player)).await.unwrap();
        let id = String::from_utf8(open[0].0.to_vec()).unwrap();
        keys.extend([key("detached", &id), key("timestamp", &id), key("ticket", player), key("status", &format!("latest:{player}"))]);
        ids.push(id);
    }
    presence.set("queued-by", now_ms()).await.unwrap();
    for player in ["cat", "dan"] {
        client.expect(&format!("MATCH CANCEL arena {player} => :1")).await;
        until_state(&mut client, &queue(player), "failed").await;
    }
    // As if its node had missed the cancellation, so that only the matchmaker's record has it.
    assert_eq!(presence.hdel(key("detached", &ids[3]), "outcome").await, Ok(1));
    keys.extend([key("open_tickets", "ann"), key("open_tickets", "bob"), key("cancelled", &ids[2]), key("cancelled", &ids[3])]);
    for key in keys {
        prolong(&node, &key).await;
    }
    save_and_kill(&[node]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cancelled_tickets_of_the_release_stay_so_and_an_open_one_can_be_cancelled() {
    let data_dir = copy_of("tickets");
    let (_node, mut client) = start_node(data_dir.path()).await;
    client.expect("MATCH CANCEL arena bob => :1").await;
    for player in ["bob", "cat", "dan"] {
        assert_eq!(until_state(&mut client, &queue(player), "failed").await["code"], "CANCELLED", "{player}");
    }
    assert_eq!(until_state(&mut client, "MATCH STATUS arena eve", "finished").await["result"], json!({"score": 3}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_ticket_of_the_release_keeps_its_waiting_time() {
    let data_dir = copy_of("tickets");
    let (node, mut client) = start_node(data_dir.path()).await;
    let queued_by: u64 = client.call("GET queued-by").await.parse().unwrap();
    let at_least = now_ms().saturating_sub(queued_by).min(3_600_000);

    let (mut server, command) = (Client::of(&node).await, queue("ann"));
    tokio::join!(until_state(&mut client, &command, "matched"), async {
        let offered = server.call(r#"MATCH OFFER arena '{"address":"127.0.0.1:7777"}' 0"#).await;
        let assignment: Value = serde_json::from_str(&offered).expect(&offered);
        assert_eq!(assignment["teams"], json!([["ann"]]));
        assert!(assignment["tickets"][0]["waited"].as_u64().unwrap() >= at_least, "{assignment}");
        server.expect(&format!("MATCH START arena {} => :1", assignment["id"])).await;
    });
}

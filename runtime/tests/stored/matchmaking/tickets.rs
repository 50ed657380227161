//! `0.1.5/tickets/`: a node that was killed while the tickets of `ann` and `bob` were open.
//!
//! Those of `cat` and `dan` were cancelled, which for `dan` only the matchmaker's record says. `eve` had
//! finished a match. The key `queued-by` has a time by which all had queued.

use std::path::Path;
use std::time::SystemTime;

use headcount::Node;
use serde_json::{Value, json};

use crate::fixtures::copy_of;
use crate::nodes::{builder, start};
use runtime_harness::resp_client::Client;

async fn start_node(data_dir: &Path) -> (Node, Client) {
    let node = start(builder("a").data_dir(data_dir).resp("127.0.0.1:0")).await;
    let client = Client::connect(node.resp_address().unwrap()).await;
    (node, client)
}

fn queue(player: &str) -> String {
    format!(
        r#"MATCH QUEUE arena t1 '{{"name":"solo","seats":1,"exclusive":true}}' '{{"players":["{player}"],"rating":1500}}'"#
    )
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cancelled_tickets_stay_so_and_an_open_one_can_be_cancelled() {
    let data_dir = copy_of("0.1.5/tickets");
    let (_node, mut client) = start_node(data_dir.path()).await;
    client.expect("MATCH CANCEL arena bob => :1").await;
    for player in ["bob", "cat", "dan"] {
        assert_eq!(
            client.until_state(&queue(player), "failed").await["code"],
            "CANCELLED",
            "{player}"
        );
    }
    assert_eq!(
        client
            .until_state("MATCH STATUS arena eve", "finished")
            .await["result"],
        json!({"score": 3})
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_ticket_keeps_its_waiting_time() {
    let data_dir = copy_of("0.1.5/tickets");
    let (node, mut client) = start_node(data_dir.path()).await;
    let queued_by: u64 = client.call("GET queued-by").await.parse().unwrap();
    let at_least = now_ms().saturating_sub(queued_by).min(3_600_000);

    let (mut server, command) = (
        Client::connect(node.resp_address().unwrap()).await,
        queue("ann"),
    );
    tokio::join!(client.until_state(&command, "matched"), async {
        let offered = server
            .call(r#"MATCH OFFER arena '{"address":"127.0.0.1:7777"}' 0"#)
            .await;
        let assignment: Value = serde_json::from_str(&offered).expect(&offered);
        assert_eq!(assignment["teams"], json!([["ann"]]));
        assert!(
            assignment["tickets"][0]["waited"].as_u64().unwrap() >= at_least,
            "{assignment}"
        );
        server
            .expect(&format!("MATCH START arena {} => :1", assignment["id"]))
            .await;
    });
}

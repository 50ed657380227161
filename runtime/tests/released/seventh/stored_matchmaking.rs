//! `stored/extended.json` and `stored/refusal/`, which the `write_` functions made under the release.
//! Never write them anew.
//!
//! The first has the key that `MATCH EXTEND` writes, which the matchmaker of a later release reads
//! during an upgrade. No pending assignment survives a restart, so the test replaces the assignment's
//! id with that of a new one. In the second, the queue has refused the ticket of `bob`.

use std::time::Duration;

use headcount::Presence as _;
use headcount::actors::ServerOptions;
use headcount_simulations::Simulation;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::sleep;

use super::redis_port::{call_json, offer, queue};
use super::{
    builder, copy_of, prolong, read_json, save_and_kill, start, stored, until, write_json,
};
use crate::fourth::client::Client;

#[derive(Serialize, Deserialize)]
struct Extension {
    assignment: String,
    key: String,
    value: String,
}

pub(super) async fn write_extended() {
    let node = start(builder("a").resp("127.0.0.1:0")).await;
    let mut client = Client::of(&node).await;
    let assignment = offer(&mut client, "ann").await;
    client
        .expect(&format!("MATCH EXTEND arena {assignment} => :1"))
        .await;
    let key = format!("headcount:extended:1:arena:{assignment}");
    let value = client.call(&format!("GET {key}")).await;
    assert_ne!(value, "nil");
    write_json(
        "extended.json",
        &Extension {
            assignment,
            key,
            value,
        },
    );
}

pub(super) async fn write_refusal() {
    let node = start(builder("a").data_dir(stored("refusal")).resp("127.0.0.1:0")).await;
    let mut client = Client::of(&node).await;
    until("the pool is in use", async || {
        client.call(&queue("ann", 1)).await;
        call_json(&mut client, "MATCH STATS arena solo").await["players"] == 1
    })
    .await;
    until("a ticket with other options is refused", async || {
        client.call(&queue("ann", 1)).await;
        call_json(&mut client, &queue("bob", 2)).await["state"] == "failed"
    })
    .await;
    prolong(&node, "headcount:status:1:arena:latest:bob").await;
    save_and_kill(&[node]).await;
}

/// Whether a server can accept an assignment after ten seconds, which is twice its usual time.
fn accepts_late(extension: Option<Extension>) -> bool {
    let mut is_accepted = false;
    Simulation::new(1)
        .nodes(1)
        .tick(Duration::from_millis(40))
        .run(|world| {
            world.start_all();
            let matchmaking = world.node("n0").matchmaking("arena");
            is_accepted = world.on("n0", async move |presence| {
                let mut server = matchmaking
                    .serve(ServerOptions::new("127.0.0.1:7777"))
                    .unwrap();
                let pool = matchmaking.pool("solo", 1);
                tokio::spawn(async move { pool.queue(["ann"], 1500).await });
                let new = server.recv().await.unwrap();
                if let Some(Extension {
                    assignment,
                    key,
                    value,
                }) = extension
                {
                    presence
                        .setex(key.replace(&assignment, new.match_id()), value, 3600)
                        .await
                        .unwrap();
                }
                sleep(Duration::from_secs(10)).await;
                new.accept().await.is_ok()
            });
        });
    is_accepted
}

#[test]
fn the_extension_of_the_release_keeps_an_assignment_pending() {
    assert!(accepts_late(Some(read_json("extended.json"))));
    assert!(!accepts_late(None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_of_a_player_shows_the_refusal_of_the_release() {
    let data_dir = copy_of("refusal");
    let node = start(builder("a").data_dir(data_dir.path()).resp("127.0.0.1:0")).await;
    let status: Value = call_json(&mut Client::of(&node).await, "MATCH STATUS arena bob").await;
    let refused = &status["refused"];
    assert_eq!(
        [&status["state"], &refused["pool"], &refused["code"]],
        ["idle", "solo", "ERR"]
    );
    assert!(refused["message"].is_string(), "{status}");
}

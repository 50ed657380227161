//! `0.1.6/extended.json`: the key that `MATCH EXTEND` writes.
//!
//! No pending assignment survives a restart, so the test replaces the assignment's id with that of a
//! new one.

use std::time::Duration;

use headcount::Presence as _;
use headcount::actors::ServerOptions;
use headcount_simulations::Simulation;
use serde::Deserialize;
use tokio::time::sleep;

use crate::fixtures::read_json;

#[derive(Deserialize)]
struct Extension {
    assignment: String,
    key: String,
    value: String,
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
fn the_extension_keeps_an_assignment_pending() {
    assert!(accepts_late(Some(read_json("0.1.6/extended.json"))));
    assert!(!accepts_late(None));
}

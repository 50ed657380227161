//! What the release added to the Redis port.

use headcount::{Node, RespMode};
use serde_json::{Value, json};

use super::client::Client;
use super::{builder, config, start, until};

const POOL: &str = r#"{"name":"co-op","seats":2,"teams":1,"equal":["mode"],"overlapping":["region"],"widening":[50,25],"maxTolerance":400,"readyCheck":60000,"exclusive":true}"#;
const TICKET: &str = r#"{"players":["ann","bob"],"rating":1500,"attributes":{"mode":"raid","region":["eu","us"]},"waited":100}"#;
const SERVER: &str = r#"{"address":"127.0.0.1:7777","capacity":2,"attributes":{"region":"eu"},"matches":[],"backfill":[]}"#;

async fn call_json(client: &mut Client, command: &str) -> Value {
    let reply = client.call(command).await;
    if reply == "nil" { Value::Null } else { serde_json::from_str(&reply).expect(&reply) }
}

/// Repeats a command until its status has this state.
async fn until_state(client: &mut Client, command: &str, state: &str) -> Value {
    let mut status = Value::Null;
    until(state, async || {
        status = call_json(client, command).await;
        status["state"] == state
    }).await;
    status
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn match_takes_a_party_from_its_queue_to_its_result_in_both_modes() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let node = start(builder("a").resp("127.0.0.1:0").resp_mode(mode)).await;
        let (mut backend, mut server) = (Client::of(&node).await, Client::of(&node).await);
        let queue = format!("MATCH QUEUE arena t1 '{POOL}' '{TICKET}'");
        let offer = format!("MATCH OFFER arena '{SERVER}' 0");
        assert_eq!(call_json(&mut backend, "MATCH STATUS arena ann").await["state"], "idle");
        assert_eq!(until_state(&mut backend, &queue, "queued").await["pool"], "co-op");

        let (rejected, ()) = tokio::join!(call_json(&mut server, &offer), async {
            assert!(until_state(&mut backend, &queue, "readyCheck").await["timeLeft"].is_u64());
            backend.eventually("MATCH ACCEPT arena ann", ":1").await;
            backend.eventually("MATCH ACCEPT arena bob", ":1").await;
        });
        let (id, status) = tokio::join!(async {
            assert!(!server.call(&format!("MATCH REJECT arena {} busy", rejected["id"])).await.starts_with('-'));
            let assignment = call_json(&mut server, &offer).await;
            let fields = ["pool", "isBackfill", "teams"].map(|field| &assignment[field]);
            assert_eq!(json!(fields), json!(["co-op", false, [["ann", "bob"]]]));
            assert_eq!(assignment["attributes"]["mode"], "raid");
            assert_eq!([&assignment["tickets"][0]["rating"], &assignment["tickets"][0]["team"]], [1500, 0]);
            server.expect(&format!(r#"MATCH START arena {} '{{"ann":"token"}}' => :1"#, assignment["id"])).await;
            assignment["matchId"].clone()
        }, until_state(&mut backend, &queue, "matched"));
        assert_eq!(json!([status["id"], status["address"], status["reservations"]["ann"]]), json!([id, "127.0.0.1:7777", "token"]));

        server.call(&format!("MATCH REMOVE arena {id} bob")).await;
        until_state(&mut backend, "MATCH STATUS arena bob", "idle").await;
        backend.expect(&format!("MATCH RESULT arena {id} => nil")).await;
        server.call(&format!(r#"MATCH END arena {id} '{{"score":3}}'"#)).await;
        assert_eq!(until_state(&mut backend, "MATCH STATUS arena ann", "finished").await["result"], json!({"score": 3}));
        backend.expect(&format!(r#"MATCH RESULT arena {id} => {{"score":3}}"#)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn match_counts_and_cancels_a_waiting_ticket() {
    let node = start(builder("a").resp("127.0.0.1:0")).await;
    let mut backend = Client::of(&node).await;
    let queue = format!("MATCH QUEUE arena t1 '{POOL}' '{TICKET}'");
    until("the ticket is counted", async || {
        backend.call(&queue).await;
        call_json(&mut backend, "MATCH STATS arena co-op").await["players"] == 2
    }).await;
    backend.expect("MATCH CANCEL arena eve => :0").await;
    backend.eventually("MATCH CANCEL arena bob", ":1").await;
    assert_eq!(until_state(&mut backend, &queue, "failed").await["code"], "CANCELLED");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acl_file_restricts_its_users() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "user game on >game-secret ~* &* +@all -@dangerous +info +role\nuser site on >site-secret %R~scores:* +@read +@connection\n").unwrap();
    let mut config = config();
    config.resp.acl_file = Some(file.path().to_owned());
    let node = start(Node::builder("a").config(config).resp("127.0.0.1:0")).await;
    Client::of(&node).await.expect("
        GET scores:ann => -NOAUTH
        AUTH game game-secret => +OK
        SET scores:ann 3 => +OK
        FLUSHALL => -NOPERM
        AUTH site site-secret => +OK
        GET scores:ann => 3
        GET gold => -NOPERM
        DEL scores:ann => -NOPERM
    ").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_mode_has_bitmaps() {
    let node = start(builder("a").resp("127.0.0.1:0").resp_mode(RespMode::Primary)).await;
    Client::of(&node).await.expect("
        SETBIT monday 7 1 => :0
        SETBIT tuesday 9 1 => :0
        BITOP OR week monday tuesday => :2
        BITCOUNT week => :2
        GETBIT week 9 => :1
    ").await;
}

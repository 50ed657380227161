//! The ACL permissions that the manual lists. The conformance and rooms tests also run with them.

use std::collections::HashMap;

use headcount::{Import, LocalPresence, Node, Presence};

use redis::Value;

use crate::redis_server::{LEASE, SHORT_LEASE, Server, until};

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_documented_acl_allows_restore_sweep_and_import_within_a_prefix() {
    let (server, options) = Server::with_minimal_acl().await;
    let options = options.key_prefix("game:").database(1);
    server
        .other(&[
            "ACL",
            "SETUSER",
            "headcount",
            "resetkeys",
            "resetchannels",
            "~game:*",
            "&game:*",
        ])
        .await;
    let start = async |name, lease| {
        Node::builder(name)
            .redis(options.clone().lease(lease))
            .start()
            .await
            .unwrap()
    };
    let (a, b) = (start("a", LEASE).await, start("b", SHORT_LEASE).await);
    let socket = b
        .rooms("/")
        .await
        .unwrap()
        .connect("bob", "")
        .await
        .unwrap();
    socket.join("red").await.unwrap();
    let (presence, owned) = (a.presence(), b.presence().owned());
    owned.sadd("online", "bob").await.unwrap();
    owned.setex("seat", "bob", 600).await.unwrap();
    owned.hincrby("load", "b", 1).await.unwrap();
    server.other(&["FLUSHALL"]).await;
    until("b restores its entries", || async {
        presence.scard("online").await == Ok(1)
    })
    .await;
    b.kill();
    let _sweeper = start("c", SHORT_LEASE).await;
    until("c sweeps them", || async {
        presence.scard("online").await == Ok(0)
    })
    .await;
    let log: Vec<HashMap<String, Value>> =
        redis::from_redis_value(server.other(&["ACL", "LOG"]).await).unwrap();
    // The client library sends its version to Redis 7.2, and ignores a rejection.
    assert!(
        log.iter()
            .all(|refusal| format!("{:?}", refusal["object"]).contains("client")),
        "{log:?}"
    );

    presence.set("shared", "stays").await.unwrap();
    server
        .other(&["ACL", "SETUSER", "headcount", "+scan", "+dbsize", "+strlen"])
        .await;
    if server.other(&["COMMAND", "INFO", "httl"]).await != Value::Array(vec![Value::Nil]) {
        server
            .other(&["ACL", "SETUSER", "headcount", "+httl"])
            .await;
    }
    let target = LocalPresence::new();
    crate::import::run(&Import::from(options), &target).await;
    assert_eq!(target.get("shared").await, Ok(Some("stays".into())));
}

//! The ACL permissions that the manual lists. The conformance and rooms tests also run with them.

use std::collections::{BTreeSet, HashMap};

use headcount::{Import, LocalPresence, Node, Presence};

use redis::Value;

use crate::redis_server::{LEASE, SHORT_LEASE, Server, until};
use crate::tracking::Room;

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

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_missing_command_stops_the_start_with_its_name() {
    let manual = include_str!("../../../docs/guides/backend/redis-backend.md");
    let (_, acl) = manual.split_once("redis-cli ACL SETUSER").unwrap();
    let (acl, _) = acl.split_once("```").unwrap();
    let optional = "select info role scan psubscribe client|id client|unblock pubsub|channels \
                    xadd xtrim xrange xrevrange";
    let (server, options) = Server::with_minimal_acl().await;
    if server.info("server").await.contains("redis_version:6.") {
        return;
    }
    let set_rule = |rule: String| server.other(&["ACL", "SETUSER", "headcount", &rule]);
    let words = acl.split_whitespace().map(|it| it.trim_matches('\''));
    for command in words.filter_map(|it| it.strip_prefix('+')) {
        set_rule(format!("-{command}")).await;
        let started = options.clone().connect().await;
        if optional.split(' ').any(|it| it == command) {
            started.unwrap().leave().await.unwrap();
        } else {
            let error = started.expect_err(command).to_string();
            let names = [format!("`+{command}`"), format!("'{command}'")];
            assert!(names.iter().any(|it| error.contains(it)), "{error}");
        }
        set_rule(format!("+{command}")).await;
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn missing_channels_stop_the_start_and_their_later_loss_is_repaired() {
    let (server, options) = Server::with_minimal_acl().await;
    let set_rule = |rule| server.other(&["ACL", "SETUSER", "headcount", rule]);
    let options = options.key_prefix("my game:").lease(SHORT_LEASE);
    let rule = "&my?game:*";
    set_rule("resetchannels").await;
    let error = options.clone().connect().await.unwrap_err().to_string();
    assert!(error.contains(&format!("`{rule}`")), "{error}");

    set_rule(rule).await;
    let writer = options.connect().await.unwrap();
    let reader = server.options().key_prefix("my game:");
    let reader = reader.connect().await.unwrap();
    let diffs = reader.watch_presences("lobby").await.unwrap();
    let mut room = Room(diffs, BTreeSet::new());
    let _alice = writer.track("lobby", "alice", "").await.unwrap();
    room.until_it_shows(&["alice"]).await;
    set_rule("-publish").await;
    let _bob = writer.track("lobby", "bob", "").await.unwrap();
    set_rule("+publish").await;
    room.until_it_shows(&["alice", "bob"]).await;
}

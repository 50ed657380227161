//! `stored/sessions.data` and `stored/redis.json`, which [`write`] and [`redis::write`] made under the
//! release. Never write them anew.
//!
//! The first is the data file of the node `a`, and the second has the commands that recreate every key
//! of its Redis. On both backends it was killed in this state, with an offline mark for each player:
//!
//! | roster | player | state |
//! |---|---|---|
//! | `table` | `ann` | lingers in her seat, for a century |
//! | `table` | `bob` | lingers, until a deadline that has passed |
//! | `table` | `cat` | has ended her session |
//! | `table` | `dan` | is connected |
//! | `lobby` | `eve` | has ended her session, and `a` holds the handler's lease for a century |

use std::collections::BTreeSet;
use std::fs;
use std::sync::mpsc::TryRecvError;

use headcount::roster::{Guard, OfflineEvents};
use headcount::{AnyNode, Presence as _};
use tokio::time::sleep;

use super::{MAX_LINGER, Player, SECOND, TIMEOUT, builder, in_time, levels, start, stored, until};

const CENTURY_SECONDS: i64 = 100 * 365 * 24 * 3600;
const HANDLER_KEY: &str = "headcount:offline-handler:1:lobby";

/// `prolong` adds a century to the deadline of the only lingering session, because no linger time
/// is that long.
async fn populate(node: &AnyNode, prolong: impl AsyncFnOnce()) -> (Guard<Player>, OfflineEvents) {
    let player = Player { level: 7 };
    node.set::<u32>("friends").add(&42).await.unwrap();
    let profiles = node.hash::<u32, Player>("profiles");
    profiles.insert(&42, &player).await.unwrap();
    node.counter("games").add(3).await.unwrap();

    let lobby = node.roster::<()>("lobby").report_offline();
    let eve = lobby.track("eve", &()).await.unwrap();
    eve.end().await.unwrap();
    let handler = lobby.offline(3600 * SECOND).await.unwrap();
    until("it is the handler", async || {
        node.presence().exists(HANDLER_KEY).await == Ok(1)
    })
    .await;

    let table = |linger| node.roster("table").linger(linger).report_offline();
    let ann = table(MAX_LINGER).try_track("ann", &player, 1).await;
    drop(ann.unwrap().unwrap());
    assert_eq!(levels(&table(MAX_LINGER), "ann").await, [7]);
    prolong().await;
    drop(table(10 * SECOND).track("bob", &player).await.unwrap());
    let cat = table(MAX_LINGER).track("cat", &player).await.unwrap();
    cat.end().await.unwrap();
    let dan = table(MAX_LINGER).track("dan", &player).await.unwrap();
    let prolonged = node.presence().expire(HANDLER_KEY, CENTURY_SECONDS).await;
    assert_eq!(prolonged, Ok(true));
    (dan, handler)
}

pub(super) async fn write() {
    let data_dir = tempfile::tempdir().unwrap();
    let node = start(builder("a").data_dir(data_dir.path())).await;
    let prolong = async || {
        let (presence, key) = (node.presence(), "headcount:linger:1");
        for (field, deadline) in presence.hgetall(key).await.unwrap() {
            let deadline: i64 = str::from_utf8(&deadline).unwrap().parse().unwrap();
            let deadline = (deadline + CENTURY_SECONDS * 1000).to_string();
            presence.hset(key, field, deadline).await.unwrap();
        }
    };
    let _running = populate(&node.clone().into(), prolong).await;
    node.save(1, TIMEOUT).await.unwrap();
    node.clone().kill();
    node.stopped().await;
    fs::copy(data_dir.path().join("a/data"), stored("sessions.data")).unwrap();
}

/// Acknowledges an event and returns its player.
async fn handle(events: &mut OfflineEvents) -> String {
    let event = in_time(events.recv()).await.unwrap();
    let player = event.key().to_owned();
    event.ack().await.unwrap();
    player
}

async fn check_typed_data(node: &AnyNode) {
    let friends = node.set::<u32>("friends").members().await;
    assert_eq!(friends, Ok([42].into()));
    let profiles = node.hash::<u32, Player>("profiles").entries().await;
    assert_eq!(profiles, Ok([(42, Player { level: 7 })].into()));
    assert_eq!(node.counter("games").add(1).await, Ok(4));
}

/// Events may repeat, so this counts none.
async fn check_rosters(node: &AnyNode) {
    let mut lobby_events = node.roster::<()>("lobby").offline(SECOND).await.unwrap();
    let table = node.roster("table").linger(MAX_LINGER).report_offline();
    let mut events = table.offline(SECOND).await.unwrap();
    let mut unreported = BTreeSet::from(["bob", "cat", "dan"]);
    while !unreported.is_empty() {
        let player = handle(&mut events).await;
        assert_ne!(player, "ann", "a lingering player is not offline");
        unreported.remove(player.as_str());
    }

    until("only ann is listed", async || {
        table.list().await.unwrap().keys().eq(["ann"])
    })
    .await;
    assert_eq!(levels(&table, "ann").await, [7]);
    let player = Player { level: 8 };
    assert!(table.try_track("fay", &player, 1).await.unwrap().is_none());
    let seat = table.try_track("ann", &player, 1).await.unwrap().unwrap();
    assert_eq!(levels(&table, "ann").await, [8]);
    seat.end().await.unwrap();
    while handle(&mut events).await != "ann" {}
    assert!(table.try_track("fay", &player, 1).await.unwrap().is_some());

    // During an upgrade, the release's handler stays the only one until its lease ends.
    sleep(SECOND).await;
    assert!(matches!(lobby_events.try_recv(), Err(TryRecvError::Empty)));
    assert_eq!(node.presence().expire(HANDLER_KEY, 1).await, Ok(true));
    assert_eq!(handle(&mut lobby_events).await, "eve");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_file_of_the_release_keeps_its_lingering_seat_its_marks_and_its_handler() {
    let data_dir = tempfile::tempdir().unwrap();
    fs::create_dir(data_dir.path().join("a")).unwrap();
    fs::copy(stored("sessions.data"), data_dir.path().join("a/data")).unwrap();
    let a = start(builder("a").data_dir(data_dir.path())).await;
    // A stream of `a` could take the stored lease for its own.
    let b = AnyNode::from(start(builder("b").seeds([a.me().addr.to_string()])).await);
    in_time(Box::pin(check_typed_data(&b))).await;
    in_time(Box::pin(check_rosters(&b))).await;
}

#[cfg(feature = "redis")]
pub(super) mod redis {
    use ::redis::from_redis_value;
    use headcount::backend::redis::Import;

    use super::super::start_on_redis;
    use super::*;
    use crate::server::Server;

    async fn strings(server: &Server, command: &[&str]) -> Vec<String> {
        from_redis_value(server.other(command).await).unwrap()
    }

    pub(in super::super) async fn write() {
        let server = Server::start().await;
        let node = start_on_redis("a", server.port, 9 * SECOND).await;
        server.other(&["CLIENT", "KILL", "TYPE", "normal"]).await;
        until("it has reconnected", async || {
            let keys = strings(&server, &["KEYS", "headcount:connection:1:*"]).await;
            !keys.is_empty()
        })
        .await;
        let prolong = async || {
            let (key, century) = ("headcount:lingering:1", CENTURY_SECONDS * 1000);
            let ann = strings(&server, &["ZRANGE", key, "0", "0"]).await;
            let command = ["ZINCRBY", key, &century.to_string(), &ann[0]];
            server.other(&command).await;
        };
        let _running = populate(&node, prolong).await;

        let mut commands = Vec::new();
        for key in BTreeSet::from_iter(strings(&server, &["KEYS", "*"]).await) {
            let kind: String = from_redis_value(server.other(&["TYPE", &key]).await).unwrap();
            let (name, arguments) = match kind.as_str() {
                "string" => ("SET", strings(&server, &["MGET", &key]).await),
                "set" => ("SADD", strings(&server, &["SMEMBERS", &key]).await),
                "hash" => ("HSET", strings(&server, &["HGETALL", &key]).await),
                _ => {
                    let read = ["ZREVRANGE", &key, "0", "-1", "WITHSCORES"];
                    let members_and_scores = strings(&server, &read).await;
                    ("ZADD", members_and_scores.into_iter().rev().collect())
                }
            };
            commands.push([vec![name.into(), key.clone()], arguments].concat());
            if server.other(&["TTL", &key]).await != ::redis::Value::Int(-1) {
                commands.push(vec!["EXPIRE".into(), key, CENTURY_SECONDS.to_string()]);
            }
        }
        let lines = commands.iter().map(|it| serde_json::to_string(it).unwrap());
        let json = format!("[\n  {}\n]\n", Vec::from_iter(lines).join(",\n  "));
        fs::write(stored("redis.json"), json).unwrap();
    }

    async fn restore() -> Server {
        let server = Server::start().await;
        let json = fs::read(stored("redis.json")).unwrap();
        for command in serde_json::from_slice::<Vec<Vec<String>>>(&json).unwrap() {
            let command = Vec::from_iter(command.iter().map(String::as_str));
            server.other(&command).await;
        }
        server
    }

    #[macro_harness::needs_redis]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_redis_of_the_release_keeps_its_lingering_seat_its_marks_and_its_handler() {
        let server = restore().await;
        let node = start_on_redis("b", server.port, 10 * TIMEOUT).await;
        // A node removes a crashed one's sessions only after it has held its own lease for that long.
        let _sweeper = start_on_redis("c", server.port, 2 * SECOND).await;
        in_time(Box::pin(check_typed_data(&node))).await;
        in_time(Box::pin(check_rosters(&node))).await;
    }

    #[macro_harness::needs_redis]
    #[tokio::test]
    async fn an_import_leaves_out_the_sessions_and_the_connection_of_the_release() {
        let (server, node) = (restore().await, start(builder("b")).await);
        let source = server.options();
        let (import, presence) = (Import::from(source).sorted_sets(true), node.presence());
        in_time(import.run(&presence, |_| {})).await.unwrap();
        in_time(Box::pin(check_typed_data(&node.clone().into()))).await;
        assert_eq!(node.roster::<Player>("table").count().await, Ok(0));
        for pattern in ["headcount:connection:1:*", "headcount:lingering:1*"] {
            let keys = strings(&server, &["KEYS", pattern]).await;
            assert_eq!(presence.exists(&keys[..]).await, Ok(0), "{keys:?}");
        }
    }
}

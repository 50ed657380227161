//! `0.1.8/sessions.data` and `0.1.8/redis.json`: sessions without a login time, offline marks, and a
//! typed set, hash and counter.
//!
//! The first is the data file of the node `a`, and the second has the commands that recreate every key
//! of its Redis. On both backends it was killed in this state, with an offline mark for each player:
//!
//! | roster | player | state |
//! |---|---|---|
//! | `table` | `ann` | is away in her seat, for a century |
//! | `table` | `bob` | is away, until a deadline that has passed |
//! | `table` | `cat` | has ended her session |
//! | `table` | `dan` | is connected |
//! | `lobby` | `eve` | has ended her session, and `a` holds the handler's lease for a century |

use std::collections::BTreeSet;
use std::sync::mpsc::TryRecvError;

use headcount::{AnyNode, Presence as _};
use tokio::time::sleep;

use super::{MAX_WINDOW, Player, handle, levels};
use crate::fixtures::data_dir_with;
use crate::nodes::{SECOND, builder, in_time, start, until};

const HANDLER_KEY: &str = "headcount:offline-handler:1:lobby";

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
    let table = node
        .roster("table")
        .reconnect_window(MAX_WINDOW)
        .report_offline();
    let mut events = table.offline(SECOND).await.unwrap();
    let mut unreported = BTreeSet::from(["bob", "cat", "dan"]);
    while !unreported.is_empty() {
        let player = handle(&mut events).await;
        assert_ne!(player, "ann", "a player who is away is not offline");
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

    // The stored handler stays the only one until its lease ends.
    sleep(SECOND).await;
    assert!(matches!(lobby_events.try_recv(), Err(TryRecvError::Empty)));
    assert_eq!(node.presence().expire(HANDLER_KEY, 1).await, Ok(true));
    assert_eq!(handle(&mut lobby_events).await, "eve");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_file_keeps_its_seat_its_marks_and_its_handler() {
    let data_dir = data_dir_with("0.1.8/sessions.data");
    let a = start(builder("a").data_dir(data_dir.path())).await;
    // A stream of `a` could take the stored lease for its own.
    let b = AnyNode::from(start(builder("b").seeds([a.me().addr.to_string()])).await);
    in_time(Box::pin(check_typed_data(&b))).await;
    in_time(Box::pin(check_rosters(&b))).await;
}

#[cfg(feature = "redis")]
mod redis {
    use headcount::backend::redis::Import;
    use runtime_harness::redis_server::LEASE;

    use super::*;
    use crate::fixtures::redis::{restore, strings};
    use crate::nodes::start_on_redis;

    #[macro_harness::needs_redis]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_redis_keeps_its_seat_its_marks_and_its_handler() {
        let server = restore("0.1.8/redis.json").await;
        let node = start_on_redis("b", &server, LEASE).await;
        in_time(Box::pin(check_typed_data(&node))).await;
        in_time(Box::pin(check_rosters(&node))).await;
    }

    #[macro_harness::needs_redis]
    #[tokio::test]
    async fn an_import_leaves_out_the_sessions_and_the_connection() {
        let (server, node) = (restore("0.1.8/redis.json").await, start(builder("b")).await);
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

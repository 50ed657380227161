//! `0.1.9/rosters.data`, `0.1.9/rosters.backup` and `0.1.9/redis.json`: reconnect windows, kicks,
//! offline marks, and references with login times.
//!
//! The first is the data file of the node `a`, the second a backup of its cluster, and the third has
//! the commands that recreate every key of its Redis. On both backends it was killed in this state.
//! All players of the roster `table` have an offline mark:
//!
//! | player | level | state |
//! |---|---|---|
//! | `ann` | 1 | was dropped, and is away in her seat for a century |
//! | `bob` | 2 | was dropped, and his window has ended since |
//! | `cat` | 3 | has ended her session |
//! | `dan` | 4 | is connected, with a window of ten minutes |
//! | `eve` | 5 | was dropped, and is away for a century, by the option `linger` |
//! | `fay` | 6 | is connected, with `linger`, which does not outlast a server |
//! | `gus` | 7 | was connected to the node `b`, whose loss is stored, and his window has ended since |
//! | `kim` | 8 | was kicked, by an order that is dated 50 years ahead |
//!
//! In the exclusive roster `online`, `lea` has logged in at level 1 and then at level 2, and is away
//! for a century. The hash `references` has the last reference of each player. In the cluster, the
//! account `max` is logged in, in the format of `headcount:player:1:`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use headcount::rooms::DisconnectReason;
use headcount::roster::Cause;
use headcount::{AnyNode, Presence as _, Roster};

use super::{MAX_WINDOW, Player, levels};
use crate::fixtures::{data_dir_with, restore_backup, text};
use crate::nodes::{SECOND, builder, in_time, start, until};

const KICKS_KEY: &str = "headcount:kicks:1";

/// An offline event: its cause, its player's level, and its time.
type Absence = (Cause, Option<u32>, SystemTime);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_file_keeps_its_windows_marks_and_kicks() {
    let data_dir = data_dir_with("0.1.9/rosters.data");
    let node = AnyNode::from(start(builder("a").data_dir(data_dir.path())).await);
    assert_eq!(
        node.presence().exists("headcount:player:1:max").await,
        Ok(0)
    );
    in_time(Box::pin(check_all(&node))).await;
    in_time(Box::pin(check_kick_order(&node))).await;
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_keeps_its_windows_marks_and_kicks() {
    use crate::nodes::start_on_redis;

    let server = crate::fixtures::redis::restore("0.1.9/redis.json").await;
    let node = start_on_redis("c", &server, runtime_harness::redis_server::LEASE).await;
    in_time(Box::pin(check_all(&node))).await;

    // The order has been converted, and no longer ends the logins of the next 50 years.
    let order = ["ZSCORE", "headcount:2:{0}:orders", "k5:tablekim"];
    assert_ne!(server.other(&order).await, redis::Value::Nil);
    let kim = table(&node).track("kim", &Player { level: 9 }).await;
    kim.unwrap().update(&Player { level: 10 }).await.unwrap();
    for pattern in [
        KICKS_KEY,
        "headcount:presence:*",
        "headcount:lingering:*",
        "headcount:offline:1:*",
    ] {
        let keys = crate::fixtures::redis::strings(&server, &["KEYS", pattern]).await;
        assert!(keys.is_empty(), "{keys:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_brings_back_only_the_marks() {
    let node = start(builder("new")).await;
    restore_backup("0.1.9/rosters.backup", &node);
    let node = AnyNode::from(node);
    assert_eq!(
        node.presence()
            .exists([KICKS_KEY, "headcount:player:1:max"])
            .await,
        Ok(0)
    );
    assert_eq!(node.roster::<Player>("online").count().await, Ok(0));
    assert_eq!(table(&node).count().await, Ok(0));

    let absences = in_time(report(&node, &["bob", "cat", "dan", "fay", "gus", "kim"])).await;
    check_end_marks(&node, &absences).await;
    for player in ["dan", "fay", "gus"] {
        assert_eq!(absences[player].0, Cause::ServerGone, "{player}");
    }
}

fn table(node: &AnyNode) -> Roster<Player> {
    node.roster("table")
        .reconnect_window(MAX_WINDOW)
        .report_offline()
}

async fn check_all(node: &AnyNode) {
    check_away_sessions(node).await;
    let absences = report(node, &["bob", "cat", "fay", "gus", "kim"]).await;
    check_end_marks(node, &absences).await;
    for player in ["fay", "gus"] {
        assert_eq!(absences[player].0, Cause::ServerGone, "{player}");
    }
    assert!(
        absences["gus"].2 < written_at(node).await,
        "the stored loss counts"
    );
    assert!(
        absences.keys().eq(["bob", "cat", "fay", "gus", "kim"]),
        "{absences:?}"
    );
    check_seats(node).await;
    check_exclusive_login(node).await;
}

async fn check_away_sessions(node: &AnyNode) {
    until("only the players in their windows are listed", async || {
        let list = table(node).list().await.unwrap();
        list.keys().eq(["ann", "dan", "eve"]) && list.values().flatten().all(|it| it.away)
    })
    .await;
    for (roster, player, level) in [
        ("table", "ann", 1),
        ("table", "dan", 4),
        ("table", "eve", 5),
        ("online", "lea", 2),
    ] {
        let sessions = node.roster::<Player>(roster).get(player).await.unwrap();
        let [session] = &sessions[..] else {
            panic!("{player}: {sessions:?}")
        };
        let reference = node
            .presence()
            .hget("references", player)
            .await
            .unwrap()
            .unwrap();
        let stored = serde_json::from_value(text(&reference).into()).unwrap();
        assert_eq!(session.reference, stored, "{player}");
        assert_eq!(
            (session.away, &session.meta),
            (true, &Some(Player { level }))
        );
    }
}

/// Handles offline events until these players have had one.
async fn report(node: &AnyNode, players: &[&str]) -> BTreeMap<String, Absence> {
    let mut events = table(node).offline(SECOND).await.unwrap();
    let mut absences = BTreeMap::new();
    while !players.iter().all(|it| absences.contains_key(*it)) {
        let event = events.recv().await.unwrap();
        let level = event.meta::<Player>().map(|it| it.level);
        absences.insert(
            event.key().to_owned(),
            (event.cause(), level, event.since()),
        );
        event.ack().await.unwrap();
    }
    absences
}

async fn check_end_marks(node: &AnyNode, absences: &BTreeMap<String, Absence>) {
    let written_at = written_at(node).await;
    for (player, cause, level) in [
        ("bob", Cause::Dropped, 2),
        ("cat", Cause::Ended, 3),
        ("kim", Cause::Ended, 8),
    ] {
        let absence = absences[player];
        assert_eq!((absence.0, absence.1), (cause, Some(level)), "{player}");
        let age = written_at.duration_since(absence.2).unwrap();
        assert!(age < Duration::from_mins(2), "{player}: {age:?}");
    }
}

/// A time just after the last write of the fixture.
async fn written_at(node: &AnyNode) -> SystemTime {
    let ms = node.presence().get("written-at").await.unwrap().unwrap();
    SystemTime::UNIX_EPOCH + Duration::from_millis(text(&ms).parse().unwrap())
}

async fn check_seats(node: &AnyNode) {
    let (table, returned) = (table(node), Player { level: 9 });
    assert!(
        table
            .try_track("zoe", &returned, 3)
            .await
            .unwrap()
            .is_none()
    );
    let mut seats = Vec::new();
    for player in ["ann", "dan", "eve"] {
        seats.push(
            table
                .try_track(player, &returned, 3)
                .await
                .unwrap()
                .unwrap(),
        );
        until("the login replaces the stored session", async || {
            levels(&table, player).await == [9]
        })
        .await;
    }
}

async fn check_exclusive_login(node: &AnyNode) {
    let online = node
        .roster::<Player>("online")
        .reconnect_window(MAX_WINDOW)
        .exclusive();
    let _lea = online.track("lea", &Player { level: 3 }).await.unwrap();
    until("the login replaces the stored one", async || {
        levels(&online, "lea").await == [3]
    })
    .await;
}

/// No guard outlives its process, so the order is withheld until a new one exists.
async fn check_kick_order(node: &AnyNode) {
    let presence = node.presence();
    let [(field, time)] = presence
        .hgetall(KICKS_KEY)
        .await
        .unwrap()
        .try_into()
        .unwrap();
    presence.hdel(KICKS_KEY, &field).await.unwrap();
    let kim = table(node)
        .track("kim", &Player { level: 9 })
        .await
        .unwrap();
    presence.hset(KICKS_KEY, field, time).await.unwrap();
    assert_eq!(kim.ended().await, DisconnectReason::Requested);
}

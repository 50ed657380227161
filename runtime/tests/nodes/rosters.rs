//! Rosters and channels: the same cases on a node that is alone, in a cluster and on Redis.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt as _, Stream, StreamExt as _};
use headcount::channel::Received;
use headcount::config::Limits;
use headcount::roster::Update;
use headcount::tracking::Present;
use headcount::{AnyNode, Diff, Error, Presence as _};
use runtime_harness::nodes::{TIMEOUT, nodes};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::wait::until;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Player {
    level: u32,
}

const fn level(level: u32) -> Player {
    Player { level }
}

macro_rules! on_each_backend {
    ($($case:ident),+ $(,)?) => {
        mod alone {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                let [node] = super::cluster().await;
                Box::pin(super::$case(node.clone(), node)).await;
            }
        )+}

        mod cluster {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                let [a, b] = super::cluster().await;
                Box::pin(super::$case(a, b)).await;
            }
        )+}

        #[cfg(feature = "redis")]
        mod redis {$(
            #[macro_harness::needs_redis]
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                let (_server, [a, b]) = super::on_redis().await;
                Box::pin(super::$case(a, b)).await;
            }
        )+}
    };
}

pub(crate) use on_each_backend;

on_each_backend!(
    an_update_has_all_sessions_of_each_changed_player,
    a_follower_gets_only_its_players_and_can_change_them,
    other_interfaces_share_plain_json_and_bad_values_end_nothing,
    thirty_callers_get_six_seats,
    concurrent_requests_are_decided_in_order_and_each_by_its_own_limit,
    a_call_that_is_not_polled_delays_nobody_and_its_drop_frees_the_seat,
    a_seat_is_free_on_every_server_when_its_end_returns,
    a_player_s_last_message_has_arrived_when_they_are_gone,
    every_key_that_can_be_tracked_can_be_followed,
    streams_end_and_calls_fail_when_the_node_stops,
);

pub(crate) async fn cluster<const N: usize>() -> [AnyNode; N] {
    nodes(Limits::default()).await.map(AnyNode::from)
}

#[cfg(feature = "redis")]
pub(crate) async fn on_redis() -> (runtime_harness::redis_server::Server, [AnyNode; 2]) {
    let (server, options) = runtime_harness::redis_server::Server::with_minimal_acl().await;
    let start = |name| {
        Box::pin(
            headcount::Node::builder(name)
                .redis(options.clone())
                .start(),
        )
    };
    let nodes = [start("a").await, start("b").await];
    (server, nodes.map(|node| node.unwrap().into()))
}

async fn next<T: Debug>(stream: &mut (impl Stream<Item = T> + Unpin)) -> T {
    let item = tokio::time::timeout(TIMEOUT, stream.next()).await;
    item.expect("an item arrives").expect("the node runs")
}

/// For example `["+alice", "alice 7 8", "-bob", "count 1"]`.
fn summary(update: &Update<Player>) -> Vec<String> {
    let arrived = update.arrived.iter().map(|key| format!("+{key}"));
    let players = update.players.iter().map(|(key, sessions)| {
        let levels = sessions
            .iter()
            .map(|it| it.meta.as_ref().map(|it| it.level));
        let mut levels: Vec<_> = levels.map(|it| json!(it).to_string()).collect();
        levels.sort();
        format!("{key} {}", levels.join(" "))
    });
    let gone = update.gone.iter().map(|key| format!("-{key}"));
    let count = format!("count {}", update.count);
    arrived.chain(players).chain(gone).chain([count]).collect()
}

async fn an_update_has_all_sessions_of_each_changed_player(a: AnyNode, b: AnyNode) {
    let (here, there) = (a.roster::<Player>("lobby"), b.roster::<Player>("lobby"));
    let phone = here.track("alice", &level(7)).await.unwrap();
    let mut updates = here.watch().await.unwrap();
    let first = next(&mut updates).await;
    let session = json!({ "reference": phone.reference().to_string(), "meta": { "level": 7 } });
    let expected = json!({
        "snapshot": true, "players": { "alice": [session] }, "arrived": ["alice"], "gone": [], "count": 1,
    });
    assert_eq!(json!(first), expected);
    assert_eq!(first, serde_json::from_value(expected).unwrap());

    let desk = there.track("alice", &level(8)).await.unwrap();
    let second = next(&mut updates).await;
    assert_eq!(summary(&second), ["alice 7 8", "count 1"]);
    assert!(!second.snapshot);
    desk.update(&level(9)).await.unwrap();
    assert_eq!(summary(&next(&mut updates).await), ["alice 7 9", "count 1"]);
    let _bob = there.track("bob", &level(1)).await.unwrap();
    assert_eq!(
        summary(&next(&mut updates).await),
        ["+bob", "bob 1", "count 2"]
    );

    let list = here.list().await.unwrap();
    assert_eq!(here.count().await, Ok(2));
    assert_eq!(here.get("alice").await.unwrap(), list["alice"]);
    assert_eq!(here.get("nobody").await, Ok(Vec::new()));
    let mut page = here.page(None, 1).await.unwrap();
    let second_page = here.page(page.next.as_deref(), 1).await.unwrap();
    page.players.extend(second_page.players);
    assert_eq!((page.players, second_page.next), (list, None));

    drop(phone);
    assert_eq!(summary(&next(&mut updates).await), ["alice 9", "count 2"]);
    drop(desk);
    assert_eq!(summary(&next(&mut updates).await), ["-alice", "count 1"]);
}

async fn a_follower_gets_only_its_players_and_can_change_them(a: AnyNode, b: AnyNode) {
    let (here, there) = (a.roster::<Player>("online"), b.roster::<Player>("online"));
    let _carol = here.track("carol", &level(3)).await.unwrap();
    let mut friends = here.follow(["bob", "carol", "bob"]).await.unwrap();
    assert_eq!(
        summary(&next(&mut friends).await),
        ["+carol", "carol 3", "count 1"]
    );

    let _dave = there.track("dave", &level(4)).await.unwrap();
    let bob = there.track("bob", &level(2)).await.unwrap();
    assert_eq!(
        summary(&next(&mut friends).await),
        ["+bob", "bob 2", "count 2"]
    );
    let second_tab = here.track("bob", &level(5)).await.unwrap();
    assert_eq!(summary(&next(&mut friends).await), ["bob 2 5", "count 2"]);
    drop(bob);
    assert_eq!(summary(&next(&mut friends).await), ["bob 5", "count 2"]);

    friends.add("dave").unwrap();
    friends.remove("carol");
    friends.remove("nobody");
    let changed = summary(&next(&mut friends).await);
    assert_eq!(changed, ["+dave", "dave 4", "-carol", "count 2"]);
    let _unfollowed = here.track("carol", &level(6)).await.unwrap();
    drop(second_tab);
    assert_eq!(summary(&next(&mut friends).await), ["-bob", "count 1"]);
}

async fn other_interfaces_share_plain_json_and_bad_values_end_nothing(a: AnyNode, b: AnyNode) {
    let (lobby, bytes) = (a.roster::<Player>("lobby"), a.presence());
    let _alice = lobby.track("alice", &level(7)).await.unwrap();
    let _newer = bytes.track("lobby", "bob", r#"{"rank":2}"#).await.unwrap();
    let _binary = bytes.track("lobby", b"\xff", "").await.unwrap();
    let stored = bytes.presences_of("lobby", "alice").await.unwrap();
    assert_eq!(stored[0].meta, r#"{"level":7}"#);
    let first = next(&mut lobby.watch().await.unwrap()).await;
    assert_eq!(
        summary(&first)[3..],
        ["alice 7", "bob null", "\u{fffd} null", "count 3"]
    );
    let without_meta = a.roster::<()>("lobby").list().await.unwrap();
    assert_eq!(without_meta["\u{fffd}"][0].meta, Some(()));

    // A key that is not text cannot be a cursor.
    let _last = bytes.track("lobby", b"\xff\xff", "").await.unwrap();
    let page = lobby.page(Some("bob"), 1).await.unwrap();
    assert_eq!((page.players.len(), page.next), (2, None));

    let mut messages = a.channel::<Player>("chat").subscribe().await.unwrap();
    let mut raw = bytes.subscribe("chat").await.unwrap();
    b.channel("chat").publish(&level(1)).await.unwrap();
    b.presence().publish("chat", "not JSON").await.unwrap();
    b.presence()
        .publish("chat", r#"{"level":2}"#)
        .await
        .unwrap();
    assert_eq!(next(&mut messages).await, Received::Message(level(1)));
    assert_eq!(
        next(&mut messages).await,
        Received::Undecodable("not JSON".into())
    );
    assert_eq!(next(&mut messages).await, Received::Message(level(2)));
    let sent = next(&mut raw).await;
    assert!(
        matches!(sent, headcount::Event::Message { payload, .. } if payload == r#"{"level":1}"#)
    );

    let not_json = BTreeMap::from([((1, 2), 3)]);
    let refused = a.channel("chat").publish(&not_json).await;
    assert!(matches!(refused, Err(Error::NotSerializable { .. })));
    let refused = a.roster("lobby").track("carol", &not_json).await;
    assert!(matches!(refused, Err(Error::NotSerializable { .. })));

    let diff = next(&mut bytes.watch_presences("lobby").await.unwrap()).await;
    assert_eq!(diff.topic(), "lobby");
    let parsed: Diff = serde_json::from_value(json!(diff)).unwrap();
    assert_eq!(json!(parsed), json!(diff));
    assert_eq!(json!(stored), json!(diff)["joins"]["alice"]);
    assert!(serde_json::from_value::<Present>(json!({ "meta": "", "reference": "7" })).is_err());
}

async fn thirty_callers_get_six_seats(a: AnyNode, b: AnyNode) {
    let rooms = [a.roster::<()>("room"), b.roster::<()>("room")];
    let callers = (0..30).map(|index| rooms[index % 2].try_track(index.to_string(), &(), 6));
    let seats = join_all(callers).await.into_iter().enumerate();
    let mut seats: Vec<_> = seats
        .filter_map(|(index, it)| Some((index, it.unwrap()?)))
        .collect();
    assert_eq!(seats.len(), 6);

    let (seated, first_tab) = seats.pop().unwrap();
    let second_tab = rooms[1 - seated % 2]
        .try_track(seated.to_string(), &(), 6)
        .await;
    let second_tab = second_tab
        .unwrap()
        .expect("a further session takes no seat");
    drop(first_tab);
    assert!(rooms[0].try_track("late", &(), 6).await.unwrap().is_none());
    // Five players are also counted while a session has yet to arrive.
    until("only the second tab is listed", async || {
        let sessions = rooms[0].get(seated.to_string()).await.unwrap();
        let references = sessions.iter().map(|it| it.reference);
        references.eq([second_tab.reference()]) && rooms[0].count().await == Ok(6)
    })
    .await;
    drop(second_tab);
    until("the seat is free", async || rooms[0].count().await == Ok(5)).await;
    let _late = rooms[0].try_track("late", &(), 6).await.unwrap().unwrap();

    let _spectator = rooms[0].track("spectator", &()).await.unwrap();
    assert!(rooms[0].try_track("later", &(), 6).await.unwrap().is_none());
    assert!(rooms[0].try_track("late", &(), 6).await.unwrap().is_some());
    assert!(
        a.roster("closed")
            .try_track("late", &(), 0)
            .await
            .unwrap()
            .is_none()
    );
}

async fn concurrent_requests_are_decided_in_order_and_each_by_its_own_limit(
    a: AnyNode,
    _: AnyNode,
) {
    let room = a.roster::<()>("room");
    assert_eq!(room.count().await, Ok(0));
    let requests = [
        ("ann", 1),
        ("bob", 1),
        ("ann", 1),
        ("cy", 2),
        ("cy", 2),
        ("di", 2),
        ("ed", usize::MAX),
    ];
    let seats = join_all(requests.map(|(key, limit)| room.try_track(key, &(), limit))).await;
    let admitted: Vec<_> = seats
        .iter()
        .map(|it| it.as_ref().unwrap().is_some())
        .collect();
    assert_eq!(admitted, [true, false, true, true, true, false, true]);
}

async fn a_call_that_is_not_polled_delays_nobody_and_its_drop_frees_the_seat(
    a: AnyNode,
    b: AnyNode,
) {
    let rooms = [a.roster::<()>("room"), b.roster::<()>("room")];
    assert_eq!(rooms[0].count().await, Ok(0));
    let mut stalled = Box::pin(rooms[0].try_track("slow", &(), 3));
    // The caller's runtime stops too.
    let poll = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime
            .unwrap()
            .block_on(futures::future::poll_immediate(&mut stalled))
    };
    let result = std::thread::scope(|scope| scope.spawn(poll).join().unwrap());
    let _ann = rooms[0].try_track("ann", &(), 3).await.unwrap().unwrap();
    let _bob = rooms[1].try_track("bob", &(), 3).await.unwrap().unwrap();
    until("all are seated", async || rooms[1].count().await == Ok(3)).await;
    drop((stalled, result));
    until("the seat is free", async || rooms[1].count().await == Ok(2)).await;
}

async fn a_seat_is_free_on_every_server_when_its_end_returns(a: AnyNode, b: AnyNode) {
    let rooms = [a.roster::<()>("room"), b.roster::<()>("room")];
    for (player, room) in rooms.iter().cycle().take(20).enumerate() {
        let seat = room.try_track(player.to_string(), &(), 1).await.unwrap();
        let seat = seat.expect("the previous player has left");
        seat.set_meta(&()).unwrap();
        seat.end().await.unwrap();
        assert_eq!(room.get(player.to_string()).await, Ok(Vec::new()));
    }
}

async fn streams_end_and_calls_fail_when_the_node_stops(a: AnyNode, _: AnyNode) {
    let (lobby, chat) = (a.roster::<Player>("lobby"), a.channel::<Player>("chat"));
    let (updates, friends) = (
        lobby.watch().await.unwrap(),
        lobby.follow(["bob"]).await.unwrap(),
    );
    let messages = chat.subscribe().await.unwrap();
    a.clone().leave().await.unwrap();
    let ended = async {
        tokio::join!(
            updates.count(),
            friends.count(),
            messages.count(),
            a.stopped()
        )
    };
    let (updates, friends, messages, _) = tokio::time::timeout(TIMEOUT, ended).await.unwrap();
    assert_eq!((updates, friends, messages), (1, 1, 0));
    assert_eq!(lobby.count().await, Err(Error::Closed));
    assert_eq!(
        lobby.try_track("bob", &level(1), 6).await.unwrap_err(),
        Error::Closed
    );
    assert_eq!(chat.publish(&level(1)).await, Err(Error::Closed));
}

#[tokio::test]
async fn a_roster_does_not_keep_its_node_and_the_error_names_the_drop() {
    let [node] = cluster().await;
    let lobby = node.roster::<()>("lobby");
    drop(node);
    until("the node stops", async || lobby.count().await.is_err()).await;
    assert!(
        lobby
            .count()
            .await
            .unwrap_err()
            .to_string()
            .contains("dropped")
    );
}

#[tokio::test]
async fn twenty_overlapping_reloads_within_the_window_show_in_no_stream() {
    const WINDOW: Duration = Duration::from_mins(10);
    let [node] = cluster().await;
    let room = node.roster::<Player>("room:1").reconnect_window(WINDOW);
    let presence = node.presence();
    let names: Vec<String> = (0..20).map(|index| format!("player-{index}")).collect();
    let mut pages = Vec::new();
    for name in &names {
        pages.push(room.track(name, &level(1)).await.ok());
    }
    let mut all = room.watch().await.unwrap();
    let mut friends = room.follow(&names).await.unwrap();
    let mut counts = presence.watch_presence_counts("room:").await.unwrap();
    assert_eq!(next(&mut counts).await.counts[0].players, 20);
    assert_eq!(
        (next(&mut all).await.count, next(&mut friends).await.count),
        (20, 20)
    );

    // Each reload takes three rounds, and one begins in every round, so the room is never complete.
    for round in 0..23_usize {
        drop(pages.get_mut(round).map(Option::take));
        for step in ["left", "returned"] {
            if let ("returned", Some(index)) = (step, round.checked_sub(3)) {
                pages[index] = room.track(&names[index], &level(1)).await.ok();
            }
            for update in [all.try_recv(), friends.try_recv()].into_iter().flatten() {
                assert_eq!(
                    (update.arrived.len(), update.gone.len(), update.count),
                    (0, 0, 20)
                );
            }
            assert!(counts.try_recv().is_err());
        }
    }

    friends.remove("player-19");
    assert_eq!(
        summary(&friends.try_recv().unwrap()),
        ["-player-19", "count 19"]
    );
    for page in pages.drain(18..) {
        page.unwrap().end().await.unwrap();
    }
    assert_eq!(
        summary(&next(&mut friends).await),
        ["-player-18", "count 18"]
    );
    assert_eq!(
        summary(&next(&mut all).await),
        ["-player-18", "-player-19", "count 18"]
    );
    let count = &next(&mut counts).await.counts[0];
    assert_eq!((count.players, count.sessions), (18, 18));
}

async fn a_player_s_last_message_has_arrived_when_they_are_gone(a: AnyNode, b: AnyNode) {
    const PLAYERS: usize = 60;
    let (table, mut guards) = (a.roster::<u32>("table"), Vec::new());
    for player in 0..PLAYERS {
        guards.push(table.track(player.to_string(), &0).await.unwrap());
    }
    let mut messages = b.channel::<usize>("table").subscribe().await.unwrap();
    let mut updates = b.roster::<u32>("table").watch().await.unwrap();
    while next(&mut updates).await.count < PLAYERS {}
    let leaving = tokio::spawn(join_all((0_usize..).zip(guards).map(|(player, guard)| {
        let chat = a.channel("table");
        async move {
            guard.update(&1).await.unwrap();
            chat.publish(&player).await.unwrap();
        }
    })));
    let (mut heard, mut count) = (BTreeSet::new(), PLAYERS);
    while count > 0 {
        let update = next(&mut updates).await;
        while let Some(Received::Message(player)) = messages.recv().now_or_never().flatten() {
            heard.insert(player.to_string());
        }
        assert!(update.gone.iter().all(|it| heard.contains(it)));
        count = update.count;
    }
    leaving.await.unwrap();
}

async fn every_key_that_can_be_tracked_can_be_followed(a: AnyNode, b: AnyNode) {
    let longest = "x".repeat(Limits::default().max_value_bytes - 32);
    let too_long = a.roster("long").track(format!("{longest}x"), &()).await;
    assert!(matches!(too_long, Err(Error::TooLarge { .. })));
    let _guard = a.roster("long").track(&longest, &()).await.unwrap();
    let mut follower = b
        .roster::<()>("long")
        .follow([&longest, "bob"])
        .await
        .unwrap();
    while next(&mut follower).await.count == 0 {}
}

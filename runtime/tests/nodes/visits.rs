//! Sessions that are away, and offline events: the same cases on a node that is alone, in a cluster and on
//! Redis. The simulations check their times and their faults.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::try_join_all;
use headcount::roster::{Cause, OfflineEvent, OfflineEvents};
use headcount::{AnyNode, Error, Presence as _, Roster};
use runtime_harness::nodes::TIMEOUT;

#[cfg(feature = "redis")]
use crate::rosters::on_redis;
use crate::rosters::{cluster, on_each_backend};
use crate::wait::until;

const LONG: Duration = Duration::from_mins(10);
const SECOND: Duration = Duration::from_secs(1);

on_each_backend!(
    a_dropped_session_keeps_its_seat_and_its_latest_metadata_until_its_player_returns,
    a_lingering_session_ends_with_its_time_and_leaves_nothing,
    end_also_ends_the_player_s_lingering_sessions,
    a_player_s_logins_drops_and_ends_take_effect_in_their_order,
    durations_beyond_their_limits_are_refused,
    the_longest_name_that_offline_accepts_gets_its_events,
    a_session_that_is_away_says_so_and_follows_the_connected_ones,
    an_event_has_the_time_the_cause_and_the_metadata_of_the_last_session,
    references_reveal_neither_a_server_nor_a_time,
    an_event_returns_until_it_is_acknowledged,
    an_acknowledgement_spares_a_later_visit,
    a_player_has_one_mark_and_a_refused_one_has_none,
    another_stream_takes_over_and_reports_the_sessions_of_other_handles,
);

async fn metas(roster: &Roster<u32>, player: &str) -> Vec<u32> {
    let sessions = roster.get(player).await.unwrap();
    sessions.into_iter().filter_map(|it| it.meta).collect()
}

async fn next(events: &mut OfflineEvents) -> OfflineEvent {
    let event = tokio::time::timeout(TIMEOUT, events.recv()).await;
    event.expect("an event is due").expect("the node runs")
}

/// The stored offline marks of a roster.
pub(crate) async fn marks(node: &AnyNode, roster: &str) -> Vec<Bytes> {
    let key = match node.cluster() {
        Some(_) => format!("headcount:offline:1:{roster}"),
        None => format!("headcount:2:{{0}}:m:{roster}"),
    };
    let fields = node.presence().hgetall(key).await.unwrap();
    fields.into_iter().map(|(_, mark)| mark).collect()
}

async fn until_deleted(node: &AnyNode, keys: &[&str]) {
    until("the keys are deleted", async || {
        node.presence().exists(keys).await == Ok(0)
    })
    .await;
}

/// The roster in a cluster and on Redis, and the deadlines in a cluster.
const LINGER_KEYS: &[&str] = &[
    "headcount:presence:table",
    "headcount:2:{0}:r:table",
    "headcount:linger:1",
];

async fn a_dropped_session_keeps_its_seat_and_its_latest_metadata_until_its_player_returns(
    a: AnyNode,
    b: AnyNode,
) {
    let [here, there] = [&a, &b].map(|it| it.roster::<u32>("table").reconnect_window(LONG));
    let seat = here.try_track("ann", &1, 1).await.unwrap().unwrap();
    let mut follower = there.follow(["ann"]).await.unwrap();
    while follower.recv().await.unwrap().count == 0 {}
    seat.set_meta(&2).unwrap();
    drop(seat);
    assert_eq!(metas(&here, "ann").await, [2]);
    // Once this has arrived, so has the drop.
    a.presence().set("dropped", "").await.unwrap();
    until("the drop arrives", async || {
        b.presence().exists("dropped").await == Ok(1)
    })
    .await;
    assert!(there.try_track("bob", &0, 1).await.unwrap().is_none());

    let _seat = there.try_track("ann", &3, 1).await.unwrap().unwrap();
    assert_eq!(metas(&there, "ann").await, [3]);
    until("it is replaced", async || metas(&here, "ann").await == [3]).await;
    while let Ok(update) = follower.try_recv() {
        assert!(update.gone.is_empty() && update.arrived.is_empty() && update.count == 1);
    }
    until_deleted(&a, &LINGER_KEYS[2..]).await;
}

async fn a_lingering_session_ends_with_its_time_and_leaves_nothing(a: AnyNode, b: AnyNode) {
    let table = a.roster::<u32>("table").reconnect_window(SECOND / 5);
    drop(table.track("ann", &1).await.unwrap());
    until_deleted(&a, LINGER_KEYS).await;
    until_deleted(&b, LINGER_KEYS).await;
    assert_eq!(table.count().await, Ok(0));
}

async fn end_also_ends_the_player_s_lingering_sessions(a: AnyNode, b: AnyNode) {
    let table = a.roster::<u32>("table").reconnect_window(LONG);
    let [closed, quitting, other] = [1, 2, 3].map(|meta| {
        let table = &table;
        async move { table.track("ann", &meta).await.unwrap() }
    });
    let (closed, quitting, other) = (closed.await, quitting.await, other.await);
    drop(closed);
    assert_eq!(metas(&table, "ann").await, [3, 2, 1]);
    quitting.end().await.unwrap();
    assert_eq!(metas(&table, "ann").await, [3]);
    other.end().await.unwrap();
    assert_eq!(b.presence().exists(LINGER_KEYS).await, Ok(0));
}

async fn a_player_s_logins_drops_and_ends_take_effect_in_their_order(a: AnyNode, _: AnyNode) {
    let table = a.roster::<u32>("table").reconnect_window(LONG);
    let visits = (0..300).map(|player| {
        let (table, player) = (table.clone(), player.to_string());
        tokio::spawn(async move {
            let first = table.track(&player, &1).await.unwrap();
            let second = table.track(&player, &2).await.unwrap();
            drop(first);
            assert_eq!(metas(&table, &player).await, [2, 1]);
            let third = table.track(&player, &3).await.unwrap();
            assert_eq!(metas(&table, &player).await, [3, 2]);
            drop(second);
            third.end().await.unwrap();
            assert_eq!(metas(&table, &player).await, [0; 0]);
        })
    });
    try_join_all(visits).await.unwrap();
}

async fn durations_beyond_their_limits_are_refused(a: AnyNode, _: AnyNode) {
    let step = Duration::from_millis(1);
    let table = a.roster::<()>("table").reconnect_window(LONG + step);
    let results = [
        table.track("ann", &()).await.map(drop),
        table.try_track("ann", &(), 1).await.map(drop),
        table.offline(SECOND.saturating_sub(step)).await.map(drop),
        table
            .offline(Duration::from_hours(24) + step)
            .await
            .map(drop),
    ];
    assert!(
        results
            .iter()
            .all(|it| matches!(it, Err(Error::InvalidDuration { .. }))),
        "{results:?}"
    );
    assert_eq!(table.count().await, Ok(0));
}

async fn a_session_that_is_away_says_so_and_follows_the_connected_ones(a: AnyNode, b: AnyNode) {
    let [here, there] = [&a, &b].map(|it| it.roster::<u32>("table").reconnect_window(LONG));
    let (mut friend, mut watcher) = (
        there.follow(["ann"]).await.unwrap(),
        there.watch().await.unwrap(),
    );
    let old = here.track("ann", &1).await.unwrap();
    let _new = here.track("ann", &2).await.unwrap();
    drop(old);
    let is_right = |sessions: &[headcount::roster::Session<u32>]| {
        (sessions.iter().map(|it| (it.meta, it.away))).eq([(Some(2), false), (Some(1), true)])
    };
    assert!(is_right(&here.get("ann").await.unwrap()));
    let lists_it = |update: Option<headcount::roster::Update<u32>>| {
        update
            .unwrap()
            .players
            .get("ann")
            .is_some_and(|it| is_right(it))
    };
    while !lists_it(friend.recv().await) {}
    while !lists_it(watcher.recv().await) {}
    assert!(is_right(&there.list().await.unwrap()["ann"]));
    let page = there.page(None, 1).await.unwrap();
    assert!(is_right(&page.players["ann"]));
    let json = serde_json::to_string(&page).unwrap();
    assert_eq!(json.matches("away").count(), 1, "{json}");
    assert_eq!(serde_json::from_str(&json).ok(), Some(page));
}

#[allow(clippy::disallowed_methods)] // these nodes and their Redis run on this machine's clock
async fn an_event_has_the_time_the_cause_and_the_metadata_of_the_last_session(
    a: AnyNode,
    b: AnyNode,
) {
    let online = a
        .roster::<String>("online")
        .reconnect_window(SECOND)
        .report_offline();
    let mut events = b.roster::<()>("online").offline(SECOND).await.unwrap();
    let track = async |player| online.track(player, &"first".to_owned()).await.unwrap();
    let (dropped, ended, _kicked) = (
        track("dropped").await,
        track("ended").await,
        track("kicked").await,
    );
    let other_tab = track("dropped").await;
    // The largest value that a session can have, so that its mark is larger.
    let longest = "x".repeat(headcount::config::Limits::default().max_value_bytes - 2);
    dropped.update(&longest).await.unwrap();
    let from = SystemTime::now() - SECOND;
    drop((other_tab, dropped));
    ended.end().await.unwrap();
    online.kick("kicked").await.unwrap();
    let to = SystemTime::now() + SECOND / 2;
    for _ in 0..3 {
        let event = next(&mut events).await;
        let expected = match event.key() {
            "dropped" => (Cause::Dropped, &*longest),
            _ => (Cause::Ended, "first"),
        };
        assert_eq!(event.cause(), expected.0);
        assert!(
            event.meta::<String>().as_deref() == Some(expected.1),
            "{event:?}"
        );
        assert!(event.meta::<u32>().is_none() && (from..to).contains(&event.since()));
        event.ack().await.unwrap();
    }
}

async fn references_reveal_neither_a_server_nor_a_time(a: AnyNode, _: AnyNode) {
    let online = a.roster::<()>("online");
    let _plain = a.presence().track("online", "plain", "").await.unwrap();
    let names = ["ann", "bob", "cat"];
    let guards = try_join_all(names.map(|it| online.track(it, &())))
        .await
        .unwrap();
    let json = serde_json::to_value(online.list().await.unwrap()).unwrap();
    let text = |player: &str| json[player][0]["reference"].as_str().unwrap();

    // Stored references would share their first half, and the logins most of the second.
    let all = ["ann", "bob", "cat", "plain"].map(text);
    for range in [0..16, 16..26] {
        let parts: BTreeSet<_> = all.iter().map(|it| &it[range.clone()]).collect();
        assert_eq!(parts.len(), all.len(), "{all:?}");
    }
    let received: headcount::roster::List<()> = serde_json::from_value(json.clone()).unwrap();
    for (name, guard) in names.iter().zip(&guards) {
        assert_eq!(text(name), guard.reference().to_string());
        assert_eq!(received[*name][0].reference, guard.reference());
    }
}

async fn an_event_returns_until_it_is_acknowledged(a: AnyNode, b: AnyNode) {
    let online = a.roster::<()>("online").report_offline();
    let names: BTreeSet<String> = (0..300).map(|it| format!("p{it}")).collect();
    // No handler runs yet, and none ever sees these sessions.
    drop(
        try_join_all(names.iter().map(|it| online.track(it, &())))
            .await
            .unwrap(),
    );
    let _stays = online.track("stays", &()).await.unwrap();
    let mut events = b.roster::<()>("online").offline(SECOND).await.unwrap();
    drop(next(&mut events).await);
    let mut reported = BTreeSet::new();
    for _ in &names {
        let event = next(&mut events).await;
        reported.insert(event.key().to_owned());
        event.ack().await.unwrap();
    }
    assert_eq!(reported, names);
    until("one mark is left", async || {
        marks(&a, "online").await.len() == 1
    })
    .await;
    b.leave().await.unwrap();
    assert!(events.recv().await.is_none());
}

async fn an_acknowledgement_spares_a_later_visit(a: AnyNode, b: AnyNode) {
    let online = a.roster::<()>("online").report_offline();
    let mut events = b.roster::<()>("online").offline(SECOND).await.unwrap();
    online.track("ann", &()).await.unwrap().end().await.unwrap();
    let first = next(&mut events).await;
    online.track("ann", &()).await.unwrap().end().await.unwrap();
    first.ack().await.unwrap();
    let second = next(&mut events).await;
    assert_eq!(second.key(), "ann");
    second.ack().await.unwrap();
    until("no mark is left", async || {
        marks(&a, "online").await.is_empty()
    })
    .await;
}

async fn a_player_has_one_mark_and_a_refused_one_has_none(a: AnyNode, _: AnyNode) {
    let table = a.roster::<String>("table").report_offline();
    for _ in 0..20 {
        drop(table.track("ann", &String::new()).await.unwrap());
    }
    let _bob = table
        .try_track("bob", &String::new(), 1)
        .await
        .unwrap()
        .unwrap();
    assert!(
        table
            .try_track("cy", &String::new(), 1)
            .await
            .unwrap()
            .is_none()
    );
    let too_large = "x".repeat(headcount::config::Limits::default().max_value_bytes);
    assert!(matches!(
        table.track("di", &too_large).await,
        Err(Error::TooLarge { .. })
    ));
    assert_eq!(marks(&a, "table").await.len(), 2);
}

async fn another_stream_takes_over_and_reports_the_sessions_of_other_handles(
    a: AnyNode,
    b: AnyNode,
) {
    let lease = "headcount:offline-handler:1:online";
    let first = a.roster::<()>("online").offline(SECOND).await.unwrap();
    until("it is the handler", async || {
        b.presence().exists(lease).await == Ok(1)
    })
    .await;
    let mut second = b.roster::<()>("online").offline(SECOND).await.unwrap();
    let session = a.presence().track("online", "ann", "").await.unwrap();
    until("she is marked", async || {
        marks(&b, "online").await.len() == 1
    })
    .await;
    drop((first, session));
    let event = next(&mut second).await;
    assert_eq!(
        (event.key(), event.cause(), event.meta::<()>()),
        ("ann", Cause::Unknown, None)
    );
}

async fn sessions_linger_through_a_graceful_leave(a: AnyNode, b: AnyNode) {
    let table = |node: &AnyNode, window| node.roster::<u32>("table").reconnect_window(window);
    let connected = table(&a, LONG).try_track("bob", &1, 9).await.unwrap();
    drop(table(&a, LONG).track("cy", &2).await.unwrap());
    let _brief = table(&a, SECOND).track("ann", &3).await.unwrap();
    let _plain = table(&a, Duration::ZERO).track("di", &4).await.unwrap();
    a.leave().await.unwrap();
    drop(connected);
    let there = table(&b, LONG);
    until("two are left", async || {
        there.list().await.unwrap().keys().eq(["bob", "cy"])
    })
    .await;
    assert!(there.try_track("eve", &5, 2).await.unwrap().is_none());
    let _bob = there.try_track("bob", &6, 2).await.unwrap().unwrap();
    assert_eq!(
        (metas(&there, "bob").await, metas(&there, "cy").await),
        (vec![6], vec![2])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_linger_through_a_graceful_leave_in_a_cluster() {
    let [a, b] = cluster().await;
    Box::pin(sessions_linger_through_a_graceful_leave(a, b)).await;
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_linger_through_a_graceful_leave_on_redis() {
    let (server, [a, _]) = on_redis().await;
    // It learns of the deadline with a heartbeat.
    let b = headcount::Node::builder("c").redis(server.options().lease(9 * SECOND));
    let b = Box::pin(b.start()).await.unwrap();
    Box::pin(sessions_linger_through_a_graceful_leave(a, b.into())).await;
}

async fn the_longest_name_that_offline_accepts_gets_its_events(a: AnyNode, _: AnyNode) {
    for length in (4_000..4_096).rev() {
        let online = a.roster::<()>("n".repeat(length)).report_offline();
        match online.offline(SECOND).await {
            Ok(mut events) => {
                drop(online.track("ann", &()).await.unwrap());
                return assert_eq!(next(&mut events).await.key(), "ann");
            }
            Err(error) => assert!(matches!(error, Error::TooLarge { .. }), "{error}"),
        }
    }
    panic!("no name is accepted");
}

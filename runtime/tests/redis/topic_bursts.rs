//! Bursts of subscriptions and of presence changes, which must not cost a round trip each.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use headcount::pubsub::Subscription;
use headcount::{Event, Presence as _, RedisPresence};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::redis_server::{Server, next, until};
use crate::tracking::Room;

const GAP: Option<Event> = Some(Event::Gap { missed: None });

/// The direction in which a connection stalls when it first names an inbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stall {
    Never,
    Requests,
    Replies,
}

/// Connects a node through a proxy that stalls as the returned sender says.
async fn connect_with_stalls(server: &Server) -> (RedisPresence, watch::Sender<Stall>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, redis_port) = (listener.local_addr().unwrap().port(), server.port);
    let (stall, stalls) = watch::channel(Stall::Never);
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let stalls = stalls.clone();
            tokio::spawn(async move {
                let mut far = TcpStream::connect(("127.0.0.1", redis_port)).await.unwrap();
                let (near, far) = (near.split(), far.split());
                tokio::select! {
                    () = forward(near.0, far.1, Stall::Requests, stalls.clone()) => {}
                    () = forward(far.0, near.1, Stall::Replies, stalls) => {}
                }
            });
        }
    });
    let options = server.options().host("127.0.0.1", port);
    let presence = options.connect().await.unwrap();
    (presence, stall)
}

async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    direction: Stall,
    mut stalls: watch::Receiver<Stall>,
) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let inbox = buffer[..length].windows(5).position(|it| it == b"inbox");
        let (before, rest) = buffer[..length].split_at(inbox.unwrap_or(length));
        if to.write_all(before).await.is_err()
            || inbox.is_some() && stalls.wait_for(|it| *it != direction).await.is_err()
            || to.write_all(rest).await.is_err()
        {
            return;
        }
    }
}

fn subscribe_to_inboxes(presence: &RedisPresence, count: usize) -> JoinHandle<Vec<Subscription>> {
    let presence = presence.clone();
    tokio::spawn(async move {
        let calls = (0..count).map(|number| presence.subscribe(format!("inbox:{number}")));
        try_join_all(calls).await.unwrap()
    })
}

async fn until_redis_has_inboxes(server: &Server, is_expected: impl Fn(usize) -> bool) {
    until("Redis has executed the commands", || async {
        let channels = server.other(&["PUBSUB", "CHANNELS", "inbox:*"]).await;
        is_expected(channels.as_sequence().unwrap().len())
    })
    .await;
}

async fn expect_message(subscription: &mut Subscription, expected: &str) {
    let event = next(subscription).await;
    let is_expected = matches!(&event, Some(Event::Message { payload, .. }) if payload == expected);
    assert!(is_expected, "{event:?}");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn hundreds_of_subscriptions_change_in_one_round_trip() {
    const INBOXES: usize = 2_500;
    let server = Server::start().await;
    let (presence, stall) = connect_with_stalls(&server).await;

    stall.send_replace(Stall::Replies);
    let subscribing = subscribe_to_inboxes(&presence, INBOXES);
    until_redis_has_inboxes(&server, |count| count >= 500).await;
    stall.send_replace(Stall::Never);
    let mut inboxes = subscribing.await.unwrap();

    stall.send_replace(Stall::Replies);
    server.other(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    until_redis_has_inboxes(&server, |count| count >= 500).await;
    // This message follows its confirmation closely, and must not overtake the gap.
    server.other(&["PUBLISH", "inbox:1", "early"]).await;
    stall.send_replace(Stall::Never);
    for inbox in &mut inboxes {
        assert_eq!(next(inbox).await, GAP);
    }
    expect_message(&mut inboxes[1], "early").await;
    assert_eq!(presence.channels(None).await.unwrap().len(), INBOXES);
    assert!(inboxes.iter_mut().all(|it| it.try_recv().is_err()));

    stall.send_replace(Stall::Replies);
    drop(inboxes);
    until_redis_has_inboxes(&server, |count| count <= INBOXES - 500).await;
    stall.send_replace(Stall::Never);
    until_redis_has_inboxes(&server, |count| count == 0).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn messages_flow_and_callers_wait_while_redis_has_not_confirmed_other_topics() {
    let server = Server::start().await;
    let (presence, stall) = connect_with_stalls(&server).await;
    let mut guild = presence.subscribe("guild").await.unwrap();
    let mut older = presence.subscribe("inbox:older").await.unwrap();

    stall.send_replace(Stall::Requests);
    let subscribing = subscribe_to_inboxes(&presence, 1_500);
    server.other(&["PUBLISH", "guild", "during"]).await;
    expect_message(&mut guild, "during").await;

    server.other(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    assert_eq!(next(&mut guild).await, GAP);
    server.other(&["PUBLISH", "guild", "after"]).await;
    expect_message(&mut guild, "after").await;
    assert!(older.try_recv().is_err() && !subscribing.is_finished());

    stall.send_replace(Stall::Never);
    let mut inboxes = subscribing.await.unwrap();
    assert_eq!(next(&mut older).await, GAP);
    assert_eq!(presence.publish("inbox:1499", "first").await, Ok(1));
    expect_message(&mut inboxes[1_499], "first").await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_last_call_for_a_topic_wins_while_earlier_ones_are_in_flight() {
    let server = Server::start().await;
    let (presence, stall) = connect_with_stalls(&server).await;
    let leaving = presence.subscribe("inbox:returns").await.unwrap();
    stall.send_replace(Stall::Replies);
    drop(leaving);
    until_redis_has_inboxes(&server, |count| count == 0).await;
    for topic in ["inbox:kept", "inbox:abandoned", "inbox:returns"].repeat(2) {
        let cancelled = tokio::time::timeout(Duration::from_millis(1), presence.subscribe(topic));
        assert!(cancelled.await.is_err());
    }
    let topics = ["inbox:kept", "inbox:returns"];
    let subscribing = try_join_all(topics.map(|topic| presence.subscribe(topic)));
    let (inboxes, _) = tokio::join!(subscribing, async { stall.send_replace(Stall::Never) });
    for (topic, mut inbox) in topics.into_iter().zip(inboxes.unwrap()) {
        assert_eq!(presence.publish(topic, "hello").await, Ok(1));
        expect_message(&mut inbox, "hello").await;
    }
    until_redis_has_inboxes(&server, |count| count == 0).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_refusal_affects_only_its_topic_and_ends_with_a_gap() {
    let (server, options) = Server::with_minimal_acl().await;
    let rules = [
        "ACL",
        "SETUSER",
        "headcount",
        "resetchannels",
        "&?headcount:*",
    ];
    let allow = |channels| server.other(&[&rules[..], &[channels]].concat());
    allow("&*[02468]").await;
    let presence = options.connect().await.unwrap();
    let calls = (0..100).map(|number| presence.subscribe(number));
    let mut results = futures::future::join_all(calls).await;
    assert!((results.iter().enumerate()).all(|(number, it)| it.is_ok() == (number % 2 == 0)));

    // Redis disconnects a subscriber whose channel it no longer allows.
    allow("&*[0246]").await;
    let refused = results[8].as_mut().unwrap();
    assert_eq!(next(refused).await, GAP);
    assert!(presence.subscribe(8).await.is_err());
    allow("&*[02468]").await;
    assert_eq!(next(refused).await, GAP);
    presence.publish(8, "allowed").await.unwrap();
    expect_message(refused, "allowed").await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_watcher_follows_thousands_of_leaves_without_reloading_the_topic() {
    let (server, options) = Server::with_minimal_acl().await;
    let presence = options.connect().await.unwrap();
    let players: Vec<String> = (0..3_000).map(|it| format!("{it:01000}")).collect();
    let logins = players.iter().map(|it| presence.track("room", it, ""));
    let mut sessions = try_join_all(logins).await.unwrap();
    let diffs = presence.watch_presences("room").await.unwrap();
    let mut room = Room(diffs, BTreeSet::new());
    room.until_it_shows(&players).await;

    let loads = server.call_count("hscan").await;
    sessions.truncate(500);
    room.until_it_shows(&players[..500]).await;
    assert_eq!(server.call_count("hscan").await, loads);
}

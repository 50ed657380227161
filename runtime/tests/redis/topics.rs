//! Pub/sub on the Redis backend.

use headcount::config::Limits;
use headcount::{Event, Presence};

use crate::redis_server::{Server, next};

fn message(topic: &'static str, pattern: Option<&'static str>, payload: &'static str) -> Event {
    Event::Message {
        topic: topic.into(),
        pattern: pattern.map(Into::into),
        payload: payload.into(),
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_message_reaches_every_subscriber_of_every_node_once_for_each_subscription() {
    let server = Server::start().await;
    let (a, b) = (server.presence("a").await, server.presence("b").await);
    let mut exact = [
        a.subscribe("room:1").await.unwrap(),
        a.subscribe("room:1").await.unwrap(),
    ];
    let mut by_pattern = b.psubscribe("room:[0-9]").await.unwrap();
    assert_eq!(
        b.publish("room:1", "hello").await,
        Ok(2),
        "Redis counts one for each process and name"
    );
    b.publish("room:x", "to nobody").await.unwrap();
    b.publish("room:1", "again").await.unwrap();
    for payload in ["hello", "again"] {
        for subscription in &mut exact {
            assert_eq!(
                next(subscription).await,
                Some(message("room:1", None, payload))
            );
        }
        assert_eq!(
            next(&mut by_pattern).await,
            Some(message("room:1", Some("room:[0-9]"), payload))
        );
    }
    assert_eq!(a.channels(Some("room:*")).await.unwrap(), ["room:1"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn dropping_the_last_subscriber_unsubscribes_from_redis() {
    let server = Server::start().await;
    let a = server.presence("a").await;
    let session = a.session();
    let mut of_session = session.subscribe("t").await.unwrap();
    let dropped = a.subscribe("t").await.unwrap();
    let mut ended = a.subscribe("t").await.unwrap();
    drop(dropped);
    assert_eq!(
        a.unsubscribe("t").await,
        Ok(1),
        "of this handle's, one is left"
    );
    assert_eq!(next(&mut ended).await, None);
    assert_eq!(a.channels(None).await.unwrap(), ["t"]);
    drop(session);
    assert_eq!(next(&mut of_session).await, None);
    crate::redis_server::until("Redis forgets it", || async {
        a.channels(None).await.unwrap().is_empty()
    })
    .await;
    let mut resubscribed = a.subscribe("t").await.unwrap();
    a.publish("t", "m").await.unwrap();
    assert_eq!(next(&mut resubscribed).await, Some(message("t", None, "m")));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_subscription_ends_with_the_last_handle() {
    let server = Server::start().await;
    let a = server.presence("a").await;
    let mut subscription = a.subscribe("t").await.unwrap();
    drop(a);
    assert_eq!(next(&mut subscription).await, None);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_slow_subscriber_gets_a_gap_with_the_number_missed() {
    let server = Server::start().await;
    let mut limits = Limits::default();
    limits.subscriber_queue = 2;
    let a = server.options().limits(limits).connect().await.unwrap();
    let mut slow = a.subscribe("t").await.unwrap();
    let mut last = a.subscribe("last").await.unwrap();
    for payload in ["1", "2", "3"] {
        a.publish("t", payload).await.unwrap();
    }
    a.publish("last", "m").await.unwrap();
    next(&mut last).await.unwrap();
    assert_eq!(next(&mut slow).await, Some(Event::Gap { missed: Some(1) }));
    assert_eq!(next(&mut slow).await, Some(message("t", None, "2")));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_star_does_not_match_the_empty_topic_with_a_key_prefix() {
    let server = Server::start().await;
    let a = server
        .options()
        .name("a")
        .key_prefix("game:")
        .connect()
        .await
        .unwrap();
    let (mut empty, mut all) = (
        a.psubscribe("").await.unwrap(),
        a.psubscribe("*").await.unwrap(),
    );
    let _exact = (
        a.subscribe("").await.unwrap(),
        a.subscribe("t").await.unwrap(),
    );
    a.publish("", "m").await.unwrap();
    a.publish("t", "m").await.unwrap();
    assert_eq!(next(&mut empty).await, Some(message("", Some(""), "m")));
    assert_eq!(next(&mut all).await, Some(message("t", Some("*"), "m")));
    assert_eq!(a.channels(Some("*")).await.unwrap(), ["t"]);
    assert_eq!(a.channels(Some("")).await.unwrap(), [""]);
    assert_eq!(a.channels(None).await.unwrap(), ["", "t"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_forbidden_topic_is_rejected_without_affecting_others() {
    let server = Server::start().await;
    server
        .other(&[
            "ACL",
            "SETUSER",
            "some",
            "on",
            ">p",
            "~*",
            "resetchannels",
            "&ok*",
            "&?headcount:*",
            "+@all",
        ])
        .await;
    let a = server
        .options()
        .user("some")
        .password("p")
        .connect()
        .await
        .unwrap();
    let mut subscription = a.subscribe("ok:1").await.unwrap();
    let refused = a.subscribe("bad").await.unwrap_err().to_string();
    assert!(
        refused.contains("NOPERM") && refused.contains("ACL"),
        "{refused}"
    );
    a.publish("ok:1", "m").await.unwrap();
    assert_eq!(
        next(&mut subscription).await,
        Some(message("ok:1", None, "m"))
    );
    let mut later = a.subscribe("ok:2").await.unwrap();
    a.publish("ok:2", "m").await.unwrap();
    assert_eq!(next(&mut later).await, Some(message("ok:2", None, "m")));
}

/// The queue would otherwise grow for as long as messages arrive faster than they are delivered.
#[macro_harness::needs_redis]
#[tokio::test]
async fn a_flooded_subscriber_gets_a_gap_and_can_still_subscribe() {
    let server = Server::start().await;
    let mut limits = Limits::default();
    limits.peer_queue_bytes = 16 * 1024;
    let redis = server.options().limits(limits).connect().await.unwrap();
    let mut subscription = redis.subscribe("flood").await.unwrap();
    // This process does nothing else while publishing, so all buffered messages then arrive at
    // once.
    let port = server.port;
    let publish = move || {
        let mut connection = redis::Client::open(("127.0.0.1", port))
            .unwrap()
            .get_connection()
            .unwrap();
        for _ in 0..20 {
            let mut pipe = redis::pipe();
            for _ in 0..100 {
                pipe.cmd("PUBLISH")
                    .arg("flood")
                    .arg(vec![b'x'; 1000])
                    .ignore();
            }
            pipe.exec(&mut connection).unwrap();
        }
    };
    std::thread::spawn(publish).join().unwrap();
    let mut other = redis.subscribe("other").await.unwrap();
    let gap_received =
        async { while next(&mut subscription).await != Some(Event::Gap { missed: None }) {} };
    gap_received.await;
    redis.publish("other", "m").await.unwrap();
    while next(&mut other).await != Some(message("other", None, "m")) {}
}

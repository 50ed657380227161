//! Many calls at once share their round trips.

use actix::Actor as _;
use futures::future::{join_all, try_join_all};
use headcount::service::{PresenceService, Track};
use headcount::{Command, Error, Event, Node, Presence as _, Reply};
use tokio::task::LocalSet;

use crate::proxy::Proxy;
use crate::redis_server::{Server, next, until};
use crate::stored_rosters::stored_players;

fn publish(topic: &str, message: impl Into<String>) -> Command {
    Command::Publish {
        topic: topic.to_owned().into(),
        message: message.into().into(),
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn concurrent_calls_send_the_text_of_their_script_once() {
    let server = Server::start().await;
    let presence = server.options().connect().await.unwrap();
    for _ in 0..2 {
        server.other(&["SCRIPT", "FLUSH"]).await;
        let before = server.call_count("eval").await;
        let counts = try_join_all((0..300).map(|_| presence.incr("calls"))).await;
        assert!(counts.unwrap().is_sorted());
        // The maintenance of rosters may send its script meanwhile.
        assert!((1..=2).contains(&(server.call_count("eval").await - before)));
    }
    assert_eq!(presence.get("calls").await, Ok(Some("600".into())));
}

/// Valkey and Redis 7.4 keep only 500 of the scripts that they know from `EVAL`.
#[macro_harness::needs_redis]
#[tokio::test]
async fn the_scripts_of_other_programs_evict_none_of_ours() {
    let server = Server::start().await;
    let presence = server.options().connect().await.unwrap();
    presence.set("level", 1).await.unwrap();
    for number in 0..600 {
        server
            .other(&["EVAL", &format!("return {number}"), "0"])
            .await;
    }
    server.other(&["CONFIG", "RESETSTAT"]).await;
    presence.set("level", 2).await.unwrap();
    assert_eq!(server.call_count("eval").await, 0);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn writes_that_find_the_lease_lost_share_a_heartbeat() {
    let server = Server::start().await;
    let presence = server.options().connect().await.unwrap();
    let session = presence.session();
    session.sadd("lobby", "first").await.unwrap();
    server.other(&["DEL", "headcount:leases"]).await;
    let writes = (0..300).map(|player| session.sadd("lobby", player.to_string()));
    try_join_all(writes).await.unwrap();
    // This reaches the lease task after all requests for a heartbeat.
    drop(session);
    until("the session has ended", || async {
        presence.exists("lobby").await == Ok(0)
    })
    .await;
    // Only heartbeats use this command.
    let heartbeats = server.call_count("zrevrangebyscore").await;
    assert!(heartbeats < 10, "{heartbeats} heartbeats");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_selection_queries_all_its_rooms_before_the_first_reply() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let node = Node::builder("a").redis(proxy.options());
    let node = node.start().await.unwrap();
    let rooms = node.rooms("/").await.unwrap();
    let names: Vec<String> = (0..100).map(|room| format!("room-{room}")).collect();
    let alice = rooms.connect("alice", "").await.unwrap();
    alice.join("room-59").await.unwrap();
    let bob = rooms.connect("bob", "").await.unwrap();
    bob.join(["room-0", "room-99"]).await.unwrap();

    let before = server.call_count("hget").await;
    proxy.hold_at("room-");
    let selection = rooms.to(names[..60].to_vec()).except(names[60..].to_vec());
    let (ids, ()) = tokio::join!(selection.ids(), async {
        until("all rooms are queried", || async {
            server.call_count("hget").await >= before + 100
        })
        .await;
        proxy.release();
    });
    assert_eq!(ids.unwrap(), ["alice"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_service_pipelines_consecutive_publishes_and_nothing_overtakes_them() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    let mut chat = presence.subscribe("chat").await.unwrap();
    let scenario = async {
        let service = PresenceService::new(presence.clone()).start();
        proxy.hold_at("PUBLISH");
        for number in 0..50 {
            service.do_send(publish("chat", number.to_string()));
        }
        let tracked = service.send(Track::new("lobby", "alice", ""));
        until("the publishes are sent without a reply", || async {
            server.call_count("publish").await >= 50
        })
        .await;
        assert_eq!(stored_players(&server, "lobby").await, 0);
        proxy.release();
        let _alice = tracked.await.unwrap().unwrap();

        // Some are too large for a batch, and the last are sent after the address is gone.
        for number in 50..400 {
            let width = if number % 150 == 0 { 50_000 } else { 0 };
            service.do_send(publish("chat", format!("{number:width$}")));
        }
        drop(service);
        for number in 0..400 {
            let Some(Event::Message { payload, .. }) = next(&mut chat).await else {
                panic!("message {number} is missing");
            };
            assert_eq!(payload.trim_ascii(), number.to_string().as_bytes());
        }
    };
    LocalSet::new().run_until(scenario).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn each_pipelined_publish_gets_its_own_result() {
    let server = Server::start().await;
    let options = server.options().key_prefix("game:");
    let presence = options.connect().await.unwrap();
    let only_chat = ["ACL", "SETUSER", "default", "resetchannels", "&game:chat*"];
    server.other(&only_chat).await;
    let _chat = presence.subscribe("chat").await.unwrap();
    let scenario = async {
        let service = PresenceService::new(presence.clone()).start();
        let too_long = "x".repeat(100_000);
        let topics = ["chat", "forbidden", &too_long, "chat-empty", "chat"];
        let results = join_all(topics.map(|topic| service.send(publish(topic, "hi")))).await;
        for (topic, result) in topics.into_iter().zip(results) {
            let expected = publish(topic, "hi").execute(&presence).await;
            assert_eq!(expected.is_ok(), topic.starts_with("chat"));
            assert_eq!(result.unwrap(), expected);
        }

        presence.clone().leave().await.unwrap();
        let closed = service.send(publish("chat", "hi")).await.unwrap();
        assert_eq!(closed, Err(Error::Closed));
    };
    LocalSet::new().run_until(scenario).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn all_publishes_of_a_batch_report_a_lost_connection() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    let scenario = async {
        let service = PresenceService::new(presence).start();
        proxy.cut_at("PUBLISH");
        for result in join_all((0..3).map(|_| service.send(publish("chat", "hi")))).await {
            assert!(
                matches!(result, Ok(Err(Error::Backend { .. }))),
                "{result:?}"
            );
        }
        let later = service.send(publish("chat", "hi")).await.unwrap();
        assert_eq!(later, Ok(Reply::Integer(0)));
    };
    LocalSet::new().run_until(scenario).await;
}

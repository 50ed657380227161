//! Histories where Redis or a connection fails.

use headcount::Node;
use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::history::{Messages, Received};
use redis::Value;
use tokio::time::timeout;

use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, Server};

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Box::pin(Node::builder(name).redis(options).start())
        .await
        .unwrap()
}

/// `None` is a gap.
async fn next(messages: &mut Messages<u32>) -> Option<u32> {
    match timeout(DEADLINE, messages.recv()).await.unwrap().unwrap() {
        Received::Message(message) => Some(message.value.unwrap()),
        _ => None,
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_server_that_was_cut_off_delivers_what_it_has_missed_without_a_gap() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let (reader, writer) = (
        start("a", proxy.options()).await,
        start("b", server.options()).await,
    );
    let mut messages = reader.history("chat").subscribe(None).await.unwrap();
    proxy.set_down(true);
    for value in 0..250 {
        writer.history("chat").publish(&value).await.unwrap();
    }
    proxy.set_down(false);
    for value in 0..250 {
        assert_eq!(next(&mut messages).await, Some(value));
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_loss_of_data_is_a_gap_and_repeats_no_message() {
    let mut server = Server::start().await;
    let node = start("a", server.options()).await;
    let chat = node.history("chat");
    let mut messages = chat.subscribe(None).await.unwrap();
    let saved = chat.publish(&1).await.unwrap();
    server.other(&["SAVE"]).await;
    let lost = chat.publish(&2).await.unwrap();
    assert_eq!(
        [next(&mut messages).await, next(&mut messages).await],
        [Some(1), Some(2)]
    );

    server.kill();
    server.restart().await;
    assert_eq!(next(&mut messages).await, None);
    chat.publish(&3).await.unwrap();
    assert_eq!(next(&mut messages).await, Some(3));
    chat.publish(&4).await.unwrap();
    for after in [lost, saved] {
        let mut resumed = chat.subscribe(Some(after)).await.unwrap();
        for expected in [None, Some(3), Some(4)] {
            assert_eq!(next(&mut resumed).await, expected);
        }
    }
    let mut from_the_start = chat.subscribe(None).await.unwrap();
    for expected in [Some(1), None, Some(3), Some(4)] {
        assert_eq!(next(&mut from_the_start).await, expected);
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_message_is_not_read_for_each_subscriber_and_a_full_redis_can_be_cleared() {
    let server = Server::start().await;
    let node = start("a", server.options().key_prefix("game:")).await;
    let chat = node.history("chat");
    let subscribing = (0..100).map(|_| chat.subscribe(None));
    let mut all = futures::future::try_join_all(subscribing).await.unwrap();
    let reads = server.call_count("xrange").await;
    chat.publish(&1).await.unwrap();
    for messages in &mut all {
        assert_eq!(next(messages).await, Some(1));
    }
    assert_eq!(server.call_count("xrange").await, reads);

    server.other(&["CONFIG", "SET", "maxmemory", "1"]).await;
    let refused = chat.publish(&2).await.unwrap_err();
    assert!(refused.to_string().contains("maxmemory"), "{refused}");
    chat.clear().await.unwrap();
    assert_eq!(chat.recent(10).await, Ok(Vec::new()));
    let lifetime = server
        .other(&["TTL", "game:headcount:history-stream:1:chat"])
        .await;
    assert!(matches!(lifetime, Value::Int(1..=300)), "{lifetime:?}");
}

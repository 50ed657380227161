//! A roster is read in pages, so that no reply is large.

use futures::future::try_join_all;
use headcount::backend::redis::RedisNode;
use headcount::config::Limits;
use headcount::{Error, Node, RedisPresence, Tracked};

use crate::redis_server::Server;

/// Makes Redis close a connection whose replies exceed this size.
async fn limit_replies(server: &Server, size: &str) {
    let limit = format!("normal {size} 0 0");
    let set = ["CONFIG", "SET", "client-output-buffer-limit", &limit];
    server.other(&set).await;
}

async fn start(server: &Server) -> RedisNode {
    let node = Node::builder("reader").redis(server.options());
    node.start().await.unwrap()
}

async fn track(presence: &RedisPresence, players: usize, width: usize, meta: &str) -> Vec<Tracked> {
    let track = |player| presence.track("online", format!("{player:0width$}"), meta);
    try_join_all((0..players).map(track)).await.unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn large_metadata_is_read_in_pages() {
    let server = Server::start().await;
    let (writer, node) = (server.presence("writer").await, start(&server).await);
    let meta = "1".repeat(5_000);
    let _players = track(&writer, 1_000, 1, &meta).await;
    limit_replies(&server, "1mb").await;

    let scripts = server.call_count("evalsha").await;
    assert_eq!(
        node.roster::<()>("online").list().await.unwrap().len(),
        1_000
    );
    let pages = server.call_count("evalsha").await - scripts;
    assert!(pages < 30, "{pages} round trips");
    let players = node.presence().presences("online").await.unwrap();
    assert_eq!(players.len(), 1_000);
    assert!(
        players
            .values()
            .all(|it| it.len() == 1 && it[0].meta == meta)
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn many_names_are_counted_in_pages() {
    let server = Server::start().await;
    let (writer, node) = (server.presence("writer").await, start(&server).await);
    let _players = track(&writer, 6_000, 300, "").await;
    limit_replies(&server, "1mb").await;

    let count = node.presence().presence_count("online").await;
    assert_eq!(count.unwrap().players, 6_000);
    let counts = node.presence().presence_counts("on").await;
    assert_eq!(counts.unwrap()[0].players, 6_000);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn followers_stop_at_the_memory_limit_and_the_copy_does_not() {
    let server = Server::start().await;
    let mut limits = Limits::default();
    limits.max_memory_bytes = 1024 * 1024;
    let node = Node::builder("a").redis(server.options().limits(limits));
    let node = node.start().await.unwrap();
    let online = node.roster::<()>("online");
    let keys = |count: u32| (0..count).map(|key| key.to_string());

    let refused = online.follow(keys(20_000)).await;
    assert!(matches!(refused, Err(Error::OutOfMemory { .. })));
    let mut friends = online.follow(keys(7_000)).await.unwrap();
    let _players = track(&node.presence(), 300, 1, &"1".repeat(5_000)).await;
    assert_eq!(online.count().await, Ok(300));
    assert!(matches!(friends.add("x"), Err(Error::OutOfMemory { .. })));
}

//! Installations that would share their channels keep each other out.

use futures::future::join_all;
use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::{Config, Error, Event, NodeBuilder, NodeError, Presence as _};

use crate::proxy::Proxy;
use crate::redis_server::{Server, next, until};

async fn start(cluster: &str, options: RedisBuilder) -> Result<RedisNode, NodeError> {
    NodeBuilder::from(Config::default())
        .cluster(cluster)
        .redis(options)
        .start()
        .await
}

async fn markers(server: &Server) -> Vec<String> {
    let listed = server
        .other(&["PUBSUB", "CHANNELS", "*installation*"])
        .await;
    redis::from_redis_value(listed).unwrap()
}

async fn until_stopped(node: &RedisNode) {
    until("the node stops", async || {
        node.presence().get("motd").await == Err(Error::Closed)
    })
    .await;
    let mut members = node.members();
    while members.recv().await.is_some() {}
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn another_database_or_cluster_name_is_refused_until_the_first_has_left() {
    let (server, options) = Server::with_minimal_acl().await;
    let production = start("production", options.clone()).await.unwrap();
    for (cluster, database) in [("production", 1), ("staging", 0), ("staging", 1)] {
        let refused = start(cluster, options.clone().database(database)).await;
        let error = refused.unwrap_err().to_string();
        for part in [
            "which has database 0 and the cluster name \"production\"",
            &format!("this node has database {database} and the cluster name {cluster:?}"),
            "`key_prefix`",
        ] {
            assert!(error.contains(part), "{error}");
        }
    }
    assert!(!server.info("keyspace").await.contains("db1"));
    assert_eq!(production.ask_members().await.unwrap().len(), 1);
    assert_eq!(production.presence().channels(None).await, Ok(vec![]));

    production.leave().await.unwrap();
    until("its marker ends", async || {
        markers(&server).await.is_empty()
    })
    .await;
    start("staging", options.database(1)).await.unwrap();
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_presence_without_a_node_belongs_to_any_cluster_of_its_database() {
    let server = Server::start().await;
    let _earlier = server.presence("earlier").await;
    let _production = start("production", server.options()).await.unwrap();
    let _later = server.presence("later").await;
    let refused = server.options().database(1).connect().await.unwrap_err();
    assert!(
        refused.to_string().contains("another installation"),
        "{refused}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn installations_with_their_own_prefixes_share_a_redis() {
    let server = Server::start().await;
    let mut nodes = Vec::new();
    for (prefix, database) in ["game:eu:", "game:", "game*", ""].into_iter().zip(0..) {
        let options = server.options().key_prefix(prefix).database(database);
        nodes.push(start("game", options).await.unwrap());
    }
    for node in &nodes {
        assert_eq!(node.presence().incr("starts").await, Ok(1));
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn of_two_that_have_both_found_no_marker_the_slower_one_is_refused() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    proxy.hold_at("PUBSUB");
    let (staging, production) = tokio::join!(start("staging", proxy.options()), async {
        until("staging has searched", async || {
            server.call_count("pubsub").await + server.call_count("pubsub|channels").await > 0
        })
        .await;
        let production = start("production", server.options()).await;
        proxy.release();
        production
    });
    assert!(
        staging
            .unwrap_err()
            .to_string()
            .contains("another installation")
    );
    assert_eq!(production.unwrap().presence().incr("logins").await, Ok(1));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn nodes_that_start_together_are_all_admitted_if_they_belong_together() {
    let server = Server::start().await;
    let started = join_all([(); 4].map(|()| start("production", server.options()))).await;
    assert!(started.iter().all(Result::is_ok), "{started:?}");
    assert_eq!(markers(&server).await.len(), 1);
}

/// Starts production, and cuts it off from Redis until its marker has ended.
async fn start_and_cut_off(server: &Server) -> (RedisNode, Proxy) {
    let proxy = Proxy::start(server).await;
    let production = start("production", proxy.options()).await.unwrap();
    proxy.set_down(true);
    until("its marker ends", async || markers(server).await.is_empty()).await;
    (production, proxy)
}

async fn assert_keeps_out_others(production: &RedisNode, server: &Server) {
    let presence = production.presence();
    let mut chat = presence.subscribe("chat").await.unwrap();
    assert_eq!(presence.publish("chat", "hello").await, Ok(1));
    while !matches!(next(&mut chat).await.unwrap(), Event::Message { .. }) {}
    until("only its marker remains", async || {
        markers(server).await == ["\0headcount:installation:1:0:production"]
    })
    .await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_installation_that_has_started_during_an_outage_stops_when_the_first_returns() {
    let server = Server::start().await;
    let (production, proxy) = start_and_cut_off(&server).await;
    let staging = start("staging", server.options().database(1))
        .await
        .unwrap();
    proxy.set_down(false);
    until_stopped(&staging).await;
    assert_keeps_out_others(&production, &server).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_later_installation_also_stops_if_it_is_the_last_to_reconnect() {
    let (old, new) = (Server::start().await, Server::start().await);
    let (production, proxy) = start_and_cut_off(&old).await;
    let other_proxy = Proxy::start(&old).await;
    let staging = start("staging", other_proxy.options()).await.unwrap();
    other_proxy.set_down(true);

    proxy.redirect_to(&new);
    proxy.set_down(false);
    until("production has moved", async || {
        new.call_count("publish").await > 0
    })
    .await;
    other_proxy.redirect_to(&new);
    other_proxy.set_down(false);
    until_stopped(&staging).await;
    assert_keeps_out_others(&production, &new).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn without_pubsub_channels_the_first_installation_still_keeps_out_another() {
    let server = Server::start_with(&["--rename-command", "PUBSUB", ""]).await;
    let first = start("production", server.options()).await.unwrap();
    let second = start("production", server.options()).await.unwrap();
    match start("staging", server.options().database(1)).await {
        Err(error) => assert!(
            error.to_string().contains("another installation"),
            "{error}"
        ),
        // On a busy machine, the reply can arrive after the start.
        Ok(staging) => until_stopped(&staging).await,
    }
    assert_eq!(first.presence().incr("logins").await, Ok(1));
    assert_eq!(second.presence().incr("logins").await, Ok(2));
}

//! A node on the Redis backend: membership and shutdown.

use std::time::Duration;

use headcount::backend::redis::{RedisMembers, RedisNode};
use headcount::config::Config;
use headcount::membership::MemberState;
use headcount::{Error, Node, NodeBuilder, NodeError, Presence};

use crate::clock::skip;
use crate::redis_server::{DEADLINE, LEASE, SHORT_LEASE, Server, next, until};

async fn start(server: &Server, name: &str, lease: Duration) -> RedisNode {
    Node::builder(name)
        .redis(server.options().lease(lease))
        .start()
        .await
        .unwrap()
}

/// The next membership event.
async fn next_change(members: &mut RedisMembers) -> (String, MemberState) {
    let event = tokio::time::timeout(DEADLINE, members.recv())
        .await
        .expect("a membership event arrives")
        .unwrap();
    (event.member.name, event.state)
}

/// Like [`next_change`], but ignores `a`, whose short lease makes it Down during a stall.
async fn next_peer_change(members: &mut RedisMembers) -> (String, MemberState) {
    loop {
        let (name, state) = next_change(members).await;
        if name != "a" || state == MemberState::Gone {
            return (name, state);
        }
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_come_and_go_with_their_leases() {
    let server = Server::start().await;
    let a = start(&server, "a", SHORT_LEASE).await;
    let mut members = a.members();
    assert_eq!(member_names(&members), ["a"]);
    let b = start(&server, "b", LEASE).await;
    assert_eq!(
        next_peer_change(&mut members).await,
        ("b".into(), MemberState::Up)
    );
    assert_eq!(member_names(&b.members()), ["a", "b"]);
    b.leave().await.unwrap();
    assert_eq!(
        next_peer_change(&mut members).await,
        ("b".into(), MemberState::Gone)
    );
    let c = start(&server, "c", LEASE).await;
    c.presence().owned().sadd("lobby", "chris").await.unwrap();
    assert_eq!(
        next_peer_change(&mut members).await,
        ("c".into(), MemberState::Up)
    );
    c.kill();
    server.expire_lease("c").await;
    // Whether Down is observed between the lease's expiry and the sweep depends on timing.
    let mut last = next_peer_change(&mut members).await;
    if last == ("c".into(), MemberState::Down) {
        last = next_peer_change(&mut members).await;
    }
    assert_eq!(last, ("c".into(), MemberState::Gone));
    until("what c owned is gone", || async {
        a.presence().exists("lobby").await == Ok(0)
    })
    .await;
    assert_eq!(member_names(&members), ["a"]);
    assert_eq!(a.ask_members().await.unwrap().len(), 1);
}

fn member_names(members: &RedisMembers) -> Vec<String> {
    members
        .current()
        .into_iter()
        .map(|(member, _)| member.name)
        .collect()
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_with_its_last_handle_even_if_presence_handles_remain() {
    let server = Server::start().await;
    let (a, b) = (
        start(&server, "a", LEASE).await,
        start(&server, "b", SHORT_LEASE).await,
    );
    let presence = a.presence();
    let mut subscription = presence.subscribe("t").await.unwrap();
    let mut members = a.members();
    presence.owned().sadd("lobby", "alice").await.unwrap();
    let clone = a.clone();
    drop(a);
    assert_eq!(presence.scard("lobby").await, Ok(1), "one handle is left");
    assert_eq!(
        (clone.stats().owned_rows, clone.stats().members_up >= 1),
        (1, true)
    );
    drop(clone);
    assert_eq!(presence.scard("lobby").await, Err(Error::Closed));
    assert_eq!(next(&mut subscription).await, None);
    let ended = async { while members.recv().await.is_some() {} };
    tokio::time::timeout(DEADLINE, ended)
        .await
        .expect("the stream of members ends with the node");
    server.expire_lease("a").await;
    until("its lease ends", || async {
        b.presence().exists("lobby").await == Ok(0)
    })
    .await;
    let left = b.clone();
    b.leave().await.unwrap();
    assert_eq!(left.ready().await, Err(Error::Closed));
    assert_eq!(left.ask_members().await, Err(Error::Closed));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_whose_redis_lost_its_data_is_not_ready_until_it_has_a_lease_again() {
    let server = Server::start().await;
    // Skipping to the next heartbeat or poll must not time a command out.
    let a = start(&server, "a", DEADLINE).await;
    let mut members = a.members();
    a.presence().owned().sadd("lobby", "alice").await.unwrap();
    server.other(&["FLUSHALL"]).await;
    skip(DEADLINE / 3).await;
    until("it has noticed", || async {
        a.presence().exists("lobby").await == Ok(1)
    })
    .await;
    a.ready().await.unwrap();
    assert!(a.stats().lease_held && a.stats().connected);
    skip(DEADLINE / 3).await;
    // Under another origin it is another member of the same name.
    let mut seen = vec![
        next_change(&mut members).await,
        next_change(&mut members).await,
    ];
    seen.sort_by_key(|(_, state)| *state == MemberState::Up);
    assert_eq!(
        seen,
        [
            ("a".into(), MemberState::Gone),
            ("a".into(), MemberState::Up)
        ]
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_configuration_for_a_redis_does_not_start_a_node_of_a_cluster() {
    let mut config = Config::default();
    config.redis.url = Some("redis://:secret@127.0.0.1:1/0".into());
    config.redis.lease = LEASE;
    let refused = Node::builder("a").config(config).start().await.unwrap_err();
    let message = refused.to_string();
    assert!(
        matches!(refused, NodeError::Config(_)) && message.contains("`backend`"),
        "{message}"
    );
    assert!(
        message.contains("NodeBuilder::redis") && !message.contains("secret"),
        "{message}"
    );
    let invalid_name = Node::builder("no name")
        .redis("redis://127.0.0.1:1")
        .start()
        .await
        .unwrap_err();
    assert!(
        invalid_name.to_string().contains("setting `name`"),
        "{invalid_name}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn unnamed_nodes_get_distinct_names() {
    let server = Server::start().await;
    let nameless = || {
        NodeBuilder::from(Config::default())
            .redis(server.options())
            .start()
    };
    let (a, b) = (nameless().await.unwrap(), nameless().await.unwrap());
    assert_eq!(a.ask_members().await.unwrap().len(), 2);
    let host = |node: &RedisNode| node.name().rsplit_once(':').unwrap().0.to_owned();
    assert_eq!(host(&a), host(&b), "they are named after their host");
}

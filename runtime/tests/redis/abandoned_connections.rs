//! A script that reaches Redis after its node has moved on to a new connection has no effect.

use headcount::{Node, Presence as _};

use crate::proxy::Proxy;
use crate::redis_server::{Server, until};

/// Lets the delayed request reach Redis, and waits for the reply.
async fn deliver(proxy: &Proxy) {
    proxy.release();
    proxy.wait_for_cut().await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_failed_login_takes_no_seat_later() {
    let (server, options) = Server::with_minimal_acl().await;
    let proxy = Proxy::start(&server).await;
    let node = Node::builder("a").redis(options.host("127.0.0.1", proxy.port));
    let node = node.start().await.unwrap();
    let table = node.roster::<()>("table");
    let ann = table.try_track("ann", &(), 2).await.unwrap();

    proxy.abandon_at("ghost");
    assert!(table.try_track("ghost", &(), 2).await.is_err());
    // Sessions are removed in order, so this is after the removal of the failed one.
    drop(ann);
    until("ann has left", async || table.count().await == Ok(0)).await;
    deliver(&proxy).await;
    assert!(node.presence().presences("table").await.unwrap().is_empty());
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn failed_metadata_does_not_replace_newer_metadata() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    let alice = presence.track("room", "alice", "").await.unwrap();

    proxy.abandon_at("outdated");
    assert!(alice.update("outdated").await.is_err());
    alice.update("current").await.unwrap();
    deliver(&proxy).await;
    let sessions = presence.presences_of("room", "alice").await.unwrap();
    assert_eq!(sessions[0].meta, "current");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_failed_shared_write_does_not_undo_a_later_one() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let presence = proxy.options().connect().await.unwrap();
    presence.del("other").await.unwrap(); // Redis now has the script

    proxy.abandon_at("motd");
    assert!(presence.del("motd").await.is_err());
    presence.set("motd", "hello").await.unwrap();
    deliver(&proxy).await;
    assert_eq!(presence.get("motd").await, Ok(Some("hello".into())));
}

//! A call that is no longer polled holds nothing that others wait for.

use futures::FutureExt as _;
use headcount::{Node, Presence as _};
use redis::Value;

use crate::redis_server::{Server, until};

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_unpolled_update_does_not_block_later_metadata() {
    let server = Server::start().await;
    let presence = server.options().connect().await.unwrap();
    let alice = presence.track("room", "alice", "").await.unwrap();
    let mut unpolled = Box::pin(alice.update("first"));
    assert_eq!((&mut unpolled).now_or_never(), None);
    alice.set_meta("second").unwrap();
    until("the later metadata is written", || async {
        presence.presences_of("room", "alice").await.unwrap()[0].meta == "second"
    })
    .await;
    assert_eq!(unpolled.await, Ok(()));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_unpolled_leave_removes_its_entries() {
    let server = Server::start().await;
    let node = Node::builder("a").redis(server.options());
    let node = node.start().await.unwrap();
    let presence = server.options().connect().await.unwrap();
    node.presence().owned().sadd("lobby", "ann").await.unwrap();
    presence.owned().sadd("lobby", "bob").await.unwrap();
    // A script then needs several round trips.
    server.other(&["SCRIPT", "FLUSH"]).await;
    let mut unpolled = Box::pin(async { tokio::join!(node.leave(), presence.leave()) });
    assert_eq!((&mut unpolled).now_or_never(), None);
    until("the lobby is empty", || async {
        server.other(&["EXISTS", "lobby"]).await == Value::Int(0)
    })
    .await;
    assert_eq!(unpolled.await, (Ok(()), Ok(())));
}

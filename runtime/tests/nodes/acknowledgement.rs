//! Acknowledged writes, which return only after replication.

use std::time::Duration;

use headcount::{Ack, Error, Node, Presence};

use crate::nodes::{TIMEOUT, builder, join};
use crate::wait::until;

/// Waits until a node knows this many peers.
async fn wait_for_peers(node: &Node, others: usize) {
    until("the nodes meet", async || {
        node.members().current().len() > others
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_write_is_on_the_others_when_the_call_returns() {
    let a = join(builder("a"), []).await;
    let b = join(builder("b"), [&a]).await;
    let c = join(builder("c"), [&a, &b]).await;
    wait_for_peers(&a, 2).await;
    let everywhere = a.presence().acknowledged(Ack::All, TIMEOUT);
    for n in 0..200 {
        everywhere.set("k", n.to_string()).await.unwrap();
        assert_eq!(b.presence().get("k").await.unwrap().unwrap(), n.to_string());
        assert_eq!(c.presence().get("k").await.unwrap().unwrap(), n.to_string());
    }
    let majority = a.presence().acknowledged(Ack::Majority, TIMEOUT);
    assert_eq!(majority.sadd("s", ["x", "y"]).await, Ok(2));
    let too_many = a.presence().acknowledged(Ack::Peers(3), TIMEOUT);
    assert_eq!(
        too_many.incr("n").await,
        Err(Error::TooFewPeers {
            wanted: 3,
            known: 2
        })
    );
    assert_eq!(a.presence().get("n").await, Ok(None), "nothing was written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unconfirmed_write_is_kept_and_returns_an_error() {
    let a = join(builder("a"), []).await;
    let b = join(builder("b"), [&a]).await;
    wait_for_peers(&a, 1).await;
    b.kill();
    let both = a
        .presence()
        .acknowledged(Ack::Majority, Duration::from_millis(300));
    assert_eq!(
        both.set("k", "v").await,
        Err(Error::NotConfirmed {
            confirmed: 0,
            wanted: 1
        })
    );
    assert_eq!(a.presence().get("k").await.unwrap().unwrap(), "v");
}

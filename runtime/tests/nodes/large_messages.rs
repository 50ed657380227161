//! Maximum-size messages, requests, replies and packets: between nodes with and without a cluster
//! key, and from an emitter.

use std::time::Duration;

use bytes::Bytes;
use headcount::config::{ClusterKey, Limits};
use headcount::{Asked, Emitter, Event, Node, Presence as _, SocketEvent};

use crate::nodes::{builder, join};
use crate::wait::until;

const TIMEOUT: Duration = Duration::from_mins(2);

async fn nodes(key: Option<ClusterKey>) -> [Node; 2] {
    let first = join(builder("n0").keys(key.clone()), []).await;
    let second = join(builder("n1").keys(key), [&first]).await;
    [first, second]
}

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future)
        .await
        .expect("in time")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_longest_message_reaches_other_nodes_and_longer_ones_are_refused() {
    let longest = Limits::default().max_message_bytes;
    let large = Bytes::from((0..longest).map(|n| n as u8).collect::<Vec<_>>());
    for key in [None, Some(ClusterKey::generate())] {
        let [a, b] = nodes(key).await;
        let topic = "t".repeat(Limits::default().max_topic_bytes);
        let mut subscription = b.presence().subscribe(&topic).await.unwrap();
        assert_eq!(a.presence().publish(&topic, &large).await, Ok(1));
        let Some(Event::Message { payload, .. }) = with_timeout(subscription.recv()).await else {
            panic!("a message comes")
        };
        assert!(payload == large);
        assert!(
            a.presence()
                .publish(&topic, [&large[..], b"+"].concat())
                .await
                .is_err()
        );
        assert!(a.presence().publish(format!("{topic}+"), "").await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_request_and_its_reply_travel_beside_small_ones() {
    let [a, b] = nodes(None).await;
    let _serving = b
        .requests()
        .serve_bytes("echo", async |request: Asked<Bytes>| request.value)
        .await
        .unwrap();
    let _small = b
        .requests()
        .serve_bytes("small", async |request: Asked<Bytes>| request.value)
        .await
        .unwrap();
    let large = Bytes::from(vec![7; Limits::default().max_message_bytes]);
    let requests = a.requests().timeout(TIMEOUT);
    let echo = requests.ask_bytes("n1", "echo", large.clone());
    let small = async {
        for _ in 0..100 {
            assert_eq!(
                requests.ask_bytes("n1", "small", "ping").await.unwrap(),
                "ping"
            );
        }
    };
    let (echoed, ()) = tokio::join!(echo, small);
    assert!(echoed.unwrap() == large);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_packet_reaches_sockets_from_any_node_and_from_an_emitter() {
    let [a, b] = nodes(None).await;
    let mut alice = b
        .rooms("/")
        .await
        .unwrap()
        .connect("alice", "")
        .await
        .unwrap();
    let large = Bytes::from(vec![7; Limits::default().max_message_bytes]);
    let rooms = a.rooms("/").await.unwrap();
    let mut emitter = None;
    // A stall can exceed the fixed timeout of a handshake.
    until("the node accepts an emitter", async || {
        emitter = Emitter::connect([a.me().addr.to_string()]).await.ok();
        emitter.is_some()
    })
    .await;
    let emitter = emitter.unwrap().timeout(TIMEOUT);
    until("the socket is known", async || {
        !rooms.sockets("alice").await.unwrap().is_empty()
    })
    .await;
    for from_outside in [false, true] {
        if from_outside {
            assert_eq!(emitter.all().broadcast(large.clone()).await, Ok(1));
        } else {
            rooms.all().broadcast(large.clone()).await.unwrap();
        }
        let Some(SocketEvent::Packet(packet)) = with_timeout(alice.recv()).await else {
            panic!("a packet comes")
        };
        assert!(packet.payload == large);
    }
}

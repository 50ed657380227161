//! The adapter for `socketioxide`, with clients that have no connection. `examples/chat/` has real
//! ones.

use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use engineioxide::Packet;
use futures::StreamExt as _;
use futures::stream::FusedStream as _;
use headcount::config::Limits;
use headcount::requests::Serving;
use headcount::rooms::SocketIoState;
use headcount::{HeadcountAdapter, Node};
use socketioxide::adapter::Emitter;
use socketioxide::{AckError, SocketIo};

use crate::nodes::{TIMEOUT, nodes};
use crate::wait::until;

type Server = SocketIo<HeadcountAdapter<Emitter>>;

fn server(state: SocketIoState) -> Server {
    let (_, io) = SocketIo::builder()
        .ack_timeout(TIMEOUT)
        .with_adapter::<HeadcountAdapter<_>>(state)
        .build_layer();
    io.ns("/", async || ());
    io
}

async fn meet(nodes: &[Node; 2]) {
    until("the servers meet", async || {
        nodes
            .iter()
            .all(|node| node.requests().nodes("socketio:/").len() == 2)
    })
    .await;
}

/// Starts a server on each node, and waits until they know each other.
async fn servers(nodes: &[Node; 2]) -> [Server; 2] {
    let servers = nodes.each_ref().map(|node| server(node.socketio()));
    meet(nodes).await;
    servers
}

/// Starts a server on the first node. On the second, something that never answers takes its place.
async fn server_with_silent_peer(nodes: &[Node; 2], state: SocketIoState) -> (Server, Serving) {
    let (io, requests) = (server(state), nodes[1].requests());
    let silent = requests.serve_bytes("socketio:/", |_| std::future::pending::<Bytes>());
    let silent = silent.await.unwrap();
    meet(nodes).await;
    (io, silent)
}

/// Otherwise the first broadcasts of two servers that open a namespace at once would both be lost.
#[tokio::test]
async fn the_first_broadcast_in_a_namespace_waits_until_other_servers_know_of_it() {
    let nodes = nodes::<2>(Limits::default()).await;
    let io = server(nodes[0].socketio());
    io.emit("opponent", &()).await.unwrap();
    assert_eq!(nodes[1].requests().nodes("socketio:/").len(), 1);
}

#[tokio::test]
async fn a_server_that_does_not_answer_is_a_timeout_among_the_acks() {
    let nodes = nodes::<2>(Limits::default()).await;
    let (io, _silent) = server_with_silent_peer(&nodes, nodes[0].socketio()).await;
    let acks = (io.timeout(Duration::from_millis(1))).emit_with_ack::<_, usize>("asked", &());
    let acks: Vec<_> = acks.await.unwrap().collect().await;
    assert!(
        matches!(acks[..], [(_, Err(AckError::Timeout))]),
        "{acks:?}"
    );
}

#[tokio::test]
async fn a_query_fails_without_a_running_server_and_omits_a_crashed_one() {
    let nodes = nodes::<2>(Limits::default()).await;
    let (_, io) = SocketIo::builder()
        .ack_timeout(Duration::from_millis(50))
        .with_adapter::<HeadcountAdapter<_>>(nodes[0].socketio())
        .build_layer();
    io.ns("/", async || ());
    let requests = nodes[1].requests();
    let silent = requests.serve_bytes("socketio:/", |_| std::future::pending::<Bytes>());
    let _silent = silent.await.unwrap();
    meet(&nodes).await;
    for error in [io.fetch_sockets().await.err(), io.rooms().await.err()] {
        let error = error.expect("the result would lack a server").to_string();
        assert!(error.contains("n1 did not reply"), "{error}");
    }

    let [_survivor, crashing] = nodes;
    crashing.kill();
    until("queries succeed again", async || {
        io.fetch_sockets().await.is_ok() && io.rooms().await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn the_crash_of_another_server_is_reported_as_a_gap() {
    let nodes = nodes::<2>(Limits::default()).await;
    let (report, mut gaps) = tokio::sync::mpsc::unbounded_channel();
    let state = (nodes[0].socketio()).on_gap(move |path| drop(report.send(path.to_owned())));
    let _servers = server_with_silent_peer(&nodes, state).await;
    let [_survivor, crashing] = nodes;
    crashing.kill();
    until("a gap is reported", async || {
        gaps.try_recv() == Ok("/".into())
    })
    .await;
}

#[tokio::test]
async fn a_broadcast_that_misses_a_congested_server_fails_and_still_reaches_local_clients() {
    let mut limits = Limits::default();
    limits.peer_queue_bytes = 1 << 20;
    let nodes = nodes::<2>(limits).await;
    let (io, _silent) = server_with_silent_peer(&nodes, nodes[0].socketio()).await;
    let (_sender, mut receiver) = io.new_dummy_sock("/", ()).await;
    receiver.recv().await.expect("the server greets");
    // A node stops reading from its links while its state is locked.
    let (stalled, (stall, end)) = (nodes[1].presence(), mpsc::sync_channel(0));
    std::thread::spawn(move || stalled.shared().batch(|_| end.iter().count()));
    stall.send(()).unwrap();
    let data = Bytes::from(vec![0; 100_000]);
    for _ in 0..1_000 {
        let sent = io.emit("state", &data).await;
        receiver.recv().await.expect("the client gets the event");
        receiver.recv().await.expect("and its attachment");
        if let Err(error) = sent {
            return assert!(error.to_string().contains("n1 cannot keep up"), "{error}");
        }
    }
    panic!("all broadcasts have succeeded");
}

#[tokio::test]
async fn the_ack_stream_terminates_right_after_the_last_ack() {
    let nodes = nodes::<2>(Limits::default()).await;
    let servers = servers(&nodes).await;
    let mut clients = Vec::new();
    for server in [0, 1, 1] {
        let (sender, mut receiver) = servers[server].new_dummy_sock("/", ()).await;
        receiver.recv().await.expect("the server greets");
        clients.push((sender, receiver));
    }
    // The last ack comes from the other server's client in one round, and from this server's in the
    // next.
    for (id, order) in [(1, [0, 1, 2]), (2, [2, 1, 0])] {
        let mut acks = servers[0]
            .emit_with_ack::<_, usize>("asked", &())
            .await
            .unwrap();
        for client in order {
            assert!(!acks.is_terminated());
            let (sender, receiver) = &mut clients[client];
            receiver.recv().await.expect("the client gets the event");
            sender
                .send(Packet::Message(format!("3{id}[{client}]").into()))
                .await
                .unwrap();
            assert_eq!(acks.next().await.unwrap().1.unwrap(), client);
        }
        assert!(acks.is_terminated());
        assert!(acks.next().await.is_none());
    }
}

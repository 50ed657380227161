//! The adapter for `socketioxide`, with clients that have no connection. `examples/chat/` has real
//! ones.

use engineioxide::Packet;
use futures::StreamExt as _;
use futures::stream::FusedStream as _;
use headcount::{HeadcountAdapter, Limits};
use socketioxide::SocketIo;

use crate::nodes::nodes;
use crate::wait::until;

#[tokio::test]
async fn the_ack_stream_terminates_right_after_the_last_ack() {
    let nodes = nodes::<2>(Limits::default()).await;
    let mut servers = Vec::new();
    for node in &nodes {
        let (_, io) = SocketIo::builder()
            .with_adapter::<HeadcountAdapter<_>>(node.socketio())
            .build_layer();
        io.ns("/", async || ());
        servers.push(io);
    }
    let mut clients = Vec::new();
    for server in [0, 1, 1] {
        let (sender, mut receiver) = servers[server].new_dummy_sock("/", ()).await;
        receiver.recv().await.expect("the server greets");
        clients.push((sender, receiver));
    }
    until("the servers meet", async || {
        nodes
            .iter()
            .all(|node| node.requests().nodes("socketio:/").len() == 2)
    })
    .await;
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

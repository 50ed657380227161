//! Helpers for connecting clients to several nodes and reading their packets.

use futures::FutureExt as _;
use headcount::config::Limits;
use headcount::rooms::Socket;
use headcount::{Emitter, Node, Rooms, SocketEvent};

use crate::backend::Backend;
use crate::nodes::TIMEOUT;
use crate::wait::until;

/// Three nodes and their rooms.
pub(crate) async fn servers<B: Backend>() -> (B, [Rooms; 3]) {
    let nodes = B::start(Limits::default()).await;
    let rooms = open_rooms(&nodes).await;
    (nodes, rooms)
}

/// Opens the rooms of three nodes, and waits until they know each other.
pub(crate) async fn open_rooms(nodes: &impl Backend) -> [Rooms; 3] {
    let mut rooms = Vec::new();
    for node in 0..3 {
        rooms.push(nodes.rooms(node, "/").await.unwrap());
    }
    let rooms: [Rooms; 3] = rooms.try_into().unwrap();
    until("each knows the others", async || {
        rooms.iter().all(|rooms| rooms.server_count() == 3)
    })
    .await;
    rooms
}

/// Connects an emitter with a long timeout to the first of these nodes. A stall can exceed the fixed
/// timeout of a handshake, so it may take several attempts.
pub(crate) async fn emitter<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Emitter {
    let address = |node: &Node| node.me().addr.to_string();
    let addresses: Vec<String> = nodes.into_iter().map(address).collect();
    let mut emitter = None;
    until("the first node accepts an emitter", async || {
        emitter = Emitter::connect(&addresses).await.ok();
        emitter.as_ref().is_some_and(|it| it.failed().is_empty())
    })
    .await;
    emitter.unwrap().timeout(TIMEOUT)
}

/// Connects a client and puts it into rooms, and waits until every node knows.
pub(crate) async fn client(all: &[Rooms], at: usize, id: &str, rooms: &[&str]) -> Socket {
    let socket = all[at].connect(id, id.to_uppercase()).await.unwrap();
    socket.join(rooms).await.unwrap();
    for other in all {
        until("every node sees the socket", async || {
            other.to(id).ids().await.unwrap() == [id]
                && other.rooms_of(id).await.unwrap().len() == rooms.len()
        })
        .await;
        for room in rooms {
            until("it has joined", async || {
                other.sockets(*room).await.unwrap().contains(&id.to_owned())
            })
            .await;
        }
    }
    socket
}

/// Like [`next`], but skips the gaps that a broken link may cause.
pub(crate) async fn next_packet(socket: &mut Socket) -> String {
    loop {
        let event = next(socket).await;
        if event != "Gap { missed: 0 }" {
            return event;
        }
    }
}

/// The next packet, with its sender.
pub(crate) async fn next(socket: &mut Socket) -> String {
    let event = tokio::time::timeout(TIMEOUT, socket.recv())
        .await
        .expect("a packet comes");
    match event {
        Some(SocketEvent::Packet(packet)) => {
            format!(
                "{} from {}",
                String::from_utf8_lossy(&packet.payload),
                packet.from.as_deref().unwrap_or("a server")
            )
        }
        Some(event) => format!("{event:?}"),
        None => "the end".to_owned(),
    }
}

/// Whether no event is pending. This is meaningful only after something that was sent later has
/// arrived.
pub(crate) fn has_no_event(socket: &mut Socket) -> bool {
    socket.recv().now_or_never().is_none()
}

//! Applications, which have separate sockets and rooms in one cluster.

use headcount::config::Limits;

use crate::clients::{client, emitter, next};
use crate::nodes::nodes;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_and_emitters_reach_only_the_sockets_of_their_application() {
    let [here, there] = &nodes(Limits::default()).await;
    let emitter = emitter([here]).await.namespace("chat");
    let mut applications = Vec::new();
    for name in ["socket.io", "shop", "shop/eu"] {
        let rooms = [
            here.application_rooms(name, "/chat").await.unwrap(),
            there.application_rooms(name, "chat").await.unwrap(),
        ];
        let socket = client(&rooms, 1, "alice", &["red"]).await;
        applications.push((name, rooms, socket));
    }
    for (name, [rooms, _], socket) in &mut applications {
        rooms.to("red").broadcast(*name).await.unwrap();
        assert_eq!(next(socket).await, format!("{name} from a server"));
    }
    for (name, _, socket) in &mut applications {
        let emitter = emitter.application(*name);
        emitter.all().join(*name).await.unwrap();
        assert_eq!(emitter.all().broadcast(*name).await.unwrap(), 1);
        assert_eq!(next(socket).await, format!("{name} from a server"));
    }
    let default = there.rooms("/chat").await.unwrap();
    assert_eq!(default.all_rooms().await.unwrap(), ["red", "socket.io"]);
    assert_eq!(emitter.all().fetch_sockets().await.unwrap().len(), 1);
}

#[cfg(feature = "socketioxide")]
#[tokio::test]
async fn socketioxide_servers_reach_only_the_clients_of_their_application() {
    use headcount::HeadcountAdapter;
    use socketioxide::SocketIo;

    let nodes = nodes::<3>(Limits::default()).await;
    let mut servers = Vec::new();
    for (node, application) in nodes.iter().zip(["socket.io", "shop", "shop"]) {
        let (_, io) = SocketIo::builder()
            .with_adapter::<HeadcountAdapter<_>>(node.socketio().application(application))
            .build_layer();
        io.ns("/", async || ());
        let (sender, mut receiver) = io.new_dummy_sock("/", ()).await;
        receiver.recv().await.expect("the server greets");
        servers.push((io, sender, receiver));
    }
    let emitter = emitter([&nodes[0]]).await;
    for (server, application, clients) in [(1, "shop", 2), (0, "socket.io", 1)] {
        let (io, emitter) = (&servers[server].0, emitter.application(application));
        crate::wait::until("it reaches its own clients", async || {
            io.fetch_sockets().await.unwrap().len() == clients
                && emitter.all().broadcast(r#"["news"]"#).await.unwrap() == clients as u64
        })
        .await;
    }
}

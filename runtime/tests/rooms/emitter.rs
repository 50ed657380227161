//! The emitter, which sends packets from a process that is not a node: delivery, and failover when
//! nodes stop.
//!
//! Tests that depend on the fixed timers of a handshake, a leave or an idle client run in virtual time.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use headcount::config::Limits;
use headcount::{ClientError, Emitter, Node};
use headcount_cluster::link::handshake::{HelloReply, Refusal, Versions, encode_as};
use headcount_cluster::platform::open_files;
use headcount_cluster::primitives::limits::MAX_CLIENTS;
use headcount_cluster::{ClientDialer, World};
use headcount_rpc::client::connection::ClientConnection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::backend::Cluster;
use crate::clients::{client, emitter, next, next_packet, open_rooms, servers};
use crate::nodes::{TIMEOUT, nodes};
use crate::virtual_time::{self, Host};
use crate::wait::until;

fn address(node: &Node) -> String {
    node.me().addr.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_packets_reach_the_sockets_of_all_nodes_once_and_in_order() {
    let (Cluster(nodes), rooms) = servers().await;
    let mut sockets = Vec::new();
    for (at, id) in ["a", "b", "c"].into_iter().enumerate() {
        sockets.push(client(&rooms, at, id, &["game"]).await);
    }
    let emitter = emitter(&nodes).await;
    assert_eq!(emitter.node().as_deref(), Some("n0"));
    let sent = join_all((0..500).map(|n| emitter.to("game").broadcast(n.to_string()))).await;
    assert!(sent.iter().all(Result::is_ok));
    for socket in &mut sockets {
        for n in 0..500 {
            assert_eq!(next(socket).await, format!("{n} from a server"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_supports_selections_even_if_its_node_has_not_opened_the_namespace() {
    let [closed, here, there] = &nodes(Limits::default()).await;
    let rooms = [
        here.rooms("/chat").await.unwrap(),
        there.rooms("chat").await.unwrap(),
    ];
    let mut alice = client(&rooms, 0, "alice", &["red"]).await;
    let mut bob = client(&rooms, 1, "bob", &["red", "afk"]).await;
    let emitter = emitter([closed]).await.namespace("/chat");
    until("its node knows them", async || {
        emitter.to("red").fetch_sockets().await.unwrap().len() == 2
    })
    .await;
    let found = emitter.to("bob").fetch_sockets().await.unwrap();
    assert_eq!(found, rooms[0].to("bob").fetch_sockets().await.unwrap());

    assert_eq!(
        emitter.to("red").except("afk").broadcast("not bob").await,
        Ok(1)
    );
    assert_eq!(emitter.except("red").broadcast("nobody").await, Ok(0));
    assert_eq!(emitter.to([""; 0]).broadcast("nobody").await, Ok(0));
    emitter
        .namespace("/")
        .all()
        .broadcast("another namespace")
        .await
        .unwrap();
    emitter.all().volatile().broadcast("all").await.unwrap();
    assert_eq!(
        [next(&mut bob).await, next(&mut alice).await],
        ["all from a server", "not bob from a server"]
    );

    emitter.to("red").join("blue").await.unwrap();
    assert_eq!(
        [alice.rooms(), bob.rooms()],
        [vec!["blue", "red"], vec!["afk", "blue", "red"]]
    );
    emitter.to("bob").leave(["blue", "afk"]).await.unwrap();
    assert_eq!(bob.rooms(), ["red"]);
    emitter.to("bob").disconnect().await.unwrap();
    assert_eq!(next(&mut bob).await, "the end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_call_reports_the_reason_and_was_not_executed() {
    let [node] = &nodes(Limits::default()).await;
    let emitter = emitter([node]).await;
    let huge = |bytes| emitter.all().broadcast(vec![0; bytes]);
    let refused = [
        (
            emitter.all().join("").await.err(),
            "is not a valid room name",
        ),
        (
            emitter.to("").broadcast("").await.err(),
            "is not a valid room name",
        ),
        (
            emitter.namespace("").all().broadcast("").await.err(),
            "is not a valid namespace name",
        ),
        (huge((64 << 20) + 1).await.err(), "max_message_bytes"),
        (huge(67 << 20).await.err(), "max_frame_bytes"),
    ];
    for (error, expected) in refused {
        let error = error.unwrap();
        assert!(
            error.to_string().contains(expected) && !error.may_have_been_executed(),
            "{error}"
        );
    }
    emitter.all().broadcast("fine").await.unwrap();
}

/// Starts a server that is not a node and sends `reply` on every connection. Returns its address.
async fn mock_server(reply: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 1000]).await;
            let _ = stream.write_all(&reply).await;
        }
    });
    address
}

#[tokio::test]
async fn a_failed_connection_reports_the_reason_for_each_address() {
    virtual_time::run(async {
        let node = Host::new().join("n0", &[]).await;
        let http = mock_server(b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec()).await;
        // The reply of a node to protocol versions that it does not support.
        let versions = Versions { min: 1, max: 1 };
        let refused = HelloReply::Refused(Refusal::IncompatibleVersion { min: 1, max: 1 });
        let incompatible = mock_server(encode_as(versions, &refused)).await;
        let closed = mock_server(Vec::new()).await;
        let cases = [
            (
                address(&node),
                "it belongs to the cluster \"headcount\", and not to \"other\"",
            ),
            (http, "does not speak headcount's link protocol"),
            (
                incompatible,
                "supports protocol versions 1 to 1, and clients need version",
            ),
            (closed, "the handshake failed"),
            ("127.0.0.1".to_owned(), "must be host:port"),
        ];
        let addresses: Vec<&String> = cases.iter().map(|(address, _)| address).collect();
        let error = Emitter::connect_to("other", &addresses).await.unwrap_err();
        let ClientError::NoNode { tried } = &error else {
            panic!("{error}")
        };
        for ((tried, reason), (address, expected)) in tried.iter().zip(&cases) {
            assert!(
                tried == address && reason.contains(expected),
                "{tried}: {reason}"
            );
        }
        assert_eq!(tried.len(), cases.len());
        assert!(
            error
                .to_string()
                .starts_with("no node accepted the connection; tried: 5\n  127.0.0.1:"),
            "{error}"
        );
    })
    .await;
}

#[tokio::test]
async fn when_its_node_is_killed_it_fails_over_and_reports_possible_losses() {
    virtual_time::run(async {
        let cluster = Cluster(Host::new().nodes(3).await);
        let rooms = open_rooms(&cluster).await;
        let [killed, second, third] = cluster.0.try_into().unwrap();
        let mut sockets = [
            client(&rooms, 1, "a", &[]).await,
            client(&rooms, 2, "b", &[]).await,
        ];
        let emitter = emitter([&killed, &second, &third]).await;
        let mut killed = Some(killed);
        let mut uncertain = BTreeSet::new();
        let calls = (0..1000).map(|n| emitter.all().broadcast(n.to_string()));
        let mut results = futures::stream::iter(calls).buffered(50).enumerate();
        while let Some((n, result)) = results.next().await {
            if let Err(error) = result {
                assert!(error.may_have_been_executed(), "{error}");
                uncertain.insert(n);
            }
            if n == 300 {
                killed.take().unwrap().kill();
            }
        }
        assert_eq!(emitter.node().as_deref(), Some("n1"));
        assert!(uncertain.len() <= 50, "only calls in flight: {uncertain:?}");
        emitter.all().broadcast("end").await.unwrap();
        for socket in &mut sockets {
            let mut got = Vec::new();
            loop {
                match next_packet(socket)
                    .await
                    .strip_suffix(" from a server")
                    .unwrap()
                {
                    "end" => break,
                    n => got.push(n.parse::<usize>().unwrap()),
                }
            }
            assert!(got.is_sorted_by(|a, b| a < b), "once and in order");
            let lost: BTreeSet<usize> = (0..1000).filter(|n| !got.contains(n)).collect();
            assert!(
                lost.is_subset(&uncertain),
                "lost {lost:?}, reported {uncertain:?}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn when_its_node_leaves_nothing_is_lost_and_no_call_fails() {
    virtual_time::run(async {
        let cluster = Cluster(Host::new().nodes(3).await);
        let rooms = open_rooms(&cluster).await;
        let [leaver, second, third] = cluster.0.try_into().unwrap();
        let mut bob = client(&rooms, 2, "bob", &[]).await;
        let emitter = emitter([&leaver, &second, &third]).await;
        let mut leaver = Some(leaver);
        let calls = (0..1000).map(|n| emitter.all().broadcast(n.to_string()));
        let mut results = futures::stream::iter(calls).buffered(50).enumerate();
        while let Some((n, result)) = results.next().await {
            result.unwrap();
            if n == 300 {
                tokio::spawn(leaver.take().unwrap().leave());
            }
        }
        assert_eq!(emitter.node().as_deref(), Some("n1"));
        for n in 0..1000 {
            assert_eq!(next(&mut bob).await, format!("{n} from a server"));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_node_a_call_waits_until_its_deadline_and_was_not_sent() {
    let [node] = nodes(Limits::default()).await;
    let emitter = emitter([&node]).await;
    node.kill();
    until("the loss is detected", async || {
        emitter.node().is_none() && !emitter.failed().is_empty()
    })
    .await;
    let error = emitter
        .timeout(Duration::from_millis(50))
        .all()
        .broadcast("")
        .await
        .unwrap_err();
    assert!(
        matches!(&error, ClientError::NotSent { tried, .. } if tried.len() == 1),
        "{error}"
    );
    assert!(!error.may_have_been_executed());
}

#[tokio::test]
async fn a_thousand_idle_clients_are_limited_and_do_not_block_joining_nodes() {
    // Both ends of each connection are in this process.
    open_files::raise_limit(4096);
    virtual_time::run(async {
        let host = Host::new();
        let node = host.join("n0", &[]).await;
        let mut dialer = ClientDialer::new(World::real(), "headcount".into(), vec![address(&node)]);
        let mut idle = Vec::new();
        for _ in 0..MAX_CLIENTS {
            let accepted = dialer.connect_any().await.0.expect("a slot is free");
            let mut client =
                ClientConnection::new(accepted.stream, accepted.max_frame_bytes, usize::MAX);
            // Receiving sends the heartbeats without which the node would free the slot.
            idle.push(tokio::spawn(async move { client.recv().await }));
        }
        let mut without_handshake = Vec::new();
        for _ in MAX_CLIENTS..1000 {
            without_handshake.push(TcpStream::connect(node.me().addr).await.unwrap());
        }
        let other = host.join("other", std::slice::from_ref(&node)).await;
        assert_eq!(other.linked().len(), 1);

        let (connected, refused) = dialer.connect_any().await;
        assert!(
            connected.is_none()
                && refused[0]
                    .1
                    .contains("it has reached its limit of 512 clients"),
            "{refused:?}"
        );
        until("they are counted", async || {
            let stats = node.stats().cluster;
            (stats.clients, stats.refused_clients) == (MAX_CLIENTS, 1)
        })
        .await;
        idle.pop().unwrap().abort();
        until("its slot is free", async || {
            dialer.connect_any().await.0.is_some()
        })
        .await;
    })
    .await;
}

#[tokio::test]
async fn garbage_after_the_handshake_is_counted_and_affects_no_other_client() {
    virtual_time::run(async {
        let node = Host::new().join("n0", &[]).await;
        let emitter = emitter([&node]).await;
        let mut dialer = ClientDialer::new(World::real(), "headcount".into(), vec![address(&node)]);
        // An invalid frame, and a valid frame with an invalid request.
        for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[3, 0, 0, 0, 2, 255, 255]] {
            let mut stream = dialer.connect_any().await.0.unwrap().stream;
            stream.write_all(garbage).await.unwrap();
            let closed = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
            assert!(closed.is_ok(), "the node closes the connection");
        }
        until("they are counted", async || {
            node.stats().cluster.garbage_clients == 2
        })
        .await;
        emitter.all().broadcast("fine").await.unwrap();
    })
    .await;
}

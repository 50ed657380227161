//! Exit detection over real sockets.

use std::net::SocketAddr;

use cluster_harness::wait::until;
use headcount_cluster::link::handshake::{
    Affiliation, Hello, Intent, PREFIX_BYTES, decode_prefix, encode,
};
use headcount_cluster::link::idle::{Greeting, STILL_RUNNING};
use headcount_cluster::{
    Class, ClusterEvent, ClusterKey, GoneReason, Incarnation, KeyMode, Keyring, Member, NodeId,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, spawn_local};

use crate::node::{Node, config, dead_addr, run};

/// Waits until both nodes have their idle connection.
async fn wait_until_watched(nodes: [&Node; 2]) {
    let is_watching = |node: &&Node| node.cluster.idle_connections() > 0;
    until("idle connections", async || nodes.iter().all(is_watching)).await;
}

/// Consumes events until a member is Down. Returns whether its exit was reported before that.
async fn exits_before_down(observer: &mut Node) -> bool {
    let mut has_exited = false;
    let is_down = |event| {
        has_exited |= matches!(event, ClusterEvent::MemberExited(_));
        matches!(event, ClusterEvent::MemberDown(_)).then_some(())
    };
    observer.until("a member that is Down", is_down).await;
    has_exited
}

#[test]
fn a_dropped_node_has_exited_whichever_node_has_dialed() {
    for (victim, is_encrypted) in [("a", false), ("z", false), ("a", true), ("z", true)] {
        run(async {
            let key = ClusterKey::generate();
            let start = async |name, seeds: &[SocketAddr]| {
                let mut config = config(name, seeds);
                let keyring = Keyring::new(vec![key.clone()], KeyMode::Require);
                config.keyring = is_encrypted.then_some(keyring.unwrap());
                Node::start_with(config).await.unwrap()
            };
            let mut observer = start("m", &[]).await;
            let victim = start(victim, &[observer.addr()]).await;
            wait_until_watched([&observer, &victim]).await;
            drop(victim);
            assert!(exits_before_down(&mut observer).await);
        });
    }
}

/// Forwards connections until its task is aborted, which closes them and its port.
async fn forward(listener: TcpListener, to: SocketAddr) {
    let mut connections = JoinSet::new();
    while let Ok((mut near, _)) = listener.accept().await {
        connections.spawn_local(async move {
            let mut far = TcpStream::connect(to).await?;
            copy_bidirectional(&mut near, &mut far).await
        });
    }
}

/// The proxy's port is on loopback, and refuses connections once the proxy has stopped.
#[test]
fn a_loss_behind_a_proxy_is_silent() {
    run(async {
        let (front, back) = (dead_addr(), dead_addr());
        let proxy = spawn_local(forward(TcpListener::bind(front).await.unwrap(), back));
        let mut hidden = config("z", &[]);
        (hidden.listen, hidden.advertise) = (back, front);
        let hidden = Node::start_with(hidden).await.unwrap();
        let mut observer = Node::start("a", &[front]).await;
        observer.wait_for_link("z").await;
        wait_until_watched([&observer, &hidden]).await;
        proxy.abort();
        drop(hidden);
        assert!(!exits_before_down(&mut observer).await);
    });
}

async fn skip_message(stream: &mut TcpStream) {
    let mut prefix = [0; PREFIX_BYTES];
    stream.read_exact(&mut prefix).await.unwrap();
    let (_, length) = decode_prefix(&prefix).unwrap();
    stream.read_exact(&mut vec![0; length]).await.unwrap();
}

/// Opens an idle connection, and reads up to the end of the node's greeting.
async fn open_idle_connection(node: &Node, member: &Member) -> TcpStream {
    let hello = Hello {
        cluster: "headcount".to_owned(),
        shared_settings: [].into(),
        member: member.clone(),
        intent: Intent::Idle,
        expected: None,
        notice: None,
        is_ready: false,
        affiliation: Affiliation::default(),
    };
    let mut stream = TcpStream::connect(node.addr()).await.unwrap();
    stream.write_all(&encode(&hello)).await.unwrap();
    skip_message(&mut stream).await;
    skip_message(&mut stream).await;
    stream
}

async fn read_rest(mut stream: TcpStream) -> Vec<u8> {
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).await.unwrap();
    rest
}

#[test]
fn only_a_node_that_keeps_running_announces_the_close() {
    run(async {
        let node = Node::start("a", &[]).await;
        let member = |name| Member {
            node: NodeId::new(name).unwrap(),
            incarnation: Incarnation(1),
            addr: dead_addr(),
        };
        let mut malformed = open_idle_connection(&node, &member("b")).await;
        malformed.write_all(&encode(&())).await.unwrap();
        assert_eq!(read_rest(malformed).await, [STILL_RUNNING]);

        let mut streams = Vec::new();
        let member = member("c");
        for _ in 0..2 {
            let mut stream = open_idle_connection(&node, &member).await;
            let greeting = Greeting {
                local: stream.local_addr().ok(),
                remote: node.addr(),
                binds_advertised: false,
                first_incarnation: member.incarnation,
            };
            stream.write_all(&encode(&greeting)).await.unwrap();
            until("the greeting", async || {
                node.cluster.idle_connections() == 1
            })
            .await;
            streams.push(stream);
        }
        let replaced = streams.remove(0);
        assert_eq!(read_rest(replaced).await, [STILL_RUNNING]);
        drop(node);
        assert!(read_rest(streams.remove(0)).await.is_empty());
    });
}

#[test]
fn a_node_that_reincarnates_has_not_exited() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let mut b = Node::start("b", &[a.addr()]).await;
        let (old, _) = a.wait_for_link("b").await;
        b.wait_for_link("a").await;
        wait_until_watched([&a, &b]).await;
        a.cluster.declare_gone(old.origin(), GoneReason::Reported);
        let is_back = |event| {
            assert!(!matches!(event, ClusterEvent::MemberExited(_)));
            matches!(event, ClusterEvent::LinkUp { .. }).then_some(())
        };
        a.until("the new incarnation", is_back).await;
        let new = b.cluster.me();
        wait_until_watched([&a, &b]).await;
        let (_, link) = b.wait_for_link("a").await;
        link.try_send(Class::Stream, "x".into()).unwrap();
        a.until("a frame", |event| {
            assert!(!matches!(event, ClusterEvent::MemberExited(_)));
            matches!(event, ClusterEvent::Frame { from, .. } if from == new.origin()).then_some(())
        })
        .await;
    });
}

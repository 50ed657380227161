//! Links between nodes, and invalid input on the cluster port, over real sockets.

// Clippy exempts test functions, but not their helpers.
#![allow(clippy::unwrap_used)]

mod node;

use std::time::Duration;

use bytes::Bytes;
use cluster_harness::wait::until;
use headcount_cluster::link::frame::{self, ControlFrame};
use headcount_cluster::link::handshake::{
    Affiliation, GoneNotice, Hello, HelloReply, Intent, PREFIX_BYTES, decode_prefix, decode_reply,
    encode,
};
use headcount_cluster::primitives::limits::{MAX_PENDING_HANDSHAKES, MAX_QUEUED_EVENTS};
use headcount_cluster::{Class, ClusterEvent, Incarnation, Link, LinkSendError, Member, NodeId};
use node::{DEADLINE, Node, config, run};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

async fn linked_pair() -> (Node, Link, Node, Link) {
    let mut a = Node::start("a", &[]).await;
    let mut b = Node::start("b", &[a.addr()]).await;
    let ((_, to_b), (_, to_a)) = tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
    (a, to_b, b, to_a)
}

/// Starts a node that closes a link after 3 s of silence.
async fn start_with_read_timeout(name: &str) -> Node {
    let mut config = config(name, &[]);
    config.read_timeout = Duration::from_secs(3);
    Node::start_with(config).await.unwrap()
}

#[test]
fn frames_arrive_in_order_in_each_class_and_both_ways() {
    run(async {
        let (mut a, to_b, mut b, to_a) = linked_pair().await;
        for n in 0..500_u32 {
            let payload = Bytes::from(n.to_le_bytes().repeat(1 + n as usize % 50));
            to_b.try_send(Class::Stream, payload.clone()).unwrap();
            to_b.try_send(Class::Bulk, payload.clone()).unwrap();
            to_a.try_send(Class::Stream, payload).unwrap();
        }
        let (mut stream, mut bulk) = (0_u32, 0_u32);
        while stream < 500 || bulk < 500 {
            let ClusterEvent::Frame {
                class,
                payload,
                from,
            } = b.next_event().await
            else {
                continue;
            };
            assert_eq!(from, a.cluster.me().origin());
            let next = if class == Class::Stream {
                &mut stream
            } else {
                &mut bulk
            };
            assert_eq!(payload[..4], next.to_le_bytes());
            *next += 1;
        }
        for n in 0..500_u32 {
            assert_eq!(a.next_frame(Class::Stream).await[..4], n.to_le_bytes());
        }
    });
}

#[test]
fn the_largest_frame_arrives_whole_and_a_larger_one_is_rejected() {
    run(async {
        let (a, to_b, mut b, _to_a) = linked_pair().await;
        let max = 4 << 20;
        let largest = Bytes::from(vec![7; max - 1]);
        to_b.try_send(Class::Bulk, largest.clone()).unwrap();
        assert_eq!(b.next_frame(Class::Bulk).await, largest);
        let over = Bytes::from(vec![7; max]);
        let error = to_b.try_send(Class::Bulk, over).unwrap_err();
        assert!(matches!(error, LinkSendError::TooLong { .. }));
        assert!(matches!(
            to_b.try_send(Class::Control, Bytes::new()),
            Err(LinkSendError::Reserved)
        ));
        assert_eq!(a.cluster.stats().links_lost, 0);
    });
}

#[test]
fn a_stalled_peer_fills_the_outbox_and_writability_is_reported_later() {
    run(async {
        let (mut a, to_b, mut b, _to_a) = linked_pair().await;
        let payload = Bytes::from(vec![1; 100_000]);
        let mut sent = 0;
        // Nothing reads b's events, so its channel fills, its reader blocks, TCP stalls and a's
        // outbox fills.
        let full = timeout(DEADLINE, async {
            loop {
                match to_b.try_send(Class::Stream, payload.clone()) {
                    Ok(()) => sent += 1,
                    Err(LinkSendError::Full) if sent > MAX_QUEUED_EVENTS => return,
                    Err(LinkSendError::Full) => {
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                    Err(other) => panic!("{other}"),
                }
            }
        });
        full.await.expect("the outbox fills");
        assert!(to_b.queued_bytes(Class::Stream) >= 4 << 20 && to_b.has_capacity(Class::Bulk));
        for _ in 0..sent {
            b.next_frame(Class::Stream).await;
        }
        a.until("room", |event| {
            matches!(event, ClusterEvent::LinkWritable { .. }).then_some(())
        })
        .await;
        assert!(to_b.has_capacity(Class::Stream));
    });
}

#[test]
fn an_idle_link_stays_up_and_a_closed_one_rejects_frames() {
    run(async {
        let mut a = start_with_read_timeout("a").await;
        let mut b = Node::start("b", &[a.addr()]).await;
        let ((_, to_b), _) = tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
        let before = a.cluster.stats().frames_in;
        until("heartbeats arrive", async || {
            a.cluster.stats().frames_in > before + 20
        })
        .await;
        assert_eq!(a.cluster.stats().links_lost, 0);
        drop(b);
        a.until("the end of the link", |event| {
            matches!(event, ClusterEvent::LinkDown { .. }).then_some(())
        })
        .await;
        assert!(to_b.is_closed());
        assert!(matches!(
            to_b.try_send(Class::Stream, "late".into()),
            Err(LinkSendError::Closed)
        ));
    });
}

#[test]
fn garbage_on_the_port_is_counted_and_leaves_the_node_alive() {
    run(async {
        let mut config = config("a", &[]);
        config.connect_timeout = Duration::from_millis(500);
        let a = Node::start_with(config).await.unwrap();
        let garbage: [&[u8]; 4] = [
            b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03aaaaaaaaaaaaaaaaaaaaaaaa",
            &[0; 100],
            &[0xff; 3],
        ];
        for bytes in garbage {
            // The node shares this thread, so its timeout cannot begin during these blocking calls.
            let mut stream = std::net::TcpStream::connect(a.addr()).unwrap();
            std::io::Write::write_all(&mut stream, bytes).unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            stream.set_nonblocking(true).unwrap();
            let mut stream = TcpStream::from_std(stream).unwrap();
            let mut reply = Vec::new();
            let _ = stream.read_to_end(&mut reply).await;
            assert!(reply.is_empty());
        }
        let silent = TcpStream::connect(a.addr()).await.unwrap();
        until("all are counted", async || {
            a.cluster.stats().garbage_handshakes == 5
        })
        .await;
        drop(silent);
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(b"not gossip", a.addr()).await.unwrap();
        until("the datagram is counted", async || {
            a.cluster.stats().garbage_datagrams == 1
        })
        .await;
        let mut b = Node::start("b", &[a.addr()]).await;
        b.wait_for_link("a").await;
    });
}

#[test]
fn a_flood_of_silent_connections_is_bounded() {
    run(async {
        let a = Node::start("a", &[]).await;
        let mut flood = Vec::new();
        for _ in 0..MAX_PENDING_HANDSHAKES + 10 {
            flood.push(TcpStream::connect(a.addr()).await.unwrap());
        }
        until("some are dropped", async || {
            a.cluster.stats().dropped_connections >= 1
        })
        .await;
        let mut b = Node::start("b", &[a.addr()]).await;
        b.wait_for_link("a").await;
    });
}

/// The handshake of a fake peer named `z`.
fn hello(intent: Intent, notice: Option<GoneNotice>) -> Hello {
    Hello {
        cluster: "headcount".into(),
        shared_settings: std::collections::BTreeMap::new(),
        member: Member {
            node: NodeId::new("z").unwrap(),
            incarnation: Incarnation(1),
            addr: "127.0.0.1:9".parse().unwrap(),
        },
        intent,
        expected: None,
        notice,
        is_ready: true,
        affiliation: Affiliation::default(),
    }
}

/// Completes a handshake as `z`, and returns the connection so that the test can write raw bytes.
async fn fake_peer(to: &Node) -> TcpStream {
    let mut stream = TcpStream::connect(to.addr()).await.unwrap();
    stream
        .write_all(&encode(&hello(Intent::Link, None)))
        .await
        .unwrap();
    let mut prefix = [0; PREFIX_BYTES];
    stream.read_exact(&mut prefix).await.unwrap();
    let mut body = vec![0; decode_prefix(&prefix).unwrap().1];
    stream.read_exact(&mut body).await.unwrap();
    assert!(matches!(
        decode_reply(&body),
        Ok(HelloReply::Accepted { .. })
    ));
    stream
}

#[test]
fn an_oversized_or_invalid_frame_closes_the_link_and_is_counted() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let over = frame::header(Class::Stream, 4 << 20);
        let table: [(&[u8], &str); 4] = [
            (&over, "max_frame_bytes"),
            (&[1, 0, 0, 0, 77], "unknown class 77"),
            (&[0, 0, 0, 0], "length 0"),
            (&[2, 0, 0, 0, 1, 99], "unknown control frame"),
        ];
        for (n, (bytes, expected)) in table.into_iter().enumerate() {
            let mut stream = fake_peer(&a).await;
            a.wait_for_link("z").await;
            stream.write_all(bytes).await.unwrap();
            let reason = a
                .until("the end of the link", |event| match event {
                    ClusterEvent::LinkDown { reason, .. } => Some(reason),
                    _ => None,
                })
                .await;
            assert!(reason.contains(expected), "{reason}");
            assert_eq!(a.cluster.stats().garbage_frames, n as u64 + 1);
        }
    });
}

/// A peer that has received the leave message correctly notifies the node that it is Gone. With a
/// new incarnation the node would rejoin, and then stop without leaving gracefully.
#[test]
fn a_node_that_leaves_takes_no_new_incarnation() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let mut peer = fake_peer(&a).await;
        a.wait_for_link("z").await;
        let me = a.cluster.me();
        let receive_leave = async {
            let mut payload = Vec::new();
            while payload != ControlFrame::Leave.payload() {
                let length = peer.read_u32_le().await.unwrap() as usize;
                payload.resize(length, 0);
                peer.read_exact(&mut payload).await.unwrap();
                payload.remove(0); // the class
            }
            let mut notice = TcpStream::connect(me.addr).await.unwrap();
            let is_gone = Some(GoneNotice::new(&me, Some(me.incarnation)));
            notice
                .write_all(&encode(&hello(Intent::GoneNotice, is_gone)))
                .await
                .unwrap();
            notice.read_to_end(&mut Vec::new()).await.unwrap();
            let mut confirmed = Vec::new();
            frame::encode(
                Class::Control,
                &ControlFrame::LeaveAck.payload(),
                &mut confirmed,
            );
            peer.write_all(&confirmed).await.unwrap();
            peer
        };
        let (report, _peer) = tokio::join!(a.cluster.leave(DEADLINE), receive_leave);
        assert_eq!(
            report.confirmed.len(),
            1,
            "a new incarnation ends all links: {report:?}"
        );
    });
}

#[test]
fn a_silent_link_is_closed_and_a_second_link_replaces_the_first() {
    run(async {
        let mut a = start_with_read_timeout("a").await;
        let first = fake_peer(&a).await;
        let (_, old) = a.wait_for_link("z").await;
        let second = fake_peer(&a).await;
        let (_, new) = a.wait_for_link("z").await;
        assert!(old.is_closed() && !new.is_closed());
        let reason = a
            .until("the end of the link", |event| match event {
                ClusterEvent::LinkDown { reason, .. } => Some(reason),
                _ => None,
            })
            .await;
        assert!(reason.contains("sent nothing for 3s"), "{reason}");
        drop((first, second));
    });
}

#[test]
fn an_invalid_configuration_is_rejected_before_a_socket_opens() {
    run(async {
        let mut config = config("a", &[]);
        config.advertise = "0.0.0.0:7946".parse().unwrap();
        let error = Node::start_with(config)
            .await
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(error.contains("`advertise`"), "{error}");
    });
}

#[test]
fn a_link_closed_by_its_user_is_reported_as_down() {
    run(async {
        let (mut a, to_b, b, _to_a) = linked_pair().await;
        to_b.close("the layer above did not understand");
        drop(b); // it never comes back
        let down = timeout(
            DEADLINE,
            a.until("the end of the link", |event| {
                matches!(event, ClusterEvent::LinkDown { .. }).then_some(())
            }),
        )
        .await;
        assert!(down.is_ok(), "no LinkDown; links: {:?}", a.cluster.links());
    });
}

#[test]
fn a_failed_has_room_check_triggers_a_writable_event() {
    run(async {
        let (mut a, to_b, mut b, _to_a) = linked_pair().await;
        // Check for room and then send, as the presence actor does.
        let full = timeout(DEADLINE, async {
            loop {
                while to_b.has_capacity(Class::Stream) {
                    to_b.try_send(Class::Stream, Bytes::from(vec![0; 64 << 10]))
                        .unwrap();
                }
                // The socket buffers absorb some of the data first.
                tokio::time::sleep(Duration::from_millis(20)).await;
                if !to_b.has_capacity(Class::Stream) {
                    return;
                }
            }
        });
        full.await.unwrap();
        let drain = async {
            loop {
                b.next_frame(Class::Stream).await;
            }
        };
        let writable = timeout(
            DEADLINE,
            a.until("room", |event| {
                matches!(event, ClusterEvent::LinkWritable { .. }).then_some(())
            }),
        );
        tokio::select! { () = drain => {}, reported = writable => assert!(reported.is_ok(), "no event; room: {}", to_b.has_capacity(Class::Stream)) }
    });
}

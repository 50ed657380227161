//! `headcount emit`: sends a packet from a shell to the sockets of a node in this process.

use std::process::Output;
use std::time::Duration;

use headcount::SocketEvent;
use runtime_harness::nodes;

use crate::process::{free_address, program};

fn emit(args: &[&str]) -> (Option<i32>, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = program().arg("emit").args(args).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code(), text(stdout), text(stderr))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emitted_packet_reaches_a_room_and_errors_are_reported() {
    let node = nodes::start(nodes::builder("a").cluster("demo")).await;
    let mut alice = node
        .rooms("/")
        .await
        .unwrap()
        .connect("alice", "")
        .await
        .unwrap();
    alice.join("game-1").await.unwrap();
    let (dead, address) = (free_address(), node.me().addr.to_string());
    let nodes = format!("{dead},{address}");
    let to = ["--connect", &nodes, "--cluster", "demo"];

    let event = [
        "--room",
        "other",
        "--room",
        "game-1",
        "--event",
        "score",
        r#"{"n":1}"#,
    ];
    let (code, stdout, stderr) = emit(&[&to[..], &event].concat());
    assert_eq!((code, &*stderr), (Some(0), ""));
    let expected =
        format!("sockets reached: 1, through a; nodes tried: 2\n  {dead}: connecting failed: ");
    assert!(stdout.starts_with(&expected), "{stdout}");
    assert_eq!(
        emit(&[&to[..], &["--except", "game-1", "for others"]].concat()).0,
        Some(0)
    );
    assert_eq!(emit(&[&to[..], &["{as it is}"]].concat()).0, Some(0));
    for expected in [r#"["score",{"n":1}]"#, "{as it is}"] {
        let event = tokio::time::timeout(Duration::from_mins(1), alice.recv())
            .await
            .unwrap();
        assert!(
            matches!(&event, Some(SocketEvent::Packet(packet)) if packet.payload == expected),
            "{event:?}"
        );
    }

    let (code, stdout, stderr) = emit(&[&to[..], &["--event", "score", "{n:1}"]].concat());
    assert_eq!((code, &*stdout), (Some(1), ""));
    assert!(
        stderr.starts_with("error: the event data is not valid JSON: "),
        "{stderr}"
    );
    let (code, _, stderr) = emit(&[&to[..], &["--room", "", "hello"]].concat());
    assert_eq!(code, Some(1));
    assert!(stderr.contains("is not a valid room name"), "{stderr}");
    let (code, _, stderr) = emit(&["--connect", &nodes, "--cluster", "other", "hello"]);
    assert_eq!(code, Some(1));
    assert!(
        stderr.starts_with("error: no node accepted the connection; tried: 2\n"),
        "{stderr}"
    );
    assert!(
        stderr.contains("it belongs to the cluster \"demo\", and not to \"other\""),
        "{stderr}"
    );
}

//! The flags of each subcommand, and exit codes.

use std::process::Stdio;

use headcount::SocketEvent;
use rustix::process::Signal;

use crate::process::{Node, Plan, program};
use crate::{builder, in_time, start};

/// Runs the program to its end; its exit code.
fn code(arguments: &[&str]) -> Option<i32> {
    program().args(arguments).stdin(Stdio::null()).output().unwrap().status.code()
}

/// A file that flags are above of.
fn settings() -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "name = \"file\"\ncluster = \"file\"").unwrap();
    file
}

#[test]
fn a_node_takes_its_flags_and_exits_with_0_when_it_is_told_to_leave() {
    let (file, plan) = (settings(), Plan::new("a"));
    let mut command = program();
    command.args(["node", "--name", "a", "--listen", &plan.address, "--advertise", &plan.address]);
    command.args(["--seeds", &plan.address, "--cluster", "arena", "--join-timeout", "1s", "--home-requires", "any"]);
    command.args(["--require-join=false", "--backend", "cluster", "--no-console", "--log", "warn", "--config"]);
    command.arg(file.path());
    let ready = format!("ready a {} cluster=arena members=1 by=alone", plan.address);
    let mut node = Node::spawn(plan, command);
    assert_eq!(node.ready(), ready);
    node.signal(Signal::TERM);
    assert_eq!(node.exit().code(), Some(0));
}

#[test]
fn a_demo_takes_its_flags_and_exits_with_0_when_all_its_checks_hold() {
    assert_eq!(code(&["demo", "--nodes", "2", "--seconds", "4", "--log", "off"]), Some(0));
}

#[test]
fn failures_exit_with_1_and_wrong_usage_with_2() {
    assert_eq!(code(&["node", "--listen", "nonsense"]), Some(1));
    assert_eq!(code(&["node", "--seeds", "127.0.0.1:1", "--join-timeout", "100ms", "--require-join"]), Some(1));
    for usage in [&[][..], &["nod"], &["node", "--nmae", "a"], &["demo", "--nodes", "1"], &["node", "--log", "loud"]] {
        assert_eq!(code(usage), Some(2), "{usage:?}");
    }
    for told in ["--help", "--version"] {
        assert_eq!(code(&[told]), Some(0));
    }
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test]
async fn an_import_takes_its_flags_and_exits_with_1_when_a_key_could_not_be_taken() {
    let (file, server, node) = (settings(), crate::server::Server::start().await, Plan::new("a").flags(&["--home-requires", "any"]).start());
    for command in [&["SET", "room:1", "castle"][..], &["ZADD", "ranks", "1", "alice"]] {
        server.other(command).await;
    }
    let url = format!("redis://127.0.0.1:{}/0", server.port);
    let flags = ["--listen", "127.0.0.1:0", "--seeds", &node.plan.address, "--cluster", "test", "--join-timeout", "5s"];
    let more = ["--home-requires", "any", "--log", "warn", "--replace", "--config", file.path().to_str().unwrap()];
    let import = [&["import", &url][..], &flags, &more].concat();
    assert_eq!(code(&[&import[..], &["--pattern", "room*"]].concat()), Some(0));
    assert_eq!(code(&import), Some(1));
    let dry_run = [&import[..], &["--advertise", "127.0.0.1:7946", "--dry-run", "--pattern"]].concat();
    assert_eq!(code(&[&dry_run[..], &["room*"]].concat()), Some(0));
    assert_eq!(code(&[&dry_run[..], &["*"]].concat()), Some(1));
}

#[cfg(feature = "redis")]
#[test]
fn an_import_exits_with_130_after_ctrl_c() {
    let mut command = program();
    command.env("HEADCOUNT_IMPORT_FROM", format!("redis://127.0.0.1:{}", crate::ports::free_port()));
    command.env("HEADCOUNT_REDIS_WAIT_FOR_REDIS", "10m").args(["import", "--dry-run"]);
    let mut import = Node::spawn(Plan::new("import"), command);
    import.logs("cannot be reached yet");
    import.signal(Signal::INT);
    assert_eq!(import.exit().code(), Some(130));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cli_emits_to_one_application() {
    let node = start(builder("a")).await;
    let rooms = node.application_rooms("shop", "/").await.unwrap();
    let mut ann = rooms.connect("ann", "").await.unwrap();
    let mut emit = crate::process::program();
    emit.args(["emit", "--connect", &node.me().addr.to_string()]);
    let output = emit
        .args(["--application", "shop", "sale"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let event = in_time(ann.recv()).await;
    assert!(
        matches!(&event, Some(SocketEvent::Packet(it)) if it.payload == "sale"),
        "{event:?}"
    );
}

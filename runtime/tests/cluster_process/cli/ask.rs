//! `headcount ask`: the remote console.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Output, Stdio};

use crate::process::{Node, Plan, cluster, program, state_of};

pub(crate) fn ask(node: &Node, args: &[&str]) -> Output {
    program()
        .args(["ask", node.address(), "--cluster", "test"])
        .args(args)
        .output()
        .unwrap()
}

pub(crate) fn stdout_text(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

#[test]
fn the_remote_console_replies_like_the_local_console() {
    let mut nodes = cluster(["a", "b"]);
    assert_eq!(
        stdout_text(&ask(&nodes[0], &["SADD", "lobby", "alice b."])),
        "(integer) 1\n"
    );
    nodes[1].eventually_shows("SMEMBERS lobby", &["\"alice b.\""]);
    let members = stdout_text(&ask(&nodes[0], &["MEMBERS"]));
    let lines: Vec<String> = members.lines().map(str::to_owned).collect();
    assert_eq!(
        (state_of(&lines, "a"), state_of(&lines, "b")),
        (Some("up"), Some("up")),
        "{members}"
    );
    assert!(stdout_text(&ask(&nodes[0], &["STATS"])).contains("\nlinks_up:1\n"));
    let refused = ask(&nodes[0], &["INCR", "lobby"]);
    assert!(
        stdout_text(&refused).starts_with("(error) WRONGTYPE"),
        "{}",
        stdout_text(&refused)
    );
    assert_eq!(refused.status.code(), Some(1));
    assert_eq!(
        stdout_text(&ask(&nodes[0], &["SISMEMBER lobby 'alice b.'"])),
        "(integer) 1\n",
        "a command as one argument"
    );

    #[cfg(feature = "resp")]
    {
        assert_eq!(stdout_text(&ask(&nodes[0], &["TYPE", "lobby"])), "set\n");
        assert_eq!(nodes[1].ask("TYPE lobby"), ["set"], "on standard input");
    }

    let mut session = program();
    session
        .args(["ask", nodes[1].address(), "--cluster", "test"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut session = session.spawn().unwrap();
    session
        .stdin
        .take()
        .unwrap()
        .write_all(b"SET k 'a b'\n\nGET k\nQUIT\nGET k\n")
        .unwrap();
    assert_eq!(
        stdout_text(&session.wait_with_output().unwrap()),
        "OK\n\"a b\"\n"
    );
}

#[test]
fn subscribed_messages_are_printed_until_the_node_exits() {
    let [a, mut b] = cluster(["a", "b"]);
    let ask = |args: &[&str]| {
        let mut client = program();
        client
            .args(["ask", a.address(), "--cluster", "test"])
            .args(args);
        client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    };
    let mut one = ask(&["SUBSCRIBE", "chat"]);
    let mut several = ask(&[]);
    several
        .stdin
        .take()
        .unwrap()
        .write_all(b"PSUBSCRIBE ch* x\nUNSUBSCRIBE\nPING\n")
        .unwrap();
    let [mut one_output, mut several_output] = [&mut one, &mut several].map(|client| {
        let lines = BufReader::new(client.stdout.take().unwrap()).lines();
        lines.map(Result::unwrap)
    });
    let mut received = [
        one_output.next().unwrap(),
        one_output.next().unwrap(),
        one_output.next().unwrap(),
    ];
    assert_eq!(
        received,
        ["1) \"subscribe\"", "2) \"chat\"", "3) (integer) 1"]
    );
    assert!(several_output.any(|line| line == "PONG"));
    b.eventually_shows("PUBLISH chat 'hello all'", &["(integer) 2"]);
    received[0] = one_output.next().unwrap();
    assert_eq!(received[0], "message chat \"hello all\"");
    assert_eq!(
        several_output.next().unwrap(),
        "pmessage ch* chat \"hello all\""
    );
    a.kill();
    for client in [one, several] {
        let ended = client.wait_with_output().unwrap();
        let error = String::from_utf8(ended.stderr).unwrap();
        assert!(
            ended.status.code() == Some(1) && error.contains("the connection to a has ended: "),
            "{error}"
        );
    }
}

#[test]
fn a_session_ends_when_the_node_dies_or_standard_output_closes() {
    let node = Plan::new("a").start();
    let start = || {
        let mut client = program();
        client.args(["ask", node.address(), "--cluster", "test"]);
        let mut client = client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = BufReader::new(client.stdout.take().unwrap());
        let input = client.stdin.as_mut().unwrap();
        input.write_all(b"SADD s 1\n").unwrap();
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        assert_eq!(line, "(integer) 1\n");
        (client, output)
    };
    let ended = |client: std::process::Child| {
        let ended = client.wait_with_output().unwrap();
        assert_eq!(ended.status.code(), Some(1));
        String::from_utf8(ended.stderr).unwrap()
    };
    let (mut unread, output) = start();
    drop(output);
    // One command may be in flight when the reader goes away; no further command is sent.
    unread
        .stdin
        .as_mut()
        .unwrap()
        .write_all(b"SREM s 1\nSADD s 2\nSADD s 3\n")
        .unwrap();
    let error = ended(unread);
    assert!(error.contains("standard output is closed"), "{error}");
    assert_eq!(stdout_text(&ask(&node, &["SMEMBERS s"])), "(empty array)\n");
    let (mut idle, _output) = start();
    let _open = idle.stdin.take();
    node.kill();
    let error = ended(idle);
    assert!(error.contains("the connection to a has ended: "), "{error}");
}

#[test]
fn a_refused_connection_is_reported_with_the_reason() {
    let node = Plan::new("a").start();
    let other = program()
        .args(["ask", node.address(), "MEMBERS"])
        .output()
        .unwrap();
    assert_eq!(other.status.code(), Some(1));
    let error = String::from_utf8(other.stderr).unwrap();
    assert!(
        error.contains("it belongs to the cluster \"test\""),
        "{error}"
    );
}

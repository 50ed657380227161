//! Messages for Redis clients and consoles, across a pause of their node.

use rustix::process::Signal;

use crate::process::{Node, plans, state_of};
use crate::wire::Client;

/// Starts two nodes, and subscribes a Redis client and the console of the second to `chat`.
fn start() -> (Node, Node, Client) {
    let flags = ["--resp-listen", "127.0.0.1:0"];
    let [mut a, mut b] =
        plans(["a", "b"]).map(|plan| plan.flags(&flags).timer("detection_time", "3s").spawn());
    a.ready();
    let line = b.ready();
    let mut client = Client::connect(line.split_once(" resp=").unwrap().1.parse().unwrap());
    client.call("SUBSCRIBE chat");
    b.ask("SUBSCRIBE chat");
    a.eventually_shows("CHANNELS", &["\"chat\""]);
    (a, b, client)
}

fn wait_until_unlinked(a: &mut Node) {
    a.eventually("MEMBERS", "b is down", |it| {
        state_of(it, "b") == Some("down")
    });
    a.eventually("CHANNELS", "the link has closed", |lines| {
        lines.iter().all(|line| !line.contains("chat"))
    });
}

#[test]
fn subscribers_of_a_paused_node_get_every_message() {
    let (mut a, mut b, mut client) = start();
    b.pause();
    a.ask("PUBLISH chat 0");
    wait_until_unlinked(&mut a);
    for n in 1..100 {
        a.ask(&format!("PUBLISH chat {n}"));
    }
    b.signal(Signal::CONT);
    for n in 0..100 {
        assert_eq!(client.read_reply(), format!(r#"*["message" "chat" "{n}"]"#));
        assert_eq!(b.message(), format!("message chat \"{n}\""));
    }
}

#[test]
fn a_redis_client_is_disconnected_if_the_publisher_restarts_during_the_pause() {
    let (mut a, b, mut client) = start();
    b.pause();
    wait_until_unlinked(&mut a);
    a.ask("PUBLISH chat lost");
    let _restarted = a.kill().spawn();
    b.signal(Signal::CONT);
    assert_eq!(client.read_reply(), "closed");
}

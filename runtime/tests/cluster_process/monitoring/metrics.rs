//! The metrics of latency, sleeping actors and free servers.

use std::time::Duration;

use actix::{Actor, ActorContext as _, Context, Handler, Message};
use headcount::actors::{Calls, Here, Hosted};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::monitoring::http::get;
use crate::process::free_address;
use crate::redis_cluster::{PRIMARY, Server, servers};
use crate::wait::{blocking_until, until};

const COMMANDS: &str = "headcount_resp_command_duration_seconds_count";

/// Longer than the bucket of 0.1 s.
const DELAY: Duration = Duration::from_millis(150);

/// Runs `send`, which sends this many commands. Returns how many of them took over 0.1 s.
fn count_slow(server: &Server, commands: u64, send: impl FnOnce()) -> u64 {
    // A command is recorded just after its reply is sent.
    server.until_metric("headcount_resp_connections 0");
    let count = server.metric(COMMANDS);
    let slow = server.slower_than("resp_command", "0.1");
    send();
    server.until_metric("headcount_resp_connections 0");
    assert_eq!(server.metric(COMMANDS), count + commands);
    server.slower_than("resp_command", "0.1") - slow
}

#[test]
fn each_command_is_timed_once_on_its_clients_node() {
    for settings in ["", PRIMARY] {
        let [a, b] = servers([settings; 2]);
        for (near, far) in [(&a, &b), (&b, &a)] {
            let send = || {
                let mut client = near.connect();
                client.send("GET a\nINCR b\nINCR c\nLPOP d\nNOPE\nMULTI\nSET a 1\nEXEC\nBLPOP d 0.01\nSUBSCRIBE e\n");
                (0..10).for_each(|_| drop(client.read_reply()));
            };
            count_slow(far, 0, || _ = count_slow(near, 10, send));
        }
    }
}

#[test]
fn latency_includes_waiting_for_a_majority_or_a_disk() {
    let settings = format!("{PRIMARY}\nvoters = ['a', 'b']");
    let [a, b] = servers([&*settings; 2]);
    for (near, far, command) in [
        (&a, &b, "INCR n"),
        (&b, &a, "INCR n"),
        (&a, &b, "WAITAOF 0 1 0"),
    ] {
        let send = || {
            far.node.pause();
            let mut client = near.connect();
            client.send_command(command);
            std::thread::sleep(DELAY);
            far.node.signal(Signal::CONT);
            client.read_reply();
        };
        // An overloaded node may start the command late.
        blocking_until(command, || count_slow(near, 1, send) == 1);
    }
    assert!(a.metric("headcount_disk_sync_duration_seconds_count") > 0);
    assert!(
        [&a, &b]
            .iter()
            .any(|it| it.metric("headcount_elections_total") > 0)
    );
}

#[test]
fn latency_excludes_blocking_and_a_slow_sender() {
    for settings in ["", PRIMARY] {
        let [a] = servers([settings]);
        let send = || {
            let mut client = a.connect();
            client.call("BLPOP jobs 0.15");
            client.call("XREAD BLOCK 150 STREAMS events $");
            client.send("GET ");
            std::thread::sleep(DELAY);
            client.send("a\n").read_reply();
        };
        // On an overloaded machine, any command may be slow.
        blocking_until("none is slow", || count_slow(&a, 3, send) == 0);
    }
}

#[test]
fn free_servers_are_counted_in_the_whole_cluster() {
    let [a, b] = servers([""; 2]);
    let offers = [(&a, 2), (&b, 3)].map(|(server, capacity)| {
        let mut client = server.connect();
        let offer = serde_json::json!({ "address": server.redis, "capacity": capacity });
        client.send_command(&format!("MATCH OFFER arena {offer} 0"));
        client
    });
    a.until_metric(r#"headcount_servers_free{kind="arena"} 2"#);
    a.until_metric(r#"headcount_servers_free_matches{kind="arena"} 5"#);
    drop(offers);
    a.until_metric(r#"headcount_servers_free{kind="arena"} 0"#);
}

#[test]
fn kinds_without_a_free_server_are_forgotten_beyond_256() {
    let [a] = servers([""]);
    let in_use = r#"headcount_servers_free{kind="arena"}"#;
    let [mut server, mut client] = [a.connect(), a.connect()];
    server.send_command(r#"MATCH OFFER arena {"address":"s"} 0"#);
    a.until_metric(&format!("{in_use} 1"));
    for kind in 0..256 {
        assert_eq!(
            client.call(&format!(r#"MATCH OFFER {kind} {{"address":"s"}} 0.001"#)),
            "$-1"
        );
    }
    assert!(
        a.get("/metrics")
            .1
            .matches("headcount_servers_free{")
            .count()
            <= 256
    );
    assert_eq!(a.metric(in_use), 1);
}

struct Sleeper;

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct End;

impl Actor for Sleeper {
    type Context = Context<Self>;
}

impl Handler<End> for Sleeper {
    type Result = ();

    fn handle(&mut self, _: End, context: &mut Context<Self>) {
        context.stop();
    }
}

impl Hosted for Sleeper {
    type Saved = ();
    type Event = ();

    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_millis(10));

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<End>("end");
    }

    fn begin(_: Here<Self>, _: Option<()>) -> Self {
        Self
    }

    fn save(&self) {}
}

#[tokio::test]
async fn sleeping_actors_are_counted_also_by_a_host_that_starts_later() {
    let http = free_address();
    let node = runtime_harness::nodes::builder("host");
    let node = node.http(&http).start().await.unwrap();
    let until_asleep = async |count: u64| {
        let line = format!("headcount_actors_asleep{{kind=\"guild\"}} {count}\n");
        until(&line, async || get(&http, "/metrics", "").1.contains(&line)).await;
    };
    let guilds = node.actors::<Sleeper>("guild");
    let hosting = guilds.host().await.unwrap();
    let first = guilds.create("first").await.unwrap();
    guilds.create("second").await.unwrap();
    until_asleep(2).await;
    first.ask(End).await.unwrap();
    until_asleep(1).await;
    drop(hosting);
    until_asleep(0).await;
    let _hosting = guilds.host().await.unwrap();
    until_asleep(1).await;
}

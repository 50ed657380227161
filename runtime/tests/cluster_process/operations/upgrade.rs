//! Rolling upgrades from the previous build while the cluster is in use.

use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Signal;

use crate::membership::faults::EXIT_DETECTED;
use crate::operations::voters::{assert_next_ticket, wait_for_voters, with_disk};
use crate::process::{Node, Plan, plans, state_of};

/// A plan with the default timers, which the nodes of another build have too.
pub(super) fn new_plan(name: &str) -> Plan {
    Plan::new(name).default_timers()
}

/// A program of another build, which `./test --long releases` names in this variable.
pub(super) fn built(variable: &str) -> PathBuf {
    let path = std::env::var_os(variable);
    path.unwrap_or_else(|| panic!("{variable} is not set"))
        .into()
}

fn previous_binary() -> PathBuf {
    built("HEADCOUNT_PREVIOUS")
}

/// Waits until a node is ready, and connects to its Redis port.
#[cfg(feature = "resp")]
pub(super) fn connect_when_ready(node: &mut Node) -> crate::wire::Client {
    let line = node.ready();
    crate::wire::Client::connect(line.split_once(" resp=").unwrap().1.parse().unwrap())
}

/// Asserts that every node sees all members, has all entries and receives every node's messages.
fn assert_healthy(nodes: &mut [Node], entries: &[String], ticket: &mut u64) {
    let names: Vec<String> = nodes.iter().map(|node| node.plan.name.clone()).collect();
    for node in &mut *nodes {
        for name in &names {
            node.eventually("MEMBERS", &format!("{name} is up"), |lines| {
                state_of(lines, name) == Some("up")
            });
        }
        let entries: Vec<&str> = entries.iter().map(String::as_str).collect();
        node.eventually_shows("SMEMBERS rows", &entries);
        *ticket += 1;
        assert_eq!(
            node.ask("ATOMIC INCR ticket"),
            [format!("(integer) {ticket}")],
            "each result is unique"
        );
    }
    for publisher in 0..nodes.len() {
        let payload = format!("\"from-{publisher}\"");
        nodes[publisher].ask(&format!("PUBLISH chat {payload}"));
        for node in &mut *nodes {
            assert_eq!(
                node.message(),
                format!("message chat {payload}"),
                "{} receives from n{publisher}",
                node.plan.name
            );
        }
    }
}

#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn a_rolling_upgrade_loses_no_entries_or_messages() {
    let bare = ["a", "b", "c"].map(new_plan);
    let plans = bare.clone().map(|plan| plan.seeds(&bare));
    let mut nodes: Vec<Node> = plans
        .iter()
        .map(|plan| plan.clone().binary(previous_binary()).spawn())
        .collect();
    for node in &mut nodes {
        node.ready();
        node.ask("SUBSCRIBE chat");
    }
    let directory = tempfile::tempdir().unwrap();
    let (mut entries, mut ticket) = (Vec::new(), 0);
    for (index, plan) in plans.iter().enumerate() {
        for node in &mut nodes {
            let entry = format!("{}-{index}", node.plan.name);
            node.ask(&format!("SADD rows {entry}"));
            entries.push(format!("{entry:?}"));
        }
        assert_healthy(&mut nodes, &entries, &mut ticket);
        nodes[index].signal(Signal::TERM);
        assert!(nodes[index].exit().success());
        // The first node gets no `data_dir`, so that old, in-memory and persistent nodes all
        // meet.
        let disk = ["--data-dir", directory.path().to_str().unwrap()];
        nodes[index] = plan
            .clone()
            .flags(if index == 0 { &[] } else { &disk })
            .start();
        nodes[index].ask("SUBSCRIBE chat");
        assert_healthy(&mut nodes, &entries, &mut ticket);
    }
}

/// Beyond 4 links, a node pings less often.
#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn an_idle_old_node_keeps_its_links_in_a_large_cluster() {
    let seed = new_plan("old").binary(previous_binary());
    let mut nodes = vec![seed.start()];
    nodes.extend((0..18).map(|number| new_plan(&format!("n{number}")).seeds([&seed]).start()));
    for node in &mut nodes {
        node.ask("SUBSCRIBE chat");
    }
    // Twice the time after which a silent link is closed.
    std::thread::sleep(Duration::from_secs(8));
    nodes[0].ask("SADD rows old");
    assert_healthy(&mut nodes, &["\"old\"".to_owned()], &mut 0);
    for node in &mut nodes {
        let stats = node.ask("STATS");
        assert!(stats.contains(&"links_lost:0".to_owned()), "{}", node.log());
    }
}

#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn an_old_node_gets_entries_of_forgotten_origins_and_applies_their_fold() {
    let directory = tempfile::tempdir().unwrap();
    let plan = new_plan("new").flags(&["--data-dir", directory.path().to_str().unwrap()]);
    for _ in 0..3 {
        plan.start().ask("INCRBY total 10\nSAVE");
    }
    let mut new = plan.start();
    new.eventually("STATS", "old origins are forgotten", |lines| {
        lines.contains(&"origins:1".to_owned())
    });
    let mut old = new_plan("old")
        .seeds([&plan])
        .binary(previous_binary())
        .start();
    assert_eq!(old.ask("GET total"), ["\"30\""]);
    new.ask("INCR total");
    old.eventually_shows("GET total", &["\"31\""]);
    assert!(
        old.ask("STATS").contains(&"rows:3".to_owned()),
        "sum, increment and persistent node name"
    );
    assert_eq!(old.ask("DIGEST"), new.ask("DIGEST"));
}

#[cfg(feature = "resp")]
#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn redis_clients_work_beside_an_old_node() {
    let plan = new_plan("old").binary(previous_binary());
    let mut old = plan.start();
    let mut new = new_plan("new")
        .seeds([&plan])
        .flags(&["--resp-listen", "127.0.0.1:0"])
        .spawn();
    let mut client = connect_when_ready(&mut new);
    for key in 0..20 {
        assert_eq!(client.call(&format!("INCR n{key}")), ":1");
        assert_eq!(
            client.call(&format!("SET lock{key} me NX PX 600000")),
            "+OK"
        );
        assert_eq!(client.call(&format!("DELEX lock{key} IFEQ me")), ":1");
        assert_eq!(client.call(&format!("APPEND s{key} x")), ":1");
        old.eventually_shows(&format!("GET s{key}"), &["\"x\""]);
        assert_eq!(client.call(&format!("ZINCRBY z{key} 0.5 m")), r#""0.5""#);
    }
    for line in ["RPUSH l a b c", "LTRIM l 1 -1", "ZADD z 1 m"] {
        client.call(line);
    }
    old.eventually_shows("LRANGE l 0 -1", &["\"b\"", "\"c\""]);
    old.ask("SUBSCRIBE news");
    assert_eq!(client.call("PUBLISH news counted"), ":1");
    assert_eq!(old.message(), r#"message news "counted""#);
    client.call("SUBSCRIBE chat");
    old.ask("PUBLISH chat hello");
    assert_eq!(client.read_reply(), r#"*["message" "chat" "hello"]"#);
    assert!(new.ask("STATS").contains(&"links_lost:0".to_owned()));
    assert_eq!(old.ask("DIGEST"), new.ask("DIGEST"));
}

#[cfg(feature = "lua")]
#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn an_old_node_replicates_all_data_of_primary_mode() {
    let plan = new_plan("old").binary(previous_binary());
    let mut old = plan.start();
    let flags = ["--resp-listen", "127.0.0.1:0", "--resp-mode", "primary"];
    let upgraded = new_plan("new").seeds([&plan]).flags(&flags);
    let mut new = upgraded.spawn();
    let mut client = connect_when_ready(&mut new);
    let script = "EVAL redis.call('SET','x',1);return(redis.call('INCR','n')) 0";
    assert_eq!(client.call("INCR n"), ":1");
    assert_eq!(client.call("OWNED SADD free s1"), ":1");
    old.eventually_shows("SMEMBERS free", &["\"s1\""]);
    assert_eq!(client.call("RESET"), "+RESET");
    old.eventually_shows("SCARD free", &["(integer) 0"]);

    // A paused node gets the transaction's markers as operations when it resumes.
    old.signal(Signal::STOP);
    new.logs("the primary is now new");
    assert_eq!(client.call(script), ":2");
    for line in ["XADD s * f v", "RENAME x y", "SELECT 3", "SET n 9"] {
        let reply = client.call(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    old.signal(Signal::CONT);
    for is_restarted in [false, true] {
        if is_restarted {
            old = old.kill().seeds([&upgraded]).start();
        }
        old.eventually_shows("GET y", &["\"1\""]);
        old.eventually_shows("GET n", &["\"2\""]);
        let digest = new.ask("DIGEST");
        old.eventually("DIGEST", "both have the same data", |it| *it == digest);
    }
    assert_eq!(old.ask("ATOMIC INCR n"), ["(integer) 3"]);
}

#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn a_crash_is_detected_beside_an_old_node() {
    let bare = ["a", "b", "old"].map(new_plan);
    let [a, b, old] = bare.clone().map(|plan| plan.seeds(&bare));
    let mut nodes = vec![a.spawn(), b.spawn(), old.binary(previous_binary()).spawn()];
    for node in &mut nodes {
        node.ready();
        node.ask("SUBSCRIBE chat");
    }
    let mut ticket = 0;
    assert_healthy(&mut nodes, &["(empty array)".to_owned()], &mut ticket);
    for name in ["b", "old"] {
        nodes.remove(1).kill();
        nodes[0].logs(&format!("{name} is not responding"));
        ticket += 1;
        let next = nodes[0].ask("ATOMIC INCR ticket");
        assert_eq!(next, [format!("(integer) {ticket}")]);
    }
    nodes[0].logs(EXIT_DETECTED);
}

#[cfg(feature = "resp")]
#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn beside_an_old_node_keys_expire_and_large_values_replicate() {
    let plan = new_plan("old").binary(previous_binary());
    let mut old = plan.start();
    let mut new = new_plan("new")
        .seeds([&plan])
        .flags(&["--resp-listen", "127.0.0.1:0"])
        .spawn();
    let mut client = connect_when_ready(&mut new);
    old.ask("SETEX from-old 1 v");
    assert_eq!(client.call("SETEX from-new 1 v"), "+OK");
    old.eventually_shows("GET from-new", &["\"v\""]);
    for node in [&mut old, &mut new] {
        node.eventually("STATS", "both keys are removed", |lines| {
            lines.contains(&"keys:0".to_owned())
        });
    }
    let large = format!("SET large {}", "x".repeat(5_000_000));
    assert_eq!(client.call(&large), "+OK");
    let digest = new.ask("DIGEST");
    old.eventually("DIGEST", "both have the same data", |it| *it == digest);
}

#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn a_rolling_upgrade_with_a_majority_fails_no_command() {
    for (voters, order) in [
        (&[][..], [0, 1, 2]),
        (&[], [2, 1, 0]),
        (&["--voters", "a,b,c"], [0, 1, 2]),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let plans = plans(["a", "b", "c"])
            .map(Plan::default_timers)
            .map(|it| with_disk(it, directory.path()).flags(voters));
        let mut nodes = plans.clone().map(|it| it.binary(previous_binary()).spawn());
        for node in &mut nodes {
            node.ready();
            wait_for_voters(node);
        }
        let (mut ticket, mut slowest) = (0, Duration::ZERO);
        for index in order {
            let [node, caller] = nodes.get_disjoint_mut([index, (index + 1) % 3]).unwrap();
            std::thread::scope(|scope| {
                let upgrade = scope.spawn(|| {
                    node.signal(Signal::TERM);
                    assert!(node.exit().success());
                    *node = plans[index].start();
                    wait_for_voters(node);
                });
                while !upgrade.is_finished() {
                    let started_at = std::time::Instant::now();
                    assert_next_ticket(caller, &mut ticket);
                    slowest = slowest.max(started_at.elapsed());
                }
            });
        }
        println!("the slowest of {ticket} commands took {slowest:?}");
    }
}

#[cfg(feature = "resp")]
#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn a_rollback_keeps_what_the_new_version_has_written() {
    let stop = |node: &mut Node| {
        node.signal(Signal::TERM);
        assert!(node.exit().success());
    };
    let redis = ["--resp-listen", "127.0.0.1:0", "--resp-mode", "primary"];
    for is_rolling in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let plans = plans(["a", "b", "c"]).map(Plan::default_timers).map(|it| {
            let plan = with_disk(it, directory.path());
            plan.flags(&["--voters", "a,b,c"]).flags(&redis)
        });
        let previous = plans.clone().map(|it| it.binary(previous_binary()));
        let mut nodes = plans.map(|it| it.spawn());
        let mut clients = nodes.each_mut().map(connect_when_ready);
        nodes.iter_mut().for_each(wait_for_voters);
        let data = [
            ("SET string v EX 3600", "GET string"),
            ("HSET hash f v", "HGETALL hash"),
            ("RPUSH list a b", "LRANGE list 0 -1"),
            ("SADD set m", "SMEMBERS set"),
            ("ZADD sorted 1.5 m", "ZRANGE sorted 0 -1 WITHSCORES"),
            ("XADD stream * f v", "XRANGE stream - +"),
        ];
        for (write, _) in data {
            assert!(!clients[0].call(write).starts_with('-'), "{write}");
        }
        let written = data.map(|(_, read)| clients[0].call(read));
        let mut ticket = 0;
        assert_next_ticket(&mut nodes[0], &mut ticket);
        if is_rolling {
            for (index, plan) in previous.iter().enumerate() {
                stop(&mut nodes[index]);
                assert_next_ticket(&mut nodes[(index + 1) % 3], &mut ticket);
                nodes[index] = plan.spawn();
                clients[index] = connect_when_ready(&mut nodes[index]);
                wait_for_voters(&mut nodes[index]);
                assert_next_ticket(&mut nodes[index], &mut ticket);
            }
        } else {
            nodes.iter_mut().for_each(stop);
            nodes = previous.map(|it| it.spawn());
            clients = nodes.each_mut().map(connect_when_ready);
        }
        for (node, client) in nodes.iter_mut().zip(&mut clients) {
            wait_for_voters(node);
            assert_next_ticket(node, &mut ticket);
            assert_eq!(data.map(|(_, read)| client.call(read)), written);
        }
    }
}

#[test]
#[ignore = "needs HEADCOUNT_PREVIOUS, the CLI of the previous build"]
fn a_restarted_first_node_is_found_across_builds() {
    for (is_first_old, is_own_seed) in [(false, false), (false, true), (true, false), (true, true)]
    {
        let bare = new_plan("first");
        let own = bare.clone().seeds(is_own_seed.then_some(&bare));
        let other = new_plan("other").seeds([&bare]);
        let (first, other) = if is_first_old {
            (own.binary(previous_binary()), other)
        } else {
            (own, other.binary(previous_binary()))
        };
        let (mut node, mut other) = (first.start(), other.start());
        other.ask("SADD lobby alice");
        node.signal(Signal::TERM);
        assert!(node.exit().success());
        let mut node = first.spawn();
        let ready = node.ready();
        assert!(!is_own_seed || ready.contains("by=synchronised"), "{ready}");
        node.eventually_shows("SMEMBERS lobby", &["\"alice\""]);
    }
}

//! Crashes, pauses, restarts and graceful leaves.
//!
//! While a test waits for the expected effect of a fault, it also checks for forbidden ones: a node
//! that leaves gracefully is never seen as Down, and the entries of a Down node are hidden but not
//! lost.

use rustix::process::Signal;

use crate::process::{cluster, cluster_with, state_of};
use crate::wait::blocking_until;

/// The part of the log line for a Down node whose process has certainly ended.
pub(crate) const EXIT_DETECTED: &str = "Its process has exited";

#[test]
fn killed_nodes_are_detected_by_their_closed_connections() {
    let [a, b, c, d] = cluster(["a", "b", "c", "d"]);
    for node in [&a, &b] {
        node.logs("linked with c");
        node.logs("linked with d");
    }
    a.logs("linked with b");
    c.signal(Signal::KILL);
    d.signal(Signal::KILL);
    let assert_detected = |at: &crate::process::Node, name: &str| {
        let down = format!("{name} is not responding");
        at.logs(&down);
        at.logs(EXIT_DETECTED);
        assert!(at.log_lines(&down)[0].contains(EXIT_DETECTED));
    };
    for (at, name) in [(&a, "c"), (&a, "d"), (&b, "c"), (&b, "d")] {
        assert_detected(at, name);
    }
    b.kill();
    assert_detected(&a, "b");
}

#[test]
fn after_sigkill_ephemeral_entries_disappear_and_shared_entries_remain() {
    let [mut a, mut b, mut c] = cluster(["a", "b", "c"]);
    c.ask("SADD lobby carol");
    c.ask("OWNED SADD lobby chris");
    c.ask("OWNED HSET player:chris node c");
    c.ask("INCRBY games 7");
    for node in [&mut a, &mut b] {
        node.eventually_shows("SMEMBERS lobby", &["\"carol\"", "\"chris\""]);
        node.eventually_shows("EXISTS player:chris", &["(integer) 1"]);
        node.eventually_shows("GET games", &["\"7\""]);
    }
    c.kill();
    for node in [&mut a, &mut b] {
        node.eventually_shows("SMEMBERS lobby", &["\"carol\""]);
        node.eventually_shows("EXISTS player:chris", &["(integer) 0"]);
        assert_eq!(node.ask("GET games"), ["\"7\""]);
        node.eventually("MEMBERS", "c is Down, not yet Gone", |lines| {
            state_of(lines, "c") == Some("down")
        });
    }
}

#[test]
fn a_restarted_node_catches_up_before_it_reports_ready() {
    let [mut a, mut b, c] = cluster(["a", "b", "c"]);
    let plan = c.kill();
    for number in 0..500 {
        a.ask(&format!("SADD lobby player-{number}"));
    }
    b.ask("INCRBY games 5");
    a.eventually_shows("GET games", &["\"5\""]);
    b.eventually_shows("SCARD lobby", &["(integer) 500"]);
    let mut c = plan.spawn();
    let ready = c.ready();
    assert!(
        ready.starts_with(&format!("ready c {} cluster=test members=", plan.address)),
        "{ready}"
    );
    assert!(ready.contains("by=synchronised("), "{ready}");
    assert_eq!(
        c.ask("SCARD lobby"),
        ["(integer) 500"],
        "readable as soon as it is ready"
    );
    assert_eq!(c.ask("GET games"), ["\"5\""]);
}

#[test]
fn a_restarted_node_continues_a_counter_from_its_replicated_increments() {
    let [mut a, mut b] = cluster(["a", "b"]);
    b.ask("INCRBY games 10");
    b.ask("OWNED SADD online bob");
    a.eventually_shows("GET games", &["\"10\""]);
    a.eventually_shows("SMEMBERS online", &["\"bob\""]);
    let mut b = b.kill().start();
    assert_eq!(b.ask("INCRBY games 1"), ["(integer) 11"]);
    b.ask("OWNED SADD online bert");
    a.eventually_shows("GET games", &["\"11\""]);
    a.eventually_shows("SMEMBERS online", &["\"bert\""]);
    b.eventually_shows("SMEMBERS online", &["\"bert\""]);
}

#[test]
fn a_paused_node_is_down_and_resumes_without_lost_or_duplicated_writes() {
    let [mut a, mut b, mut c] =
        cluster_with(["a", "b", "c"], |plan| plan.timer("detection_time", "3s"));
    c.ask("OWNED SADD online chris");
    for node in [&mut a, &mut b] {
        node.eventually_shows("SMEMBERS online", &["\"chris\""]);
    }
    for _ in 0..100 {
        c.ask("INCR games");
    }
    // Paused right after the last reply, so acknowledged writes may or may not have been
    // replicated.
    c.pause();
    for node in [&mut a, &mut b] {
        node.eventually_shows("SMEMBERS online", &["(empty array)"]);
        node.eventually("MEMBERS", "c is down", |lines| {
            state_of(lines, "c") == Some("down")
        });
        node.ask("INCRBY games 1000");
    }
    a.ask("SADD lobby while-away");
    c.signal(Signal::CONT);
    for node in [&mut a, &mut b, &mut c] {
        node.eventually_shows("SMEMBERS online", &["\"chris\""]);
        node.eventually_shows("GET games", &["\"2100\""]);
        node.eventually_shows("SMEMBERS lobby", &["\"while-away\""]);
    }
    c.ask("INCR games");
    for node in [&mut a, &mut b] {
        node.eventually_shows("GET games", &["\"2101\""]);
        node.eventually("MEMBERS", "c is up", |lines| {
            state_of(lines, "c") == Some("up")
        });
    }
}

#[test]
fn sigterm_and_sigint_leave_gracefully_without_being_seen_as_down() {
    for signal in [Signal::TERM, Signal::INT] {
        let [mut a, mut b] = cluster(["a", "b"]);
        b.ask("OWNED SADD online bob");
        a.eventually_shows("SMEMBERS online", &["\"bob\""]);
        b.signal(signal);
        assert!(b.exit().success());
        a.eventually("MEMBERS", "b is gone", |lines| {
            let state = state_of(lines, "b");
            assert_ne!(state, Some("down"), "a node that leaves is never Down");
            state != Some("up")
        });
        a.eventually_shows("SMEMBERS online", &["(empty array)"]);
    }
}

#[test]
fn repeated_signals_abort_a_leave_that_waits_for_a_paused_peer() {
    let [mut a, mut b] = cluster(["a", "b"]);
    b.ask("SADD linked yes");
    a.eventually_shows("SMEMBERS linked", &["\"yes\""]);
    b.pause();
    a.signal(Signal::TERM);
    a.logs("SIGTERM: leaving");
    blocking_until("a exits", || {
        a.signal(Signal::TERM);
        !a.still_running()
    });
    assert_eq!(a.exit().code(), Some(130));
}

/// Every write was confirmed, so such a log line would make an operator look for a loss that never
/// happened.
#[test]
fn simultaneous_leaves_beside_a_dead_node_log_no_false_timeout_or_loss() {
    let [mut a, mut b, c] = cluster(["a", "b", "c"]);
    a.ask("SADD lobby alice");
    b.eventually_shows("SMEMBERS lobby", &["\"alice\""]);
    a.eventually("STATS", "b confirms the write", |lines| {
        lines.contains(&"unconfirmed_ops:0".to_owned())
    });
    c.kill();
    for node in [&mut a, &mut b] {
        node.eventually("MEMBERS", "c is down", |lines| {
            state_of(lines, "c") == Some("down")
        });
    }
    for node in [&a, &b] {
        node.signal(Signal::TERM);
    }
    for node in [&mut a, &mut b] {
        assert!(node.exit().success());
        let log = node.log();
        assert!(log.contains("not confirmed: c"), "{log}");
        for forbidden in [
            "this node Gone",
            "long silence",
            "new incarnation",
            "is rejoining",
            "may be lost",
        ] {
            assert!(!log.contains(forbidden), "{log}");
        }
    }
}

#[test]
fn a_leave_beside_a_paused_peer_logs_the_unreplicated_writes() {
    let [mut a, b] = cluster_with(["a", "b"], |plan| plan.timer("detection_time", "3s"));
    b.pause();
    a.ask("SADD lobby alice");
    a.signal(Signal::TERM);
    assert!(a.exit().success());
    assert!(
        a.log()
            .contains("the last writes of this node (1) may be lost"),
        "{}",
        a.log()
    );
}

#[test]
fn quit_leaves_gracefully() {
    let [mut a, mut b] = cluster(["a", "b"]);
    b.send("QUIT\n");
    assert!(b.exit().success());
    a.eventually("MEMBERS", "b is gone", |lines| {
        let state = state_of(lines, "b");
        assert_ne!(state, Some("down"));
        state != Some("up")
    });
}

#[test]
fn a_node_that_left_can_rejoin_under_the_same_name() {
    let [mut a, mut b] = cluster(["a", "b"]);
    b.ask("SADD lobby bob");
    b.send("QUIT\n");
    b.exit();
    let plan = b.plan.clone();
    let mut b = plan.start();
    assert_eq!(b.ask("SMEMBERS lobby"), ["1) \"bob\""]);
    a.eventually("MEMBERS", "b is up", |lines| {
        state_of(lines, "b") == Some("up")
    });
}

//! Alerts for restarts and elections, which must tell faults from deploys.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use rustix::process::Signal;

use super::promtool::{Recording, scrape};
use super::servers;
use crate::redis_cluster::{FIXED_VOTERS, PRIMARY, Server};
use crate::wait::{blocking_poll, blocking_until};

/// A scrape that stands for minutes must not be from the moment of a join.
fn wait_for_links(all: &[&Server]) {
    let is_linked = |server: &Server| {
        let mut links = scrape(server);
        links.retain(|series, _| series.starts_with("headcount_member_linked"));
        links.len() + 1 >= all.len() && links.values().all(|it| *it > 0.0)
    };
    assert!(blocking_poll(|| all.iter().copied().all(is_linked)));
}

/// Moves the leader to the front.
fn find_leader(all: &mut [Server; 3]) {
    blocking_until("there is one leader", || {
        all.rotate_left(1);
        all.each_ref().map(|it| it.metric("headcount_primary")) == [1, 0, 0]
    });
}

#[test]
#[ignore = "needs promtool"]
fn no_alert_fires_during_a_rolling_restart_and_its_rollback() {
    let mut all = servers([FIXED_VOTERS; 3]);
    all[0].until_diagnosed("no problems");
    find_leader(&mut all);
    let mut recording = Recording::default();
    wait_for_links(&all.each_ref());
    recording.hold(300, &all.each_ref());
    for _ in 0..2 * all.len() {
        let [restarted, b, c] = &mut all;
        let mut client = b.connect();
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                blocking_poll(|| {
                    client.call("INCR gold");
                    std::thread::sleep(Duration::from_millis(20));
                    is_done.load(Relaxed)
                })
            });
            restarted.node.signal(Signal::TERM);
            recording.hold(15, &[b, c]);
            restarted.node.exit();
            recording.hold(30, &[b, c]);
            restarted.node = restarted.node.plan.spawn();
            restarted.node.logs("listening for Redis clients on");
            recording.hold(15, &[restarted, b, c]);
            restarted.until_diagnosed("no problems");
            wait_for_links(&[restarted, b, c]);
            recording.hold(30, &[restarted, b, c]);
            is_done.store(true, Relaxed);
        });
        all.rotate_left(1);
    }
    recording.hold(900, &all.each_ref());
    assert_eq!(recording.fired(), BTreeSet::new());
}

#[test]
#[ignore = "needs promtool"]
fn the_third_crash_is_reported() {
    let [mut a] = servers([""]);
    let mut recording = Recording::default();
    recording.hold(300, &[&a]);
    for crashes in 1..=3 {
        a.crash();
        recording.hold(30, &[]);
        a.restart();
        recording.hold(300, &[&a]);
        assert_eq!(recording.fired().contains("Restarting"), crashes == 3);
    }
}

#[test]
#[ignore = "needs promtool"]
fn leaders_that_keep_stalling_are_reported() {
    let mut all = servers([PRIMARY; 3]);
    let mut recording = Recording::default();
    recording.hold(300, &all.each_ref());
    // One of three nodes wins at least six of these elections.
    for _ in 0..16 {
        all[0].until_diagnosed("no problems");
        find_leader(&mut all);
        let changes = || all[1].metric("headcount_leader_changes_total");
        let before = changes();
        all[0].node.pause();
        blocking_until("another node leads", || changes() > before);
        all[0].node.signal(Signal::CONT);
        recording.hold(45, &all.each_ref());
    }
    recording.hold(120, &all.each_ref());
    assert!(recording.fired().contains("FrequentElections"));
}

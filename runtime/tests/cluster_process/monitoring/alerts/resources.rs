//! Alerts for a slow disk or process, and for disk space and memory that run low.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;

use super::promtool::{fires, scrape};
use super::{servers, until_fires_under_load, until_reported};
use crate::namespaces::{in_namespaces, shell};
use crate::process::Node;
use crate::redis_cluster::{PRIMARY, Server};

/// Restarts a node, whose syncs are then slow while the file `slow` is in its `data_dir`.
fn preload_slow_sync(server: &mut Server) {
    let [source, library] = ["slow_sync.c", "slow_sync.so"].map(|it| server.path(it));
    fs::write(&source, include_str!("slow_sync.c")).unwrap();
    shell(&format!(
        "cc -shared -fPIC -o '{}' '{}'",
        library.display(),
        source.display()
    ));
    server.crash();
    let plan = server.node.plan.clone();
    let mut command = plan.command();
    command
        .env("LD_PRELOAD", library)
        .env("SLOW_WHILE", server.path("slow"));
    server.node = Node::spawn(plan, command);
    server.node.ready();
    server.until_diagnosed("no problems");
}

#[test]
#[ignore = "needs promtool and a C compiler"]
fn slow_disks_are_reported_where_they_are_and_slow_commands_where_the_client_is() {
    let mut all = servers([PRIMARY; 3]);
    all.iter_mut().for_each(preload_slow_sync);
    all.sort_by_key(|it| it.metric("headcount_primary"));
    // With two slow disks, every majority has one.
    let [healthy, follower, leader] = &all;
    for server in [follower, leader] {
        fs::write(server.path("slow"), "").unwrap();
    }
    let write = |server: &Server| (0..4).for_each(|_| drop(server.call("INCR gold")));
    let before = scrape(healthy);
    for server in [leader, healthy] {
        until_fires_under_load(server, "CommandsSlow", || write(server));
    }
    until_fires_under_load(healthy, "CommandsSlow", || {
        drop(crate::cli::ask::ask(
            &healthy.node,
            &["ATOMIC", "INCR", "gold"],
        ));
    });
    assert!(!fires("DiskSlow", &before, &scrape(healthy)));
    until_reported(leader, &["DiskSlow"], "writes in the last minute took");
    assert_eq!(leader.node.log_lines("the disk is slow").len(), 1);
    assert_eq!(leader.get("/ready").0, 200);
    assert!(leader.slower_than("disk_sync", "0.5") >= 7);
}

#[test]
#[ignore = "needs promtool"]
fn a_starved_leader_is_replaced_and_its_disk_is_not_blamed() {
    let mut all = servers([PRIMARY; 3]);
    all[0].until_diagnosed("no problems");
    all.sort_by_key(|it| it.metric("headcount_primary"));
    let [healthy, _, leader] = &all;
    let before = scrape(leader);
    for _ in 0..30 {
        leader.node.pause();
        std::thread::sleep(Duration::from_millis(700));
        leader.node.signal(Signal::CONT);
        healthy.call("INCR gold");
    }
    until_reported(healthy, &["NodeSlow"], "its process is starved");
    assert_eq!(leader.metric("headcount_primary"), 0);
    assert!(!fires("DiskSlow", &before, &scrape(leader)));
    assert_eq!(leader.node.log_lines("disk").len(), 0);
}

#[test]
#[ignore = "needs promtool"]
fn a_successor_that_is_starved_too_keeps_the_lead_and_is_overloaded() {
    let all = servers([PRIMARY; 3]);
    all[0].until_diagnosed("no problems");
    // The condition ends with the load, so each scrape follows a pause at once.
    for _ in 0..200 {
        let Some(leader) = all.iter().find(|it| it.metric("headcount_primary") == 1) else {
            std::thread::sleep(Duration::from_millis(100));
            continue;
        };
        leader.node.pause();
        std::thread::sleep(Duration::from_millis(700));
        leader.node.signal(Signal::CONT);
        let metrics = scrape(leader);
        if metrics[r#"headcount_condition{condition="overloaded"}"#] > 0.0 {
            assert!(fires("Overloaded", &metrics, &metrics));
            assert!(!leader.node.log_lines("this node is overloaded").is_empty());
            return;
        }
    }
    panic!("no leader has reported that it is overloaded");
}

#[test]
#[ignore = "needs promtool and namespaces"]
fn low_disk_space_is_reported_while_writes_still_succeed() {
    in_namespaces(|| {
        let [mut a] = servers([""]);
        a.crash();
        let volume = a.path("a").display().to_string();
        shell(&format!("mount -t tmpfs -o size=260m none '{volume}'"));
        a.restart();
        assert!(!fires("DiskSpaceLow", &scrape(&a), &scrape(&a)));
        a.call(&format!("SET large {}", "x".repeat(3 << 20)));
        until_fires_under_load(&a, "DiskSpaceLow", || {});
        assert_eq!(a.call("SAVE"), "+OK");
        shell(&format!("umount --lazy '{volume}'"));
    });
}

#[test]
#[ignore = "needs promtool"]
fn memory_outside_the_data_is_reported() {
    let [idle] = servers([""]);
    let limit = (idle.metric("headcount_resident_memory_bytes") + (16 << 20)) / 3;
    let [a] = servers([&format!("limits.max_memory_bytes = {limit}")]);
    assert!(!fires("ResidentMemoryHigh", &scrape(&a), &scrape(&a)));
    let write = format!("SET large {}", "x".repeat(1 << 20));
    let _open_transactions = [(); 32].map(|()| {
        let mut client = a.connect();
        client.call("MULTI");
        client.call(&write);
        client
    });
    until_fires_under_load(&a, "ResidentMemoryHigh", || {});
    assert!(!fires("MemoryHigh", &scrape(&a), &scrape(&a)));
}

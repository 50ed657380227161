//! The alerting rules, evaluated by `promtool` on metrics that are recorded during real faults.
//!
//! - `promtool`: the harness; this file: outages
//! - `clients`: nodes that turn clients away; `resources`: disks and memory; `restarts`: restarts
//!   and elections

mod clients;
mod promtool;
mod resources;
mod restarts;

use std::fs;
use std::time::Duration;

use self::promtool::{RULES, Recording, Scrape, fires, firing, scrape};
use crate::membership::keys::keygen;
use crate::namespaces::{in_namespaces, shell};
use crate::process::Plan;
use crate::redis_cluster::{FIXED_VOTERS, PRIMARY, Server};
use crate::wait::blocking_until;

/// Servers that notice an outage after the default times, for which the rules are written.
fn servers<const N: usize>(settings: [&str; N]) -> [Server; N] {
    let timers = "detection_time = '3s'\njoin_timeout = '10s'\nlimits.home_wait = '10s'";
    let settings = settings.map(|it| format!("{timers}\n{it}"));
    crate::redis_cluster::servers(settings.each_ref().map(String::as_str))
}

#[track_caller]
fn until_fires_under_load(server: &Server, alert: &str, mut load: impl FnMut()) {
    blocking_until(alert, || {
        let before = scrape(server);
        load();
        std::thread::sleep(Duration::from_millis(500));
        fires(alert, &before, &scrape(server))
    });
}

#[track_caller]
fn until_reported(server: &Server, alerts: &[&str], diagnosis: &str) {
    for alert in alerts {
        until_fires_under_load(server, alert, || {});
    }
    server.until_diagnosed(diagnosis);
}

#[test]
fn each_rule_has_a_test() {
    let tests = [
        include_str!("mod.rs"),
        include_str!("clients.rs"),
        include_str!("resources.rs"),
        include_str!("restarts.rs"),
    ]
    .concat();
    for name in fs::read_to_string(RULES)
        .unwrap()
        .lines()
        .filter_map(|it| it.split_once("alert: Headcount"))
    {
        assert!(tests.contains(&format!("\"{}\"", name.1)), "{}", name.1);
    }
}

#[test]
#[ignore = "needs promtool"]
fn a_healthy_cluster_is_quiet_and_each_crash_is_reported() {
    let [mut a, mut b, mut c] = servers([FIXED_VOTERS; 3]);
    a.until_diagnosed("no problems");
    let healthy = scrape(&a);
    a.tool_succeeds("backup copy", "verified");
    blocking_until("no alert fires", || {
        firing(&healthy, &scrape(&a)).is_empty()
    });
    c.crash();
    until_reported(&a, &["MemberDown", "NodesMissing"], "nodes are missing: c");
    b.crash();
    until_reported(&a, &["NoMajority", "Alone"], "no majority");
    let fail = |count| {
        for _ in 0..count {
            assert!(a.call("INCR n").starts_with("-TRYAGAIN"));
        }
    };
    until_fires_under_load(&a, "AtomicCommandsFailing", || fail(3));
    for (count, minutes_apart) in [(1, 4), (20, 2)] {
        let mut recording = Recording::default();
        for minutes in [minutes_apart, minutes_apart, 10] {
            recording.hold(60 * minutes, &[&a]);
            fail(count);
        }
        assert!(!recording.fired().contains("AtomicCommandsFailing"));
    }
    a.crash();
    assert!(fires("NoNodes", &healthy, &Scrape::new()));
    a.node = a.node.plan.spawn();
    a.node.logs("is waiting for more nodes");
    until_reported(&a, &["NotReady"], "is waiting for more nodes");

    // Only a bug makes replicas differ or stalls the log, so these metrics are edited.
    let mut edited = healthy.clone();
    *edited.get_mut("headcount_differing_rows_total").unwrap() += 1.0;
    assert!(fires("ReplicasDiffered", &healthy, &edited));
    let stalled = r#"headcount_condition{condition="log_stalled"}"#;
    *edited.get_mut(stalled).unwrap() = 1.0;
    assert!(fires("LogStalled", &healthy, &edited));
}

#[test]
#[ignore = "needs promtool"]
fn full_memory_is_reported() {
    let [a] = servers(["limits.max_memory_bytes = '1MiB'"]);
    a.call(&format!("SET first {}", "x".repeat(900_000)));
    until_reported(&a, &["MemoryHigh"], "over 80 %");
    a.call(&format!("SET second {}", "x".repeat(200_000)));
    until_reported(&a, &["MemoryFull"], "writes fail with OOM");
}

#[test]
#[ignore = "needs promtool"]
fn misconfigured_nodes_are_reported() {
    let [key, other] = [(); 2].map(|()| format!("keys = ['{}']", keygen()));
    let [a, _b] = servers([&format!("{PRIMARY}\n{key}"), &key]);
    until_reported(&a, &["MixedModes"], "local mode");
    let directory = tempfile::tempdir().unwrap();
    let stranger = crate::membership::keys::with_config(
        Plan::new("c").seeds([&a.node.plan]),
        &other,
        &directory,
    );
    until_fires_under_load(&a, "ConnectionsWithoutKey", || _ = stranger.spawn().exit());
    a.until_diagnosed("with another key");
}

#[test]
#[ignore = "needs promtool"]
fn a_seed_that_leads_to_another_cluster_is_reported() {
    let [staging, production, spare] = ["staging", "production", "spare"].map(Plan::new);
    let start = |plan: &Plan, other_seed: &Plan| {
        let mut server = Server::spawn(plan.clone().seeds([plan, other_seed]), "");
        server.node.ready();
        server
    };
    let staging = start(&staging, &production);
    staging.node.pause();
    let _production = start(&production, &spare);
    staging.node.signal(rustix::process::Signal::CONT);
    until_reported(&staging, &["OtherCluster"], "MERGE");
}

#[test]
#[ignore = "needs promtool"]
fn a_node_that_missed_a_key_rotation_is_reported() {
    let (old, file) = (keygen(), tempfile::NamedTempFile::new().unwrap());
    fs::write(&file, &old).unwrap();
    let [a, _b] = servers([
        &format!("keys = ['{old}']"),
        &format!("keys_file = '{}'", file.path().display()),
    ]);
    fs::write(&file, format!("{}\n{old}", keygen())).unwrap();
    until_reported(&a, &["GossipWithWrongKey"], "compare the `keys`");
}

#[test]
#[ignore = "needs promtool"]
fn a_slow_peer_is_reported() {
    let [a, mut b] = crate::redis_cluster::servers([""; 2]);
    b.node.ask("SUBSCRIBE news");
    b.node.pause();
    let message = format!("PUBLISH news {}", "x".repeat(200_000));
    until_fires_under_load(&a, "MessagesDropped", || {
        (0..100).for_each(|_| drop(a.call(&message)));
    });
}

#[test]
#[ignore = "needs promtool and namespaces"]
fn blocked_links_are_reported() {
    in_namespaces(|| {
        let all = servers([PRIMARY; 3]);
        let ports = all
            .each_ref()
            .map(|it| it.node.address().rsplit_once(':').unwrap().1)
            .join(", ");
        shell(&format!(
            "nft 'table ip filter {{ chain input {{ type filter hook input priority 0; tcp dport {{ {ports} }} drop; }}; }}'"
        ));
        for alert in ["LinkDown", "NoPrimary"] {
            until_fires_under_load(&all[2], alert, || {});
        }
        assert_eq!(all[2].get("/ready").0, 503);
    });
}

#[test]
#[ignore = "needs promtool and namespaces"]
fn writes_beyond_the_capacity_of_a_link_are_reported() {
    in_namespaces(|| {
        let all = servers([""; 2]);
        let ports = all
            .each_ref()
            .map(|it| it.node.address().rsplit_once(':').unwrap().1)
            .join(", ");
        let [writer, reader] = &all;
        shell("ip link set lo mtu 1500 gso_max_segs 1");
        // Either node may have opened the link. Small packets, such as the doctor's, are not limited.
        for end in ["sport", "dport"] {
            shell(&format!(
                "nft 'table ip filter {{ chain input {{ type filter hook input priority 0; \
                 tcp {end} {{ {ports} }} meta length > 1400 limit rate over 100 kbytes/second drop; }}; }}'"
            ));
        }
        let write = format!("SET room {}", "x".repeat(20_000));
        for alert in ["ReplicationLag", "LinkSaturated"] {
            until_fires_under_load(reader, alert, || {
                (0..15).for_each(|_| drop(writer.call(&write)));
            });
        }
        reader.until_diagnosed("writes exceed the capacity");
        assert_eq!(reader.get("/ready").0, 200);
        assert_eq!(writer.metric("headcount_replication_lag_seconds"), 0);
        for server in &all {
            assert_eq!(server.node.log_lines("is not responding;").len(), 0);
        }
    });
}

#[test]
#[ignore = "needs promtool"]
fn expired_keys_that_a_minority_keeps_are_reported() {
    let [a, b, c] = servers([""; 3]);
    a.call("SETEX session 5 alice");
    b.node.pause();
    c.node.pause();
    until_reported(&a, &["ExpirySuspended"], "may have renewed them: b, c");
}

#[test]
#[ignore = "needs promtool and namespaces"]
fn a_full_disk_is_reported() {
    in_namespaces(|| {
        let [mut a] = servers([""]);
        a.crash();
        let volume = a.path("a");
        shell(&format!(
            "mount -t tmpfs -o size=1m none '{}'",
            volume.display()
        ));
        a.restart();
        a.call(&format!("SET large {}", "x".repeat(2 << 20)));
        until_reported(&a, &["DiskBehind"], "the disk is full");
        shell(&format!("umount --lazy '{}'", volume.display()));
    });
}

#[test]
#[ignore = "needs promtool and namespaces"]
fn a_voter_with_a_full_disk_is_reported_and_not_ready() {
    in_namespaces(|| {
        let [mut a, b, _c] = servers([PRIMARY; 3]);
        a.crash();
        let volume = a.path("a").display().to_string();
        shell(&format!("mount -t tmpfs -o size=1m none '{volume}'"));
        a.restart();
        a.until_diagnosed("no problems");
        fs::write(a.path("a/other"), vec![0; 2 << 20]).unwrap_err();
        until_reported(&a, &["DiskFull", "NotVoting"], "this voter cannot vote");
        assert_eq!([&a, &b].map(|it| it.get("/ready").0), [503, 200]);
        fs::remove_file(a.path("a/other")).unwrap();
        blocking_until("it is ready", || a.get("/ready").0 == 200);
        shell(&format!("umount --lazy '{volume}'"));
    });
}

#[test]
#[ignore = "needs promtool"]
fn the_loss_of_one_of_two_clusters_is_reported() {
    let [a] = servers([""]);
    let mut other = Server::spawn(Plan::new("b").cluster("other"), "");
    let mut recording = Recording::default();
    recording.hold(300, &[&a, &other]);
    assert!(!recording.fired().contains("NoNodes"));
    other.crash();
    recording.hold(120, &[&a]);
    assert!(recording.fired().contains("NoNodes"));
}

#[test]
#[ignore = "needs promtool"]
fn the_scrape_settings_are_valid() {
    let text = fs::read_to_string(RULES.replace("alerts.yaml", "prometheus.yaml")).unwrap();
    let mut settings: serde_yaml_ng::Value = serde_yaml_ng::from_str(&text).unwrap();
    // Debian builds Prometheus without it.
    let job = settings["scrape_configs"][0].as_mapping_mut().unwrap();
    job.remove("kubernetes_sd_configs").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    serde_yaml_ng::to_writer(&file, &settings).unwrap();
    shell(&format!(
        "promtool check config --syntax-only '{}'",
        file.path().display()
    ));
}

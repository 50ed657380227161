//! The alerting rules, evaluated by `promtool` on metrics that are recorded during real faults.
//!
//! Two scrapes are extended to twenty minutes: a gauge keeps its value, and a counter its rate.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::keys::keygen;
use crate::process::Plan;
use crate::redis_cluster::{MAJORITY, PRIMARY, Server, servers};
use crate::wait::blocking_until;

const RULES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../examples/deploy/alerts.yaml"
);

type Scrape = BTreeMap<String, f64>;

fn scrape(server: &Server) -> Scrape {
    let text = server.get("/metrics").1;
    let samples = text
        .lines()
        .filter(|it| it.starts_with("headcount_"))
        .filter_map(|it| it.rsplit_once(' '));
    samples
        .map(|(series, value)| (series.to_owned(), value.parse().unwrap()))
        .collect()
}

/// Whether an alert fires whose name, without its prefix, matches the regular expression.
fn fires(alert: &str, before: &Scrape, after: &Scrape) -> bool {
    let series = after
        .iter()
        .filter(|it| it.1.is_finite())
        .map(|(series, value)| {
            let earlier = before
                .get(series)
                .filter(|_| series.contains("_total"))
                .unwrap_or(value);
            json!({ "series": series, "values": format!("{value}+{}x20", value - earlier) })
        });
    let query = format!(r#"ALERTS{{alertstate="firing", alertname=~"Headcount{alert}"}}"#);
    let case = json!({
        "interval": "1m",
        "input_series": series.collect::<Vec<_>>(),
        "promql_expr_test": [{ "expr": query, "eval_time": "20m", "exp_samples": [] }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &file,
        json!({ "rule_files": [RULES], "tests": [case] }).to_string(),
    )
    .unwrap();
    let output = Command::new("promtool")
        .args(["test", "rules"])
        .arg(file.path())
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() || text.contains("got: {"), "{text}");
    !output.status.success()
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

fn shell(script: &str) {
    assert!(
        Command::new("sh")
            .args(["-ec", script])
            .status()
            .unwrap()
            .success(),
        "{script}"
    );
}

/// Runs the current test again in network and mount namespaces of its own, where it calls `test`.
fn in_namespaces(test: impl FnOnce()) {
    const MARKER: &str = "IS_IN_NAMESPACES";
    if std::env::var_os(MARKER).is_some() {
        shell("ip link set lo up");
        return test();
    }
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net", "--mount"])
        .arg(std::env::current_exe().unwrap());
    command.args([
        "--ignored",
        "--exact",
        std::thread::current().name().unwrap(),
    ]);
    let output = String::from_utf8(command.env(MARKER, "1").output().unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
}

#[test]
fn each_rule_has_a_test() {
    for name in fs::read_to_string(RULES)
        .unwrap()
        .lines()
        .filter_map(|it| it.split_once("alert: Headcount"))
    {
        assert!(
            include_str!("alerts.rs").contains(&format!("\"{}\"", name.1)),
            "{}",
            name.1
        );
    }
}

#[test]
#[ignore = "needs promtool"]
fn a_healthy_cluster_is_quiet_and_each_crash_is_reported() {
    let [mut a, mut b, mut c] = servers([MAJORITY; 3]);
    a.until_diagnosed("no problems");
    let healthy = scrape(&a);
    a.tool_succeeds("backup copy", "verified");
    blocking_until("no alert fires", || !fires(".*", &healthy, &scrape(&a)));
    c.crash();
    until_reported(&a, &["MemberDown", "NodesMissing"], "nodes are missing: c");
    b.crash();
    until_reported(&a, &["NoMajority", "Alone"], "no majority");
    until_fires_under_load(&a, "AtomicCommandsFailing", || {
        drop(crate::ask::ask(&a.node, &["HOMED", "INCR", "n"]));
    });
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
    let stranger =
        crate::keys::with_config(Plan::new("c").seeds([&a.node.plan]), &other, &directory);
    until_fires_under_load(&a, "ConnectionsWithoutKey", || _ = stranger.spawn().exit());
    a.until_diagnosed("with another key");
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
    let [a, mut b] = servers(["detection_time = '20s'"; 2]);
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
        let [mut a, b, _c] = servers([MAJORITY; 3]);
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

//! The settings, flags and commands that the release added.

use headcount::config::{Config, Layers};

use super::{builder, run_tool, start, stored};
use crate::process::{Plan, program};

const FILE: &str = r#"
cluster_size = 3
zone = "eu/a"
limits.max_atomic_calls = 500
resp.advertise = "127.0.0.1:6380"
"#;

const VARIABLES: [(&str, &str); 4] = [
    ("HEADCOUNT_CLUSTER_SIZE", "3"),
    ("HEADCOUNT_ZONE", "eu/a"),
    ("HEADCOUNT_LIMITS_MAX_ATOMIC_CALLS", "500"),
    ("HEADCOUNT_RESP_ADVERTISE", "127.0.0.1:6380"),
];

#[cfg(feature = "resp")]
#[test]
fn a_file_and_variables_mean_what_they_meant() {
    let mut meant = Config::default();
    meant.fleet_size = 3;
    meant.zone = Some("eu/a".into());
    meant.limits.max_homed_calls = 500;
    meant.resp.advertise = Some("127.0.0.1:6380".into());
    let variables = VARIABLES.map(|(name, value)| (name.into(), value.into()));
    assert_eq!(Layers::new().environment(variables).unwrap().finish(), Ok(meant.clone()));
    assert_eq!(Layers::new().text("settings.toml", FILE).unwrap().finish(), Ok(meant));
}

#[test]
fn the_doctor_fails_when_no_node_responds() {
    let node = Plan::new("a").cluster("headcount").flags(&["--zone", "eu/a", "--cluster-size", "1"]).start();
    let doctor = |address: &str| program().args(["doctor", address]).output().unwrap().status.code();
    assert_eq!(doctor(node.address()), Some(0));
    assert_eq!(doctor(&node.kill().address), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_replaces_and_deletes_the_keys_with_a_prefix() {
    let (directory, node) = (tempfile::tempdir().unwrap(), start(builder("a")).await);
    let (file, presence) = (format!("{}/backup", directory.path().display()), node.immediate());
    presence.set("player:ann", "old").unwrap();
    assert_eq!(run_tool(&["backup", &file, "--replace"], &node), Some(0));
    assert_eq!(run_tool(&["backup", &file], &node), Some(1));
    assert!(program().args(["restore", &file, "--dry-run"]).output().unwrap().status.success());

    let keys = ["player:ann", "player:bob", "motd"];
    keys.map(|key| presence.set(key, "new").unwrap());
    assert_eq!(run_tool(&["restore", &file, "--prefix", "player:", "--replace", "--delete"], &node), Some(0));
    assert_eq!(keys.map(|key| presence.get(key).unwrap()), [Some("old".into()), None, Some("new".into())]);
}

#[cfg(all(feature = "redis", feature = "resp"))]
#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_of_the_release_is_exported_to_redis() {
    let server = crate::server::Server::start().await;
    let mut export = program();
    export.args(["export", &format!("redis://127.0.0.1:{}/0", server.port), "--pattern", "player:*", "--replace"]);
    assert!(export.args(["--source-database", "0", "--file"]).arg(stored("backup")).output().unwrap().status.success());
    let mut client = super::client::Client::at(([127, 0, 0, 1], server.port).into()).await;
    client.expect("KEYS * => [player:ann]\nHGET player:ann level => 7").await;
}

#[test]
fn the_cargo_features_exist_and_the_default_ones_are_still_on() {
    let crates: [(&str, &[&str], &[&str]); 2] = [
        (include_str!("../../../Cargo.toml"), &["cli", "http", "metrics", "redis", "resp"], &["lua", "socketioxide"]),
        (include_str!("../../../../simulations/Cargo.toml"), &["cli", "resp"], &[]),
    ];
    for (manifest, defaults, others) in crates {
        let features = &manifest.parse::<toml::Table>().unwrap()["features"];
        assert!(defaults.iter().all(|name| features["default"].as_array().unwrap().contains(&(*name).into())));
        assert!(others.iter().all(|name| features.get(name).is_some()));
    }
}

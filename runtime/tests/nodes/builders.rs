//! A builder that discards earlier settings, or ignores the cluster's variables, warns of them, even
//! in a program without a log.

use std::process::Command;

use headcount::config::{ClusterKey, Layers};
use headcount::{Config, Node, NodeBuilder, block_on};
use headcount_simulations::Simulation;

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

/// Runs the current test again in a process that only calls `build`, and returns its stderr.
fn stderr_of<T>(build: impl FnOnce() -> T) -> String {
    stderr_with(&[], build)
}

fn stderr_with<T>(variables: &[(&str, &str)], build: impl FnOnce() -> T) -> String {
    if std::env::var_os("ONLY_BUILD").is_some() {
        build();
        std::process::exit(0);
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "--nocapture",
            std::thread::current().name().unwrap(),
        ])
        .env("ONLY_BUILD", "1")
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn with_key() -> NodeBuilder {
    Node::builder("a").keys([KEY.parse::<ClusterKey>().unwrap()])
}

#[test]
fn config_names_the_settings_that_it_discards_but_not_their_values() {
    let stderr = stderr_of(|| with_key().cluster_size(3).config(Config::default()));
    assert!(
        stderr.contains("earlier settings: keys, cluster_size."),
        "{stderr}"
    );
    assert!(!stderr.contains(KEY));
}

#[cfg(feature = "cli")]
#[test]
fn a_program_with_a_log_gets_the_warning_there() {
    let stderr = stderr_of(|| {
        tracing_subscriber::fmt()
            .with_writer(std::io::stderr)
            .init();
        let mut earlier = Config::default();
        earlier.limits.max_watches = 10;
        NodeBuilder::from(earlier).config(Config::default())
    });
    assert!(
        stderr.contains("WARN") && stderr.contains("limits.max_watches"),
        "{stderr}"
    );
    assert_eq!(stderr.lines().count(), 1);
}

#[test]
fn builders_are_silent_if_nothing_is_lost() {
    let stderr = stderr_of(|| {
        let mut config = Config::default();
        config.name = Some("from-a-file".to_owned());
        config.set_cluster_size(3);
        config.require_join = true;
        let node = Node::builder("a").cluster_size(3).config(config);
        (node, Simulation::new(1).nodes(2).nodes(5))
    });
    assert_eq!(stderr, "");
}

#[cfg(feature = "redis")]
#[test]
fn the_redis_backend_names_the_settings_that_it_ignores() {
    let stderr = stderr_of(|| with_key().data_dir("data").redis("redis://127.0.0.1"));
    assert!(stderr.contains("no effect: keys, data_dir"), "{stderr}");
}

#[test]
fn a_simulation_warns_when_its_machines_replace_the_seeds() {
    let stderr = stderr_of(|| Simulation::new(1).configure(|it| it.seeds.clear()).nodes(5));
    assert!(stderr.contains("earlier settings: seeds."), "{stderr}");
}

#[test]
fn only_a_node_that_does_not_read_the_environment_warns_of_its_variables() {
    let variables = [("HEADCOUNT_KEYS", KEY), ("HEADCOUNT_CLUSTER", "production")];
    let stderr = stderr_with(&variables, || {
        let layers = Layers::new().environment(std::env::vars_os()).unwrap();
        let reading = Node::builder("a").config(layers.finish().unwrap());
        [reading.cluster("other"), Node::builder("b")]
            .map(|builder| block_on(builder.listen("127.0.0.1:0").start()).unwrap())
    });
    let expected = "ignores HEADCOUNT_CLUSTER, HEADCOUNT_KEYS: its cluster is \"headcount\"";
    assert!(stderr.contains(expected), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
}

//! Settings that would not reach the node stop its start, and those that a backend or a simulation
//! replaces are reported even in a program without a log.

use std::process::Command;

use headcount::config::{ClusterKey, ConfigError, Layers};
use headcount::{AnyNode, Config, Node, NodeBuilder, NodeError, block_on};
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

fn refusal(builder: NodeBuilder) -> ConfigError {
    match block_on(AnyNode::start(builder)) {
        Err(NodeError::Config(error)) => error,
        other => panic!("{other:?}"),
    }
}

fn starts(builder: NodeBuilder) {
    block_on(builder.listen("127.0.0.1:0").start())
        .unwrap()
        .kill();
}

#[test]
fn a_late_config_stops_the_start_and_names_the_settings_but_not_their_values() {
    let late = with_key().cluster_size(3).config(Config::default());
    for builder in [late.clone(), late.config(Config::default())] {
        let message = refusal(builder.listen("127.0.0.1:0")).to_string();
        let expected = "earlier settings: keys, cluster_size.";
        assert!(
            message.contains(expected) && !message.contains(KEY),
            "{message}"
        );
    }
}

#[test]
fn a_node_that_advertises_a_network_address_needs_a_key_which_the_builder_can_add() {
    let layers = Layers::new().text("h.toml", "advertise = '192.0.2.1'\nlisten = '127.0.0.1:0'");
    let builder = NodeBuilder::from(layers.unwrap().finish().unwrap());
    let error = refusal(builder.clone());
    assert!(matches!(error, ConfigError::NoKey { .. }), "{error}");
    assert!(error.to_string().contains("`NodeBuilder::keys`"), "{error}");
    starts(builder.clone().keys([KEY.parse().unwrap()]));
    starts(builder.require_key(false));
}

#[test]
fn builders_are_silent_if_nothing_is_lost() {
    let stderr = stderr_of(|| {
        let mut config = Config::default();
        config.name = Some("from-a-file".to_owned());
        config.set_cluster_size(3);
        config.require_join = true;
        let node = Node::builder("a").cluster_size(3).config(config);
        starts(node.clone().cluster_size(0).require_join(false));
        (node, Simulation::new(1).nodes(2).nodes(5))
    });
    assert_eq!(stderr, "");
}

#[cfg(feature = "redis")]
#[test]
fn the_redis_backend_names_the_settings_that_it_ignores() {
    let stderr = stderr_of(|| with_key().cluster_size(3).redis("redis://127.0.0.1"));
    assert!(stderr.contains("no effect: keys, cluster_size"), "{stderr}");
}

#[test]
fn a_simulation_warns_when_its_machines_replace_the_seeds() {
    let stderr = stderr_of(|| Simulation::new(1).configure(|it| it.seeds.clear()).nodes(5));
    assert!(stderr.contains("earlier settings: seeds."), "{stderr}");
}

#[test]
fn variables_stop_the_start_unless_the_program_reads_or_ignores_them() {
    let variables = [("HEADCOUNT_KEYS", KEY), ("HEADCOUNT_ZONE", "eu/a")];
    let stderr = stderr_with(&variables, || {
        let layers = Layers::new().environment(std::env::vars_os()).unwrap();
        starts(
            Node::builder("a")
                .config(layers.finish().unwrap())
                .zone("b"),
        );
        starts(
            Node::builder("b")
                .ignore_environment()
                .config(Config::default()),
        );
        starts(with_key().zone("eu/a"));
        let mut on_redis = Config::default();
        on_redis.redis.url = cfg!(feature = "redis").then(|| "redis://127.0.0.1:1".to_owned());
        for builder in [Node::builder("c").listen("127.0.0.1:0"), on_redis.into()] {
            let message = refusal(builder).to_string();
            let expected = "would ignore HEADCOUNT_KEYS, HEADCOUNT_ZONE. ";
            assert!(
                message.contains(expected) && !message.contains(KEY),
                "{message}"
            );
        }
    });
    assert_eq!(stderr, "");
}

//! Every setting, from a file and from the environment: what it means to the library, and that the program takes it.

use std::time::Duration;

use headcount::HomeRequires;
use headcount::config::{Config, Layers};

use crate::process::{Node, Plan, program};

const FILE: &str = include_str!("settings.toml");
const ENVIRONMENT: &str = include_str!("settings.env");

/// What both say.
fn meant() -> Config {
    // The manual has this limit only as a setting, not as a field.
    let mut config = Layers::new().text("settings.toml", "limits.max_atomic_calls = 20_000").unwrap().finish().unwrap();
    config.name = Some("game-1".to_owned());
    config.cluster = "arena".to_owned();
    config.listen = "0.0.0.0:7946".to_owned();
    config.advertise = Some("10.0.0.1:7946".to_owned());
    config.seeds = vec!["10.0.0.2:7946".to_owned(), "game-3.internal:7946".to_owned()];
    config.join_timeout = Duration::from_secs(10);
    config.require_join = false;
    config.gossip_interval = Duration::from_millis(200);
    config.detection_time = Duration::from_secs(3);
    config.grace = Duration::from_secs(600);
    config.home_requires = HomeRequires::Any;
    config.redis.url = None;
    config.redis.key_prefix = String::new();
    config.redis.lease = Duration::from_secs(10);
    config.redis.wait_for_redis = Duration::ZERO;
    config.redis.connect_timeout = Duration::from_secs(5);
    config.redis.command_timeout = Duration::from_secs(2);
    config.redis.root_certificates = Some("ca.pem".to_owned());
    config.limits.max_key_bytes = 8 << 10;
    config.limits.max_topic_bytes = 2 << 10;
    config.limits.max_value_bytes = 2 << 20;
    config.limits.max_message_bytes = 2 << 20;
    config.limits.max_arguments = 20_000;
    config.limits.max_command_bytes = 3 << 20;
    config.limits.max_subscriptions = 2_000_000;
    config.limits.subscriber_queue = 2048;
    config.limits.max_watches = 200_000;
    config.limits.watcher_queue = 4096;
    config.limits.peer_queue_bytes = 32 << 20;
    config.limits.max_memory_bytes = 1 << 30;
    config.limits.oplog_bytes = 128 << 20;
    config.limits.snapshot_bytes = 2 << 30;
    config.limits.max_clock_skew = Duration::from_secs(120);
    config.limits.max_blocked_pops = 30_000;
    config.limits.home_wait = Duration::from_secs(90);
    config.limits.subscribe_wait = Duration::from_millis(500);
    config
}

fn environment() -> impl Iterator<Item = (&'static str, &'static str)> {
    ENVIRONMENT.lines().map(|line| line.split_once('=').unwrap())
}

#[test]
fn a_file_means_what_it_meant() {
    let with_certificates = FILE.replace("# root_certificates", "root_certificates");
    assert_eq!(Layers::new().text("settings.toml", &with_certificates).unwrap().finish(), Ok(meant()));
}

#[test]
fn variables_mean_what_they_meant() {
    let variables = environment().map(|(name, value)| (name.into(), value.into()));
    assert_eq!(Layers::new().environment(variables).unwrap().finish(), Ok(meant()));
}

/// Flags are above both, so that the node meets nobody at the addresses of the README.
#[test]
fn the_program_starts_with_the_file_and_with_the_variables() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("settings.toml");
    std::fs::write(&file, FILE).unwrap();
    for with_file in [true, false] {
        let plan = Plan::new("game-1");
        let mut command = program();
        command.args(["node", "--listen", &plan.address, "--advertise", &plan.address, "--seeds", ""]);
        if with_file {
            command.env("HEADCOUNT_CONFIG", &file).env("HEADCOUNT_LOG", "warn")
        } else {
            command.envs(environment())
        };
        let ready = format!("ready game-1 {} cluster=arena members=1 by=first", plan.address);
        let mut node = Node::spawn(plan, command);
        assert_eq!(node.ready(), ready);
        assert!(node.ask("STATS").contains(&"memory_limit:1073741824".to_owned()));
    }
}

#[test]
fn the_variables_of_a_kubernetes_service_are_ignored() {
    let read = |variables: &[(&str, &str)]| {
        let variables = variables
            .iter()
            .map(|(name, value)| (name.into(), value.into()));
        Layers::new()
            .environment(variables)
            .unwrap()
            .finish()
            .unwrap()
    };
    let variables = [
        ("HEADCOUNT_NAME", "a"),
        ("HEADCOUNT_SERVICE_HOST", "127.0.0.1"),
        ("HEADCOUNT_SERVICE_PORT", "7946"),
        ("HEADCOUNT_PORT_7946_TCP_PROTO", "tcp"),
        ("HEADCOUNT_REDIS_PORT", "tcp://127.0.0.1:6379"),
    ];
    assert_eq!(read(&variables), read(&variables[..1]));
}

#[cfg(feature = "resp")]
mod redis_port {
    use headcount::config::RespMode;

    use super::{Config, Duration, Layers};

    const FILE: &str = r#"
    client_grace = "7s"

    [resp]
    mode = "primary"
    script_timeout = "250ms"
    liveness_timeout = "1m"
    max_owned_entries = 500
    max_presence_subscriptions = 20
    "#;

    const VARIABLES: [(&str, &str); 6] = [
        ("HEADCOUNT_CLIENT_GRACE", "7s"),
        ("HEADCOUNT_RESP_MODE", "primary"),
        ("HEADCOUNT_RESP_SCRIPT_TIMEOUT", "250ms"),
        ("HEADCOUNT_RESP_LIVENESS_TIMEOUT", "1m"),
        ("HEADCOUNT_RESP_MAX_OWNED_ENTRIES", "500"),
        ("HEADCOUNT_RESP_MAX_PRESENCE_SUBSCRIPTIONS", "20"),
    ];

    #[test]
    fn a_file_and_variables_mean_what_they_meant() {
        let mut meant = Config::default();
        assert_eq!(meant.resp.mode, RespMode::Primary);
        meant.client_grace = Duration::from_secs(7);
        meant.resp.mode = RespMode::Primary;
        meant.resp.script_timeout = Duration::from_millis(250);
        meant.resp.liveness_timeout = Duration::from_secs(60);
        meant.resp.max_owned_entries = 500;
        meant.resp.max_presence_subscriptions = 20;
        let variables = VARIABLES.map(|(name, value)| (name.into(), value.into()));
        assert_eq!(Layers::new().environment(variables).unwrap().finish(), Ok(meant.clone()));
        assert_eq!(Layers::new().text("settings.toml", FILE).unwrap().finish(), Ok(meant));
    }
}

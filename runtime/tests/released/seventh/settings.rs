//! The settings and flags that the release added.

use headcount::config::{Config, Layers};
use headcount::rooms::SocketEvent;

use super::{builder, in_time, start};

const FILE: &str = r#"
backend = "redis"
limits.max_subscriber_memory_bytes = "64MiB"

[redis]
sentinels = ["127.0.0.1:26379", "127.0.0.1:26380"]
primary_name = "game"
client_certificate = "client.pem"
client_key = "client.key"
"#;

const VARIABLES: [(&str, &str); 6] = [
    ("HEADCOUNT_BACKEND", "redis"),
    ("HEADCOUNT_LIMITS_MAX_SUBSCRIBER_MEMORY_BYTES", "64MiB"),
    (
        "HEADCOUNT_REDIS_SENTINELS",
        "127.0.0.1:26379,127.0.0.1:26380",
    ),
    ("HEADCOUNT_REDIS_PRIMARY_NAME", "game"),
    ("HEADCOUNT_REDIS_CLIENT_CERTIFICATE", "client.pem"),
    ("HEADCOUNT_REDIS_CLIENT_KEY", "client.key"),
];

fn from_variables(variables: &[(&str, &str)]) -> Config {
    let variables = variables
        .iter()
        .map(|(name, value)| (name.into(), value.into()));
    Layers::new()
        .environment(variables)
        .unwrap()
        .finish()
        .unwrap()
}

#[test]
fn a_file_and_variables_mean_what_they_meant() {
    let config = Layers::new()
        .text("settings.toml", FILE)
        .unwrap()
        .finish()
        .unwrap();
    assert_eq!(config.limits.max_subscriber_memory_bytes, 64 << 20);
    assert_eq!(
        config.redis.sentinels,
        ["127.0.0.1:26379", "127.0.0.1:26380"]
    );
    assert_eq!(config.redis.primary_name, "game");
    assert_eq!(
        config.redis.client_certificate.as_deref(),
        Some("client.pem")
    );
    assert_eq!(config.redis.client_key.as_deref(), Some("client.key"));
    assert_eq!(from_variables(&VARIABLES), config);
    assert_eq!(Config::default().redis.primary_name, "mymaster");
}

#[cfg(feature = "redis")]
#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_valkey_url_and_a_sentinel_lead_to_the_same_presences() {
    use headcount::node::AnyNode;

    use crate::server::Server;

    let primary = Server::start().await;
    let sentinel = Server::start_sentinel(&primary).await;
    let url = format!("valkey://127.0.0.1:{}", primary.port);
    let address = format!("127.0.0.1:{}", sentinel.port);
    let mut nodes = Vec::new();
    for variables in [
        &[("HEADCOUNT_BACKEND", &*url)][..],
        &[
            ("HEADCOUNT_BACKEND", "redis"),
            ("HEADCOUNT_REDIS_SENTINELS", &address),
            ("HEADCOUNT_REDIS_PRIMARY_NAME", "game"),
        ],
    ] {
        let mut config = from_variables(variables);
        config.redis.connect_timeout = super::TIMEOUT;
        config.redis.command_timeout = super::TIMEOUT;
        config.redis.lease = 10 * super::TIMEOUT;
        let node = AnyNode::start(config).await.unwrap();
        node.ready().await.unwrap();
        assert!(node.cluster().is_none());
        nodes.push(node);
    }
    let _ann = nodes[0]
        .presence()
        .track("lobby", "ann", "level 7")
        .await
        .unwrap();
    let sessions = nodes[1]
        .presence()
        .presences_of("lobby", "ann")
        .await
        .unwrap();
    assert_eq!(sessions[0].meta, "level 7");
    assert_eq!(
        nodes[1]
            .presence()
            .presence_count("lobby")
            .await
            .unwrap()
            .players,
        1
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cli_emits_to_one_application() {
    let node = start(builder("a")).await;
    let rooms = node.application_rooms("shop", "/").await.unwrap();
    let mut ann = rooms.connect("ann", "").await.unwrap();
    let mut emit = crate::process::program();
    emit.args(["emit", "--connect", &node.me().addr.to_string()]);
    let output = emit
        .args(["--application", "shop", "sale"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let event = in_time(ann.recv()).await;
    assert!(
        matches!(&event, Some(SocketEvent::Packet(it)) if it.payload == "sale"),
        "{event:?}"
    );
}

//! The settings, flags and console commands that the release added.

use std::time::Duration;

use headcount::config::{Config, Layers};
use headcount::{RemoteConsole, RespMode};

use super::battle::Battle;
use super::{builder, start, until};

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

#[cfg(feature = "resp")]
#[test]
fn a_file_and_variables_mean_what_they_meant() {
    let mut meant = Config::default();
    assert_eq!(meant.resp.mode, RespMode::Local);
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

#[cfg(feature = "resp")]
#[tokio::test]
async fn the_program_starts_in_primary_mode_and_its_console_runs_redis_commands() {
    let flags = ["--resp-listen", "127.0.0.1:0", "--resp-mode", "primary"];
    let mut node = crate::process::Plan::new("a").flags(&flags).spawn();
    let address = node.ready().split_whitespace().find_map(|word| word.strip_prefix("resp=")?.parse().ok()).unwrap();
    super::client::Client::at(address).await.expect("SET old 1 => +OK\nRENAME old new => +OK").await;
    assert_eq!(node.ask("MGET new old"), ["1) \"1\"", "2) (nil)"]);
    assert_eq!(node.ask("ZADD laps 61.25 ann"), ["(integer) 1"]);
    assert_eq!(node.ask("KEYS la*"), ["1) \"laps\""]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_lists_hosts_and_failed_actors() {
    let node = start(builder("a")).await;
    let _hosting = node.actors::<Battle>("battle").capacity(5).host().await.unwrap();
    let console = RemoteConsole::connect("headcount", None, [node.me().addr.to_string()]).await.unwrap();
    let has_row = async |command: &str, row: &[&str]| {
        console.ask(command).await.unwrap().lines().any(|line| Vec::from_iter(line.split_whitespace()).starts_with(row))
    };
    until("the host is listed", async || has_row("ACTORS", &["battle", "a", "0", "5", "accepting"]).await).await;
    assert!(has_row("ACTORS", &["KIND", "HOST", "ACTORS", "CAPACITY", "STATE"]).await);
    assert!(has_row("ACTORS FAILED", &["KIND", "ID", "HOST", "REASON"]).await);
    for command in ["ACTORS RESTART battle", "ACTORS RESTART battle none", "ACTORS DISCARD battle none"] {
        assert!(has_row(command, &["(integer)", "0"]).await, "{command}");
    }
}

#[cfg(all(feature = "redis", feature = "resp"))]
#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_copies_fractional_scores_into_a_chosen_database() {
    use headcount::{Import, ImportRefusal, ImportRefusedKeys};
    let _: fn(Import, u8) -> Option<Import> = Import::target_database;
    let (server, node) = (crate::server::Server::start().await, start(builder("a").resp("127.0.0.1:0")).await);
    server.other(&["ZADD", "laps", "61.25", "ann"]).await;
    let mut import = crate::process::program();
    import.args(["import", &format!("redis://127.0.0.1:{}/0", server.port), "--sorted-sets", "--target-database", "3"]);
    import.args(["--listen", "127.0.0.1:0", "--seeds", &node.me().addr.to_string(), "--join-timeout", "60s"]);
    assert_eq!(import.output().unwrap().status.code(), Some(0));
    let mut client = super::client::Client::of(&node).await;
    client.expect("EXISTS laps => :0\nSELECT 3 => +OK\nZSCORE laps ann => 61.25").await;
}

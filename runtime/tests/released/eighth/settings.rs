//! The values of settings and flags that the release added.

use std::net::Ipv4Addr;

use headcount::config::Layers;

use super::{builder, start};
use crate::process::Plan;

#[tokio::test]
async fn advertise_takes_a_description_of_an_address() {
    let interface = if cfg!(target_os = "linux") {
        "lo"
    } else {
        "lo0"
    };
    let mut descriptions = vec!["auto", "127.0.0.1/32", "localhost"];
    // An interface with several addresses is ambiguous.
    let addresses = if_addrs::get_if_addrs().unwrap().into_iter();
    if addresses
        .filter(|it| it.name == interface && it.ip().is_ipv4())
        .count()
        == 1
    {
        descriptions.push(interface);
    }
    for description in descriptions {
        let node = start(builder("a").advertise(description)).await;
        assert_eq!(node.me().addr.ip(), Ipv4Addr::LOCALHOST, "{description}");
    }
}

#[test]
fn a_port_may_follow_a_description() {
    let file = "listen = '127.0.0.1:7946'\nadvertise = 'auto:7000'";
    let config = Layers::new()
        .text("settings.toml", file)
        .unwrap()
        .finish()
        .unwrap();
    assert_eq!(
        config.cluster_config().unwrap().advertise.to_string(),
        "127.0.0.1:7000"
    );
}

#[test]
fn the_cli_takes_a_description_and_reports_its_lag() {
    let plan = Plan::new("a").flags(&["--advertise", "auto"]);
    let mut node = plan.spawn();
    let ready = node.ready();
    assert!(
        ready.starts_with(&format!("ready a {} ", plan.address)),
        "{ready}"
    );
    let stats = node.ask("STATS");
    assert!(
        stats.iter().any(|it| it == "replication_lag_seconds:0"),
        "{stats:?}"
    );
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

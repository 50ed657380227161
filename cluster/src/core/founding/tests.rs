use std::time::Duration;

use super::*;
use crate::config::ClusterConfig;
use crate::core::test_network::{BALANCER, TestNetwork, addr, config};

const MINUTE: Duration = Duration::from_mins(1);

fn with_seeds(mut config: ClusterConfig, seeds: &[&str]) -> ClusterConfig {
    config.seeds = seeds.iter().map(ToString::to_string).collect();
    config
}

/// How many of its seeds' machines a node sees and how many there are, if that is too few.
fn shortfall(network: &TestNetwork, host: u8) -> Option<(usize, usize)> {
    match network.obstacles[&host].as_ref()? {
        FoundingObstacle::SeedsMissing(census) => Some((census.present, census.machines())),
        other => panic!("{other}"),
    }
}

#[test]
fn a_lone_node_founds_only_if_most_of_its_seeds_machines_are_its_own() {
    let (laptop, server) = ("127.0.0.1:7946", "10.0.0.1:7946");
    let cases: [(&str, &[&str], _); 14] = [
        (laptop, &[], None),
        (laptop, &["127.0.0.1:7946-7955"], None),
        (laptop, &["127.0.0.1:7946", "127.0.0.2:7947"], None),
        (laptop, &["127.0.0.1:7964"], Some((0, 1))),
        (server, &[], None),
        (server, &["only-me:7946"], None),
        (server, &["own-host-name:7946"], None),
        (server, &["dual-stack:7946"], None),
        (server, &["10.0.0.1:7964"], Some((0, 1))),
        (server, &["10.0.0.1:7946", "10.0.0.2:7946"], Some((1, 2))),
        (
            server,
            &["10.0.0.1:7946-7949", "10.0.0.2:7946-7949"],
            Some((1, 2)),
        ),
        (server, &["three:7946"], Some((1, 3))),
        (server, &["mistyped:7946"], Some((0, 1))),
        (
            server,
            &["only-me:7946", "gone:7946", "gone:7947"],
            Some((1, 2)),
        ),
    ];
    for (listen, seeds, expected) in cases {
        let mut network = TestNetwork::default();
        network.dns.extend(
            [
                ("only-me:7946", vec![addr(1)]),
                ("own-host-name:7946", vec![([127, 0, 1, 1], 7946).into()]),
                (
                    "dual-stack:7946",
                    vec![addr(1), "[fd00::1]:7946".parse().unwrap()],
                ),
                ("three:7946", vec![addr(1), addr(2), addr(3)]),
            ]
            .map(|(name, addrs)| (name.to_owned(), addrs)),
        );
        let config = ClusterConfig::new(NodeId::new("a").unwrap(), listen.parse().unwrap());
        network.start(1, with_seeds(config, seeds));
        network.run(MINUTE);
        assert_eq!(shortfall(&network, 1), expected, "{listen} with {seeds:?}");
    }
}

#[test]
fn the_second_of_three_seeds_ends_the_wait_and_its_loss_renews_it() {
    let mut network = TestNetwork::default();
    network.start(1, config(1, &[1, 2, 3]));
    let text = network.obstacles[&1].as_ref().unwrap().to_string();
    assert!(
        text.ends_with("it sees 1 of 3 (10.0.0.2:7946: connecting timed out; 10.0.0.3:7946: connecting timed out)"),
        "{text}"
    );
    network.start(2, config(2, &[1, 2, 3]));
    network.run(Duration::from_secs(3));
    assert_eq!([1, 2].map(|it| shortfall(&network, it)), [None, None]);
    network.nodes.remove(&2);
    network.run(MINUTE);
    assert_eq!(shortfall(&network, 1), Some((1, 3)));
}

#[test]
fn a_balancer_is_present_only_once_all_of_its_targets_are() {
    let mut network = TestNetwork::default();
    network.targets.extend([1, 2]);
    network.cut_off.insert(2);
    network.start(2, config(2, &[BALANCER]));
    for _ in 0..60 {
        network.run(Duration::from_secs(1));
        assert_eq!(shortfall(&network, 2), Some((0, 1)));
    }
    network.targets.retain(|it| *it == 2);
    network.run(Duration::from_secs(15));
    assert_eq!(shortfall(&network, 2), None);
}

#[test]
fn a_cluster_size_replaces_the_count_of_seeds() {
    let mut network = TestNetwork::default();
    let mut config = config(1, &[1, 2, 3]);
    config.cluster_size = 1;
    network.start(1, config);
    assert_eq!(network.obstacles[&1], None);
}

/// DNS drops the old node when it stops, so the count of seeds alone would let the new one found.
#[test]
fn a_node_that_has_lost_its_ready_seed_waits_for_another_node() {
    let mut network = TestNetwork::default();
    let named = |host| with_seeds(config(host, &[]), &["game:7946"]);
    network.dns.insert("game:7946".into(), vec![addr(1)]);
    network.start(1, named(1));
    network.make_ready(1);
    network
        .dns
        .insert("game:7946".into(), vec![addr(1), addr(2)]);
    network.start(2, named(2));
    network.nodes.remove(&1);
    network.dns.insert("game:7946".into(), vec![addr(2)]);
    network.run(20 * MINUTE);
    let lost = FoundingObstacle::ClusterLost(NodeId::new("n1").unwrap());
    assert_eq!(network.obstacles[&2], Some(lost));

    network
        .dns
        .insert("game:7946".into(), vec![addr(2), addr(3)]);
    network.start(3, named(3));
    network.run(MINUTE);
    assert_eq!(network.obstacles[&2], None);
}

#[test]
fn a_name_that_lists_a_node_only_once_it_is_ready_is_reported() {
    for (is_listed_early, expected) in [(true, None), (false, Some("game:7946".to_owned()))] {
        let mut network = TestNetwork::default();
        let early = [addr(1), addr(2)][..=usize::from(is_listed_early)].to_vec();
        network.dns.insert("game:7946".into(), early);
        network.start(2, with_seeds(config(2, &[]), &["game:7946"]));
        network.make_ready(2);
        network
            .dns
            .insert("game:7946".into(), vec![addr(1), addr(2)]);
        network.run(MINUTE);
        assert_eq!(network.nodes[&2].seed_census().late_name, expected);
    }
}

#[test]
fn a_replacement_whose_first_probe_reaches_itself_outwaits_its_dead_predecessor() {
    let mut network = TestNetwork::default();
    network.targets.extend([1, 3]);
    network.start_cluster(&[1, 3], &[BALANCER]);
    network.nodes.remove(&3);
    network.targets = [1, 2].into();
    let mut replacement = config(2, &[BALANCER]);
    replacement.node = NodeId::new("n3").unwrap();
    network.start(2, replacement);
    network.run(MINUTE);
    assert!(!network.nodes[&2].is_superseded);
    assert_eq!(network.members(1), [2]);
}

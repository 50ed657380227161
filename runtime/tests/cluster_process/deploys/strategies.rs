//! The usual ways to start, replace and stop a cluster, with each kind of seed, and deploys that
//! must halt. No data may be lost, and one cluster must remain.

use super::discovery::{CLUSTER_PORT, Dns, SERVICE};
use super::network::{Network, with_network};
use super::orchestrator::{Orchestrator, Seed};

macro_rules! with_each_seed {
    ($($strategy:ident),*) => {$(
        mod $strategy {
            use super::{Seed, with_network};

            #[test]
            #[ignore = "needs namespaces"]
            fn with_a_static_list() {
                with_network(|network| super::$strategy(network, Seed::List));
            }

            #[test]
            #[ignore = "needs namespaces"]
            fn with_a_dns_name() {
                with_network(|network| super::$strategy(network, Seed::Name));
            }

            #[test]
            #[ignore = "needs namespaces"]
            fn with_a_load_balancer() {
                with_network(|network| super::$strategy(network, Seed::Balancer));
            }
        }
    )*};
}

with_each_seed!(
    a_cold_start_forms_one_cluster,
    a_staggered_cold_start_forms_one_cluster,
    a_rolling_deploy_keeps_the_data,
    a_surge_keeps_the_data,
    a_blue_green_deploy_keeps_the_data,
    a_full_shutdown_keeps_the_data,
    a_full_shutdown_keeps_the_data_under_new_host_names,
    a_deploy_with_a_mistyped_port_halts
);

fn a_cold_start_forms_one_cluster(network: &Network, seed: Seed) {
    Orchestrator::running(network, seed).assert_one_cluster();
}

fn a_staggered_cold_start_forms_one_cluster(network: &Network, seed: Seed) {
    let mut cluster = Orchestrator::new(network, seed);
    cluster.start(1);
    match seed {
        Seed::List => cluster.assert_halts("10.0.0.2:7946"),
        // These lead only to the nodes that have been started.
        Seed::Name | Seed::Balancer => cluster.until_ready(),
    }
    for number in [2, 3] {
        cluster.start(number);
        cluster.until_ready();
    }
    cluster.assert_one_cluster();
}

/// The host on which a stopped node is replaced. Only listed machines keep their addresses.
fn replacement(seed: Seed, number: u8) -> u8 {
    match seed {
        Seed::List => number,
        Seed::Name | Seed::Balancer => number + 10,
    }
}

/// Stops each node, and then starts its replacement.
fn roll(cluster: &mut Orchestrator, numbers: &[u8]) {
    for &number in numbers {
        cluster.stop(&[number]);
        cluster.start(replacement(cluster.seed, number));
        cluster.until_ready();
    }
}

fn a_rolling_deploy_keeps_the_data(network: &Network, seed: Seed) {
    let mut cluster = Orchestrator::running(network, seed);
    roll(&mut cluster, &[1, 2, 3]);
    cluster.assert_one_cluster();
}

/// Replaces the hosts 1 to 3 with 4 to 6. As the manual says, a list names both the old and the new
/// machines meanwhile, and loses the old ones afterwards.
fn move_to_new_hosts(network: &Network, seed: Seed, deploy: impl FnOnce(&mut Orchestrator)) {
    let mut cluster = Orchestrator::running(network, seed);
    cluster.listed = (1..=6).collect();
    deploy(&mut cluster);
    if seed == Seed::List {
        cluster.listed = vec![4, 5, 6];
        roll(&mut cluster, &[4, 5, 6]);
    }
    cluster.assert_one_cluster();
}

fn a_surge_keeps_the_data(network: &Network, seed: Seed) {
    move_to_new_hosts(network, seed, |cluster| {
        for old in 1..=3 {
            cluster.start(old + 3);
            cluster.until_ready();
            cluster.stop(&[old]);
        }
    });
}

fn a_blue_green_deploy_keeps_the_data(network: &Network, seed: Seed) {
    move_to_new_hosts(network, seed, |cluster| {
        for green in 4..=6 {
            cluster.start(green);
        }
        cluster.until_ready();
        cluster.stop(&[1, 2, 3]);
    });
}

fn a_full_shutdown_keeps_the_data(network: &Network, seed: Seed) {
    shut_down_twice(network, seed, |volume, _| format!("host-{volume}"));
}

/// A recreated container has the volume of its predecessor, but another default name.
fn a_full_shutdown_keeps_the_data_under_new_host_names(network: &Network, seed: Seed) {
    shut_down_twice(network, seed, |volume, run| format!("host-{volume}-{run}"));
}

/// The nodes first stop together, and then one at a time.
fn shut_down_twice(network: &Network, seed: Seed, host_name: fn(u8, u8) -> String) {
    let mut cluster = Orchestrator::new(network, seed);
    let number = |volume, run| (0..run).fold(volume, |it, _| replacement(seed, it));
    let start = |cluster: &mut Orchestrator, volume: u8, run| {
        let name = host_name(volume, run);
        cluster.start_with_volume(number(volume, run), &name, &volume.to_string());
    };
    let start_all = |cluster: &mut Orchestrator, run| {
        for volume in 1..=3 {
            start(cluster, volume, run);
        }
        cluster.assert_one_cluster();
    };
    start_all(&mut cluster, 0);
    cluster.stop(&[1, 2, 3]);
    start_all(&mut cluster, 1);
    for volume in 1..=3 {
        cluster.stop(&[number(volume, 1)]);
    }
    // This file lacks the last writes of the other two nodes.
    start(&mut cluster, 1, 2);
    cluster.assert_halts(&match seed {
        Seed::List => "10.0.0.3:7946".to_owned(),
        Seed::Name | Seed::Balancer => host_name(3, 1),
    });
    for volume in [2, 3] {
        start(&mut cluster, volume, 2);
    }
    cluster.assert_one_cluster();
}

fn a_deploy_with_a_mistyped_port_halts(network: &Network, seed: Seed) {
    let mut cluster = Orchestrator::running(network, seed);
    let new = replacement(seed, 1);
    cluster.stop(&[1]);
    cluster.seed_port = 7964;
    cluster.start_named(new, "new-host");
    cluster.assert_halts(":7964");
    cluster.seed_port = CLUSTER_PORT;
    roll(&mut cluster, &[new, 2, 3]);
    cluster.assert_one_cluster();
}

/// The other nodes look for this name at this address, so the node may join them all the same.
#[test]
#[ignore = "needs namespaces"]
fn a_restart_in_place_with_a_mistyped_port_is_reported_and_keeps_the_data() {
    with_network(|network| {
        let mut cluster = Orchestrator::running(network, Seed::List);
        cluster.stop(&[1]);
        cluster.seed_port = 7964;
        cluster.start(1);
        cluster.until_reported(":7964");
        cluster.seed_port = CLUSTER_PORT;
        roll(&mut cluster, &[1]);
        cluster.assert_one_cluster();
    });
}

fn a_deploy_halts_until_dns_works_again(outage: Dns) {
    with_network(|network| {
        let mut cluster = Orchestrator::running(network, Seed::Name);
        network.discovery.set_dns(outage);
        cluster.stop(&[1]);
        cluster.start(4);
        cluster.assert_halts(&format!("{SERVICE}:{CLUSTER_PORT}"));
        network.discovery.set_dns(Dns::Working);
        cluster.until_ready();
        roll(&mut cluster, &[2, 3]);
        cluster.assert_one_cluster();
    });
}

#[test]
#[ignore = "needs namespaces"]
fn a_deploy_halts_while_the_dns_server_fails() {
    a_deploy_halts_until_dns_works_again(Dns::Failing);
}

#[test]
#[ignore = "needs namespaces"]
fn a_deploy_halts_while_the_dns_server_is_silent() {
    a_deploy_halts_until_dns_works_again(Dns::Silent);
}

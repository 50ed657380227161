use super::*;
use crate::core::test_network::{BALANCER, TestNetwork, addr, config};
use crate::founding_obstacle::FoundingObstacle;
use crate::primitives::id::NodeId;

const MINUTE: Duration = Duration::from_mins(1);

const STAGING_SEEDS: &[u8] = &[11, 12, 13];

/// Production has the nodes 1, 2 and 13, although staging still has 13 as a seed. Returns the ids of
/// production and of staging.
fn with_reused_address(network: &mut TestNetwork) -> (ClusterId, ClusterId) {
    let production = network.start_cluster(&[1, 2], &[1, 2]);
    let staging = network.start_cluster(&[11, 12, 13], STAGING_SEEDS);
    network.nodes.remove(&13);
    // It even has the name of staging's former member.
    network.start(13, config(13, &[1, 2]));
    network.make_ready(13);
    network.run(MINUTE);
    (production, staging)
}

/// The settings of a node whose file was written in this cluster, with these seeds.
fn with_file(mut config: ClusterConfig, id: ClusterId, old_seeds: &[u8]) -> ClusterConfig {
    config.stored_identity = Some(StoredIdentity {
        identity: ClusterIdentity::from_iter([id]),
        seed_lists: [hash_list(&self::config(0, old_seeds).seeds)].into(),
    });
    config
}

#[test]
fn a_reused_address_merges_nothing_and_is_reported_on_both_sides() {
    let mut network = TestNetwork::default();
    let (production, staging) = with_reused_address(&mut network);
    assert_eq!([1, 13].map(|it| network.id(it)), [Some(production); 2]);
    assert_eq!([11, 12].map(|it| network.id(it)), [Some(staging); 2]);
    assert_eq!(network.members(13), [1, 2]);
    let others = |host| {
        let others = network.nodes[&host].other_clusters().into_iter();
        others.map(|it| (it.id, it.is_at_seed)).collect::<Vec<_>>()
    };
    assert_eq!(others(11), [(production, true)]);
    assert_eq!(others(13), [(staging, false)]);
}

#[test]
fn a_copy_that_reuses_most_seeds_with_their_node_names_merges_nothing() {
    let mut network = TestNetwork::default();
    let staging = network.start_cluster(&[11, 12, 13], STAGING_SEEDS);
    network.nodes.retain(|host, _| *host == 11);
    network.cut_off.insert(11);
    let production = network.start_cluster(&[1, 12, 13], &[1, 12, 13]);
    network.cut_off.clear();
    network.run(MINUTE);
    assert_ne!(production, staging);
    assert_eq!(
        [11, 12].map(|it| network.id(it)),
        [Some(staging), Some(production)]
    );
    assert_eq!(network.nodes[&11].other_clusters().len(), 1);
}

#[test]
fn two_clusters_whose_stale_seeds_lead_to_each_other_stay_apart() {
    let mut network = TestNetwork::default();
    let production = network.start_cluster(&[1, 2], &[1, 2, 3]);
    let staging = network.start_cluster(&[11, 12], STAGING_SEEDS);
    network.start(13, config(13, &[1, 2, 3]));
    network.start(3, config(3, STAGING_SEEDS));
    network.run(MINUTE);
    assert_eq!([1, 2, 13].map(|it| network.id(it)), [Some(production); 3]);
    assert_eq!([11, 12, 3].map(|it| network.id(it)), [Some(staging); 3]);
}

#[test]
fn a_new_node_whose_seeds_lead_to_two_clusters_joins_only_the_one_with_its_seeds() {
    let mut network = TestNetwork::default();
    let (_, staging) = with_reused_address(&mut network);
    network.start(11, config(11, STAGING_SEEDS));
    network.run(MINUTE);
    assert_eq!(network.id(11), Some(staging));
    assert_eq!(network.members(11), [12]);
    assert_eq!(network.members(13), [1, 2]);
}

#[test]
fn a_new_node_is_no_bridge_between_nodes_without_seeds() {
    let mut network = TestNetwork::default();
    let (older, newer) = (
        network.start_cluster(&[2], &[]),
        network.start_cluster(&[1], &[]),
    );
    network.start(3, config(3, &[1, 2]));
    network.run(MINUTE);
    assert_eq!(
        [1, 2, 3].map(|it| network.id(it)),
        [newer, older, older].map(Some)
    );
    assert_eq!((network.members(3), network.members(1)), (vec![2], vec![]));
}

#[test]
fn a_cold_start_with_a_stale_seed_waits_unless_it_has_its_files() {
    let mut network = TestNetwork::default();
    let (production, staging) = with_reused_address(&mut network);
    let waiting = FoundingObstacle::OtherCluster {
        addr: addr(13),
        id: production,
    };
    for (has_files, id, obstacle) in [(false, None, Some(waiting)), (true, Some(staging), None)] {
        network.nodes.retain(|host, _| ![11, 12].contains(host));
        for host in [11, 12] {
            let new = config(host, STAGING_SEEDS);
            let restored = with_file(new.clone(), staging, STAGING_SEEDS);
            network.start(host, if has_files { restored } else { new });
        }
        network.run(MINUTE);
        assert_eq!((network.id(11), &network.obstacles[&11]), (id, &obstacle));
        assert_eq!(network.members(13), [1, 2]);
    }
}

#[test]
fn a_waiting_node_takes_no_identity_from_a_dialer_with_other_seeds() {
    let mut network = TestNetwork::default();
    network.start_cluster(&[11, 12], STAGING_SEEDS);
    network.start(13, config(13, &[1, 2, 13]));
    network.run(MINUTE);
    assert_eq!((network.id(13), network.members(13)), (None, vec![]));
}

#[test]
fn restarted_seeds_take_the_identity_of_the_nodes_that_find_them() {
    let mut network = TestNetwork::default();
    let id = network.start_cluster(&[1], &[1]);
    network.start(2, config(2, &[1]));
    network.make_ready(2);
    network.start(1, config(1, &[1]));
    network.run(MINUTE);
    assert_eq!((network.id(1), network.members(1)), (Some(id), vec![2]));
}

#[test]
fn a_node_joins_through_any_member_that_most_of_its_seeds_lead_to() {
    let mut network = TestNetwork::default();
    let id = network.start_cluster(&[1, 2], &[1]);
    network.start(3, config(3, &[2]));
    assert_eq!((network.id(3), network.members(3)), (Some(id), vec![2]));
}

#[test]
fn a_second_blue_green_deploy_joins_through_half_of_its_seeds() {
    let mut network = TestNetwork::default();
    let id = network.start_cluster(&[1, 2], &[1, 2]);
    for (old, new) in [([1, 2], [3, 4]), ([3, 4], [5, 6])] {
        for host in new {
            network.start(host, config(host, &[old, new].concat()));
        }
        network.run(MINUTE);
        assert_eq!(new.map(|it| network.id(it)), [Some(id); 2]);
        for host in new {
            network.make_ready(host);
        }
        network.nodes.retain(|host, _| new.contains(host));
    }
}

#[test]
fn a_node_does_not_found_the_cluster_whose_identity_it_took_from_a_refusal() {
    // With the second list, the running nodes have also probed the new one.
    for old_seeds in [[1, 7, 8, 9], [1, 7, 8, 5]] {
        let mut network = TestNetwork::default();
        let id = network.start_cluster(&[1], &old_seeds);
        let mut new = config(5, &[1, 2, 5, 6]);
        new.cluster_size = 2;
        network.start(5, new);
        network.run(MINUTE);
        network.cut_off_once_identified = Some(5);
        network.start(2, with_file(config(2, &old_seeds), id, &old_seeds));
        network.run(MINUTE);
        assert_eq!((network.id(5), network.members(5)), (Some(id), vec![]));
        let obstacle = &network.obstacles[&5];
        assert!(
            matches!(obstacle, Some(FoundingObstacle::OtherCluster { .. })),
            "{old_seeds:?}: {obstacle:?}"
        );

        network.cut_off.clear();
        network.run(MINUTE);
        assert_eq!(network.members(5), [1, 2]);
    }
}

#[test]
fn a_node_joins_a_cluster_with_other_seeds_only_if_its_balancer_leads_nowhere_else() {
    let mut network = TestNetwork::default();
    let id = network.start_cluster(&[1], &[1]);
    network.targets.extend([2, 1]);
    network.start(2, config(2, &[BALANCER]));
    network.run(MINUTE);
    assert_eq!(network.id(2), None);
    network.targets.retain(|it| *it == 1);
    network.run(Duration::from_secs(15));
    assert_eq!(network.id(2), Some(id));
}

#[test]
fn new_nodes_in_a_ring_of_seeds_link() {
    let mut network = TestNetwork::default();
    for (host, seed) in [(1, 2), (2, 3), (3, 1)] {
        network.start(host, config(host, &[seed]));
    }
    network.run(MINUTE);
    assert_eq!(network.members(1), [2, 3]);
    assert!(network.obstacles.values().all(Option::is_none));
}

#[test]
fn two_halves_that_reach_each_other_merge_under_the_older_id() {
    let mut network = TestNetwork::default();
    network.cut_off.insert(1);
    let (older, newer) = (
        network.start_cluster(&[2], &[1, 2]),
        network.start_cluster(&[1], &[1, 2]),
    );
    assert_ne!(older, newer);
    network.cut_off.clear();
    network.run(Duration::from_secs(15));
    assert_eq!([1, 2].map(|it| network.id(it)), [Some(older); 2]);
    assert_eq!(network.nodes[&1].other_clusters(), []);

    // A node that was stopped during the merge has only the newer id.
    network.start(3, with_file(config(3, &[1]), newer, &[]));
    assert_eq!((network.id(3), network.members(3)), (Some(older), vec![1]));
}

#[test]
fn survivors_merge_with_seeds_that_have_restarted_behind_a_partition() {
    let cases: [(&[u8], &str, bool); 3] = [
        (&[1, 2], "renamed", true),
        (&[1], "n1", true),
        (&[1], "renamed", false),
    ];
    for (survivor_seeds, name, does_merge) in cases {
        let mut network = TestNetwork::default();
        let id = network.start_cluster(&[1, 2], &[1, 2]);
        network.start(3, config(3, survivor_seeds));
        network.make_ready(3);
        network.cut_off.insert(3);
        network.nodes.retain(|host, _| *host == 3);
        for (host, name) in [(1, name), (2, "other")] {
            let mut config = config(host, &[1, 2]);
            config.node = NodeId::new(name).unwrap();
            network.start(host, config);
        }
        network.make_ready(1);
        network.cut_off.clear();
        network.run(MINUTE);
        assert_eq!(
            network.id(1) == Some(id),
            does_merge,
            "{survivor_seeds:?}, {name}"
        );
    }
}

#[test]
fn a_file_of_another_cluster_merges_by_itself_only_if_its_seeds_are_unchanged() {
    let cases: [(&[u8], bool); 2] = [(&[1, 2], true), (STAGING_SEEDS, false)];
    for (old_seeds, does_merge) in cases {
        let mut network = TestNetwork::default();
        let running = network.start_cluster(&[1, 2], &[1, 2]);
        let stored = "ffffffffffffffff".parse().unwrap();
        network.start(3, with_file(config(3, &[1, 2]), stored, old_seeds));
        network.run(MINUTE);
        assert_eq!(network.id(3) == Some(running), does_merge);
        if !does_merge {
            let obstacle = &network.obstacles[&3];
            assert!(matches!(
                obstacle,
                Some(FoundingObstacle::OtherCluster { .. })
            ));
            network.make_ready(3);
            network.run(MINUTE);
            assert_eq!(network.id(3), Some(stored), "PROCEED must not merge");
        }
    }
}

/// All nodes were started with the wrong directory, and the first is then corrected.
#[test]
fn a_file_does_not_merge_with_a_running_cluster_that_has_other_files() {
    let mut network = TestNetwork::default();
    for host in [1, 2] {
        let mut config = config(host, &[1, 2, 3]);
        config.stored_identity = Some(StoredIdentity::default());
        network.start(host, config);
    }
    network.run(MINUTE);
    network.make_ready(1);
    network.make_ready(2);
    let (running, stored) = (network.id(1), "1".parse().unwrap());
    network.start(3, with_file(config(3, &[1, 2, 3]), stored, &[1, 2, 3]));
    network.run(MINUTE);
    assert_eq!([1, 3].map(|it| network.id(it)), [running, Some(stored)]);
    let obstacle = &network.obstacles[&3];
    assert!(matches!(
        obstacle,
        Some(FoundingObstacle::OtherCluster { .. })
    ));
}

#[test]
fn an_operator_merges_two_clusters_from_either_side() {
    for host in [11, 13] {
        let mut network = TestNetwork::default();
        let (production, staging) = with_reused_address(&mut network);
        let core = network.nodes.get_mut(&host).unwrap();
        core.merge("1".parse().unwrap());
        core.merge(if host == 11 { production } else { staging });
        network.run(MINUTE);
        assert!(
            network
                .nodes
                .keys()
                .all(|it| network.id(*it) == Some(production))
        );
        assert_eq!(network.nodes[&host].other_clusters(), []);
    }
}

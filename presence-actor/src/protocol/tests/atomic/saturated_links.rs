//! A node behind a saturated link lacks recent results. That must not make it grant a held lock.

use super::*;
use crate::protocol::tests::replication::catching_up::{is_ready, joining};
use crate::protocol::tests::replication::thin_network::ThinNetwork;

fn acquire(lock: &str) -> AtomicCommand {
    AtomicCommand::SetNx {
        key: key(lock),
        value: key("held"),
        seconds: None,
    }
}

fn is_granted(network: &mut ThinNetwork, node: usize, lock: &str) -> bool {
    let mut call = network.world.call(node, acquire(lock));
    network.run_until(20_000, |_| call.outcome().is_some());
    call.outcome() == Some(Ok(AtomicReply::Flag(true)))
}

#[test]
fn a_joining_node_grants_no_held_lock() {
    let mut network = joining(40);
    let mut held = Vec::new();
    while !is_ready(&mut network) {
        held.push(format!("lock:{}", held.len()));
        assert!(is_granted(&mut network, 0, held.last().unwrap()));
        network.run_ms(200);
    }
    for lock in held.iter().rev() {
        assert!(!is_granted(&mut network, 3, lock), "{lock}");
    }
}

#[test]
fn a_lagging_node_gets_no_held_lock_when_the_leader_fails() {
    for nodes in [3, 4] {
        let thin = nodes - 1;
        let mut network = ThinNetwork::new(World::new(nodes), thin, 125_000);
        let locks: Vec<String> = (0..20).map(|n| format!("lock:{n}")).collect();
        // All nodes have a backlog for the thin one.
        for player in 0..800 {
            (network.world).set(
                player % thin,
                &format!("player:{player}"),
                &"x".repeat(1000),
            );
        }
        for lock in &locks {
            assert!(is_granted(&mut network, 0, lock));
        }
        network.world.mark_down(0);
        assert!(!is_granted(&mut network, thin, &locks[19]));
    }
}

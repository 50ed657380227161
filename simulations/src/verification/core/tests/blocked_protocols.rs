//! Hosts on which either UDP or TCP is blocked, but not both.

use headcount::Presence;

use super::{CoreWorld, world};
use crate::shared::plan::Fault;
use crate::shared::stage::Stage;

const HOST: usize = 0;
const OTHERS: [usize; 4] = [1, 2, 3, 4];

fn block_datagrams(from: usize, to: usize) -> Fault {
    Fault::Lose {
        from,
        to,
        percent: 100,
    }
}

fn block_streams(from: usize, to: usize) -> Fault {
    Fault::Narrow {
        from,
        to,
        bytes_per_second: 0,
    }
}

impl CoreWorld {
    /// Acquires and releases locks, and returns the longest time that one took, in ms.
    fn slowest_lock(&mut self, node: usize) -> u64 {
        let mut slowest = 0;
        for lock in 0..20 {
            let began = self.now_ms();
            self.on(node, async move |presence| {
                let key = format!("lock:{lock}");
                assert_eq!(presence.set_nx(key.as_str(), "mine").await, Ok(true));
                presence.del(key.as_str()).await.unwrap();
            });
            slowest = slowest.max(self.now_ms() - began);
        }
        slowest
    }
}

#[test]
fn a_host_with_blocked_datagrams_stays_up_through_its_links() {
    let mut world = world(5);
    world.partition(&[HOST], &OTHERS, block_datagrams);
    for _ in 0..20 {
        world.run_for(1_500);
        assert!(world.is_settled(), "{world:?}");
        let took = world.slowest_lock(1);
        assert!(took < 500, "{took} ms");
    }
    world.inject(&Fault::PowerOff { node: HOST });
    world.until("its failure is detected", 5_000, |world| {
        OTHERS
            .iter()
            .all(|node| world.state_of(*node, HOST) != Some(headcount::membership::MemberState::Up))
    });
}

/// Gossip falls back to links, so a joining node and a host without UDP still discover each other.
#[test]
fn nodes_can_join_while_one_host_has_blocked_datagrams() {
    for (host, joiner) in [(0, 4), (4, 0), (2, 2), (0, 0), (4, 4)] {
        let mut world = world(5);
        world.inject(&Fault::Crash { node: joiner });
        let others: Vec<usize> = (0..5).filter(|node| *node != host).collect();
        world.partition(&[host], &others, block_datagrams);
        world.run_for(20_000);
        world.inject(&Fault::Start { node: joiner });
        let took = world.settle();
        assert!(
            took < 8_000,
            "n{joiner} joins while n{host} gets no datagrams: {took} ms"
        );
        world.run_for(10_000);
        assert!(world.is_settled(), "{world:?}");
        let slowest = world.slowest_lock(joiner);
        assert!(slowest < 500, "{slowest} ms");
    }
}

#[test]
fn a_host_with_blocked_streams_is_not_the_leader_and_delays_no_peer() {
    type Block = fn(&mut CoreWorld);
    let blocks: [Block; 3] = [
        |world| world.partition(&[HOST], &OTHERS, block_streams),
        |world| {
            for other in OTHERS {
                world.inject(&block_streams(HOST, other));
            }
        },
        |world| {
            for other in OTHERS {
                world.inject(&block_streams(other, HOST));
            }
        },
    ];
    for block in blocks {
        let mut world = world(5);
        block(&mut world);
        world.run_for(6_000);
        for node in OTHERS {
            let took = world.slowest_lock(node);
            assert!(took < 500, "{took} ms on n{node}");
            let began = world.now_ms();
            world.on(node, async |presence| {
                drop(presence.subscribe("topic").await.unwrap());
            });
            assert!(world.now_ms() - began < 500);
        }
        world.partition(&[HOST], &OTHERS, |from, to| Fault::Widen { from, to });
        world.settle();
        world.run_for(5_000);
        assert!(world.slowest_lock(HOST) < 500);
    }
}

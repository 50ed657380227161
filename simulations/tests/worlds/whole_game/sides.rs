//! Which servers were on a side that may lose the heal of a partition: one with at most half of the
//! running nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount::MemberState;
use headcount_simulations::World;

use super::ledger::{ledger, promises};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// A partition is over when all nodes have been linked for this long.
const HEAL_TIME: Duration = Duration::from_secs(3);

/// Time is divided into periods, each of which ends at a sample without a partition.
#[derive(Default)]
pub(super) struct Sides {
    period: usize,
    outnumbered: BTreeSet<Side>,
    sampled_at: Duration,
    healed_at: Duration,
}

/// The side that a server was on in one period.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Side {
    period: usize,
    server: String,
}

impl Sides {
    pub(super) fn of(&self, server: &str) -> Side {
        Side {
            period: self.period,
            server: server.to_owned(),
        }
    }

    pub(super) fn may_lose(&self, side: &Side) -> bool {
        self.outnumbered.contains(side)
    }

    fn sample(&mut self, world: &World) {
        self.sampled_at = world.now();
        let mut servers = world.running();
        servers.retain(|it| world.is_ready(it));
        for server in &servers {
            // A link outlasts the failure detection, after which saves no longer wait for the peer.
            let node = world.node(server);
            let members = node.members().current();
            let mut linked = node.linked();
            linked.retain(|it| members.contains(&(it.clone(), MemberState::Up)));
            let size = 1 + linked
                .iter()
                .filter(|it| servers.contains(&it.node.as_str()))
                .count();
            if size < servers.len() {
                self.healed_at = world.now() + HEAL_TIME;
            }
            if 2 * size <= servers.len() {
                self.outnumbered.insert(self.of(server));
            }
        }
        if world.now() >= self.healed_at {
            self.period += 1;
        }
    }
}

pub(super) fn observe(world: &World) {
    if !promises().no_split_brain
        && world.now() >= ledger(|it| it.sides.sampled_at) + SAMPLE_INTERVAL
    {
        ledger(|it| it.sides.sample(world));
    }
}

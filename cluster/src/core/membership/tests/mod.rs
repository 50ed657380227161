//! The harness of the membership's tests.

mod contacts;
mod incarnations;
mod invariants;
mod liveness;
mod pauses;
mod timeouts;

use super::MembershipEvent::{Crashed, Down, Gone, Superseded, Up};
use super::*;

const GRACE: Duration = Duration::from_mins(10);

fn member(node: &str, incarnation: u64) -> Member {
    Member {
        node: NodeId::new(node).unwrap(),
        incarnation: Incarnation(incarnation),
        addr: SocketAddr::from(([10, 0, 0, 1], 1_000 + incarnation as u16)),
    }
}

fn live(members: &[Member]) -> Vec<LiveNode> {
    members
        .iter()
        .map(|member| LiveNode {
            member: member.clone(),
            left: false,
            broken_links: None,
            working_links: BTreeSet::new(),
            version: None,
            zone: None,
        })
        .collect()
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

struct Harness {
    core: Membership,
    now: Duration,
}

impl Harness {
    fn new() -> Self {
        let me = member("me", 5);
        let config = ClusterConfig {
            grace: GRACE,
            ..ClusterConfig::new(me.node.clone(), me.addr)
        };
        Self {
            core: Membership::new(me, &config),
            now: Duration::ZERO,
        }
    }

    fn run(&mut self, span: Duration) -> Vec<MembershipEvent> {
        let end = self.now + span;
        while self.now < end {
            self.now += seconds(1);
            self.core.handle_tick(self.now);
        }
        self.events()
    }

    fn see(&mut self, members: &[Member]) -> Vec<MembershipEvent> {
        self.core.handle_live(self.now, &live(members));
        self.events()
    }

    fn events(&mut self) -> Vec<MembershipEvent> {
        std::iter::from_fn(|| self.core.poll_event()).collect()
    }
}

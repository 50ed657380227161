//! The choice of a seed's addresses for a round of probes.
//!
//! Only an address that may lead to an unknown node is worth a probe. One that a linked member
//! advertises cannot, so a healthy cluster probes no address of a name that lists its nodes.
//!
//! An *alias* is any other address at which a linked member last answered: its second interface,
//! or a load balancer, which may choose another node next time. One alias is probed in each round.
//! That finds the other half of a cluster behind a load balancer, at a cost that does not grow with
//! the cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rand::Rng;
use rand::seq::SliceRandom;

use crate::primitives::member::Member;

/// What a node has learned about the addresses of one seed.
#[derive(Debug, Default)]
pub(super) struct SeedAddrs {
    /// The node that accepted the last probe of each address.
    answered: BTreeMap<SocketAddr, Member>,
}

/// What to do with a seed's addresses in one round.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) to_probe: Vec<SocketAddr>,
    /// The addresses that count as responding without a probe, and the members there.
    pub(super) linked: Vec<(SocketAddr, Member)>,
}

impl SeedAddrs {
    /// Selects at most `limit` unknown addresses and one alias to probe, and at most `limit` linked
    /// ones. `peers` are the linked members, by their advertised addresses.
    pub(super) fn select(
        &mut self,
        addrs: Vec<SocketAddr>,
        peers: &BTreeMap<SocketAddr, &Member>,
        limit: usize,
        rng: &mut impl Rng,
    ) -> Selection {
        let mut answered = std::mem::take(&mut self.answered);
        let (mut to_probe, mut linked, mut aliases) = (Vec::new(), Vec::new(), Vec::new());
        let is_linked = |member: &Member| peers.get(&member.addr) == Some(&member);
        for addr in addrs {
            if let Some(peer) = peers.get(&addr) {
                linked.push((addr, (*peer).clone()));
            } else if let Some(member) = answered.remove(&addr).filter(is_linked) {
                aliases.push((addr, member));
            } else {
                to_probe.push(addr);
            }
        }
        // In the resolver's order, dead addresses could hide the live ones for good.
        if to_probe.len() > limit {
            to_probe.shuffle(rng);
            to_probe.truncate(limit);
        }
        aliases.shuffle(rng);
        to_probe.extend(aliases.pop().map(|(addr, _)| addr));
        self.answered.extend(aliases.iter().cloned());
        linked.extend(aliases);
        linked.truncate(limit);
        Selection { to_probe, linked }
    }

    pub(super) fn record_answer(&mut self, addr: SocketAddr, member: Member) {
        self.answered.insert(addr, member);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::time::Duration;

    use super::*;
    use crate::core::fixtures::{accepted_by, no_answer, peer, probe_for, seeded_core};
    use crate::core::{Core, DialResult};
    use crate::link::handshake::{PROTOCOL_MAX, Refusal};
    use crate::primitives::limits::MAX_ADDRS_PER_SEED;
    use crate::primitives::timing::MAX_PROBE_DELAY;

    const MERGE_TIME: Duration = Duration::from_secs(30);

    /// The most rounds of probes within [`MERGE_TIME`], once a seed has been reached.
    const MAX_ROUNDS: usize = 12;

    fn addrs(peers: Range<u16>) -> Vec<SocketAddr> {
        peers.map(|number| peer(number).addr).collect()
    }

    /// The answer of the peer that has this port.
    fn answer(to: SocketAddr) -> DialResult {
        accepted_by(peer(to.port() - peer(0).addr.port()))
    }

    /// A node that has joined through `seed`, where the first peer answered, and has links to `peers`.
    fn joined(seed: &str, peers: u16) -> Core {
        let mut core = seeded_core(&[seed]);
        probe_for(&mut core, Duration::ZERO, &addrs(0..1), |_| {
            accepted_by(peer(0))
        });
        for number in 0..peers {
            core.handle_accepted(core.now, &core.me.clone(), &peer(number), PROTOCOL_MAX);
        }
        core
    }

    #[test]
    fn the_other_half_is_found_through_a_name_that_also_leads_to_this_half() {
        for half in [1, 50] {
            let mut core = joined("headcount:2", half);
            let probed = probe_for(&mut core, MAX_PROBE_DELAY, &addrs(0..half + 1), answer);
            assert_eq!(probed, [peer(half).addr]);
            assert!(core.is_up(&peer(half).node));
        }
    }

    #[test]
    fn the_other_half_is_found_through_a_load_balancer_without_harm_to_links() {
        let mut core = joined("10.0.0.1:7946", 2);
        let mut answers = [
            accepted_by(peer(1)),
            DialResult::Refused(Refusal::Yourself),
            accepted_by(peer(0)),
            no_answer(),
            accepted_by(peer(2)),
        ]
        .into_iter()
        .cycle();
        probe_for(&mut core, MERGE_TIME, &[], |_| answers.next().unwrap());
        assert!(core.is_up(&peer(2).node));
        let stats = &core.stats;
        assert_eq!((stats.links_established, stats.links_lost), (2, 0));
    }

    #[test]
    fn a_live_address_is_found_behind_more_dead_ones_than_a_round_probes() {
        let (mut core, live) = (joined("headcount:2", 1), peer(24));
        let probed = probe_for(&mut core, MERGE_TIME, &addrs(0..25), |to| {
            if to == live.addr {
                answer(to)
            } else {
                no_answer()
            }
        });
        assert!(core.is_up(&live.node));
        assert!(probed.len() <= MAX_ROUNDS * MAX_ADDRS_PER_SEED);
    }

    #[test]
    fn a_healthy_cluster_probes_no_address_of_its_name() {
        let mut core = joined("headcount:2", 99);
        let resolved = [addrs(0..99), vec![core.me.addr]].concat();
        assert_eq!(probe_for(&mut core, MERGE_TIME, &resolved, answer), []);
        assert!(core.seed_addrs().len() <= MAX_ADDRS_PER_SEED);
    }

    #[test]
    fn other_addresses_of_linked_nodes_cost_one_probe_a_round() {
        let mut core = joined("headcount:2", 99);
        let mut resolved = addrs(0..99);
        for addr in &mut resolved {
            addr.set_ip([10, 0, 0, 1].into());
        }
        probe_for(&mut core, MERGE_TIME * 2, &resolved, answer);
        let probed = probe_for(&mut core, MERGE_TIME, &resolved, answer);
        assert!((1..=MAX_ROUNDS).contains(&probed.len()), "{probed:?}");
    }

    #[test]
    fn an_address_that_has_left_the_name_is_not_probed() {
        let mut core = joined("headcount:2", 2);
        core.drop_link(&peer(0).node, "it has stopped");
        assert_eq!(probe_for(&mut core, MERGE_TIME, &addrs(1..2), answer), []);
    }

    #[test]
    fn an_ipv4_mapped_seed_is_reached_over_ipv4() {
        let mut core = seeded_core(&["[::ffff:127.0.0.1]:2"]);
        let probed = probe_for(&mut core, Duration::ZERO, &[], answer);
        assert_eq!(probed, addrs(0..1));
    }
}

//! What the tests of the core's parts start from.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use super::{Core, DialResult, Output};
use crate::config::ClusterConfig;
use crate::link::handshake::{Affiliation, Intent, PROTOCOL_MAX};
use crate::primitives::clock::WallMs;
use crate::primitives::id::{Incarnation, NodeId};
use crate::primitives::member::Member;

/// A running node without peers, with the default settings.
pub(super) fn running_core(name: &str) -> Core {
    let config = ClusterConfig::new(NodeId::new(name).unwrap(), ([127, 0, 0, 1], 1).into());
    let mut core = Core::new(Rc::new(config), Duration::ZERO, WallMs(1), 1);
    core.start();
    core.handle_gossip_started();
    core
}

/// The peer named `n` and its number.
pub(super) fn peer(number: u16) -> Member {
    Member {
        node: NodeId::new(format!("n{number}")).unwrap(),
        incarnation: Incarnation(1),
        addr: ([127, 0, 0, 1], 2 + number).into(),
    }
}

/// A node with these seeds, which has begun to probe them.
pub(super) fn seeded_core(seeds: &[&str]) -> Core {
    let mut config = ClusterConfig::new(NodeId::new("a").unwrap(), ([127, 0, 0, 1], 1).into());
    config.seeds = seeds.iter().map(ToString::to_string).collect();
    let mut core = Core::new(Rc::new(config), Duration::ZERO, WallMs(1), 1);
    core.start();
    core
}

/// Runs a node whose links never fall silent, and returns the addresses that it probed. Every
/// seed's name resolves to `resolved`.
pub(super) fn probe_for(
    core: &mut Core,
    duration: Duration,
    resolved: &[SocketAddr],
    mut answer: impl FnMut(SocketAddr) -> DialResult,
) -> Vec<SocketAddr> {
    let end = core.now + duration;
    let mut probed = Vec::new();
    loop {
        while let Some(output) = core.poll_output() {
            if let Output::Resolve { seed, .. } = output {
                core.handle_resolved(core.now, seed, Ok(resolved.to_vec()));
            } else if let Output::Dial { number, to, hello } = &output
                && hello.intent == Intent::Join
            {
                probed.push(*to);
                core.handle_dial_result(core.now, *number, answer(*to));
            } else if matches!(output, Output::StartGossip) {
                core.handle_gossip_started();
            }
        }
        if core.now == end {
            return probed;
        }
        let now = core.next_wake().map_or(end, |at| at.min(end));
        core.links().for_each(|link| link.record_received(now));
        core.handle_time(now);
    }
}

/// The answer of a ready node that accepts a probe.
pub(super) fn accepted_by(member: Member) -> DialResult {
    DialResult::Accepted {
        member,
        version: PROTOCOL_MAX,
        is_ready: true,
        affiliation: Affiliation::default(),
    }
}

/// The result of dialing an address at which nothing answers.
pub(super) fn no_answer() -> DialResult {
    DialResult::Unreachable("connecting timed out".to_owned())
}

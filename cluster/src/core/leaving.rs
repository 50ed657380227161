//! The way out: what is queued on the links goes out, then a goodbye, and each peer confirms it.
//!
//! Members without a link are told by gossip, which takes a few rounds.

use std::time::Duration;

use tracing::info;

use super::{Core, Output, Phase, Timer};
use crate::event::Member;
use crate::id::NodeId;
use crate::link::Link;

/// Gossip rounds in which a member without a link learns that this node has left.
const GOSSIP_ROUNDS: u32 = 3;

/// A goodbye that is under way.
#[derive(Debug)]
pub(super) struct Farewell {
    links: Vec<Link>,
    unlinked: Vec<Member>,
    gossips_until: Duration,
    until: Duration,
}

/// How a graceful leave went.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parting {
    /// The peers that confirmed the goodbye, sorted: they hold this node for Gone.
    pub confirmed: Vec<NodeId>,
    /// The members that did not, sorted: they learn it by gossip, or when the grace time is over.
    pub unconfirmed: Vec<NodeId>,
}

impl Core {
    /// Says goodbye. Nothing is told from here on. [`parting`](Self::parting) says when it is over, at the latest after
    /// `deadline`.
    pub fn leave(&mut self, now: Duration, deadline: Duration) {
        self.now = self.now.max(now);
        self.phase = Phase::Leaving;
        let links: Vec<Link> = self.links().cloned().collect();
        let members = self.membership.members().map(|(member, _)| member);
        let unlinked = members.filter(|member| !links.iter().any(|link| link.peer() == *member));
        let unlinked: Vec<Member> = unlinked.cloned().collect();
        for link in &links {
            link.outbox_mut().say_goodbye();
            self.outputs.push_back(Output::Send(link.clone()));
        }
        self.outputs.push_back(Output::SayLeft);
        self.outputs.extend(unlinked.iter().map(|member| Output::Greet(member.addr)));
        let until = self.now + deadline;
        let rounds = if unlinked.is_empty() { 0 } else { GOSSIP_ROUNDS };
        let gossips_until = (self.now + self.config.gossip_interval * rounds).min(until);
        self.timers.extend([gossips_until, until].map(|at| (at, Timer::Leave)));
        self.farewell = Some(Farewell { links, unlinked, gossips_until, until });
    }

    /// How the goodbye went, once it is over.
    pub fn parting(&self) -> Option<Parting> {
        let Farewell { links, unlinked, gossips_until, until } = self.farewell.as_ref()?;
        let is_told = links.iter().all(|link| link.goodbye_confirmed() || link.is_closed());
        if self.now < *until && (!is_told || self.now < *gossips_until) {
            return None;
        }
        let (confirmed, unconfirmed): (Vec<&Link>, Vec<&Link>) =
            links.iter().partition(|link| link.goodbye_confirmed());
        let name = |link: &Link| link.peer().node.clone();
        let mut parting = Parting {
            confirmed: confirmed.into_iter().map(name).collect(),
            unconfirmed: unconfirmed.into_iter().map(name).collect(),
        };
        parting.unconfirmed.extend(unlinked.iter().map(|member| member.node.clone()));
        parting.unconfirmed.sort();
        info!(node = %self.me.node, confirmed = parting.confirmed.len(), unconfirmed = parting.unconfirmed.len(), "this node has left");
        Some(parting)
    }
}

//! Graceful leave. The links are flushed, a leave frame follows, and each peer acknowledges it.
//!
//! Members without a link are notified by gossip, which takes a few rounds.

use std::time::Duration;

use tracing::info;

use super::{Core, Output, Phase, Timer};
use crate::id::NodeId;
use crate::link::Link;
use crate::member::Member;

/// The gossip rounds allowed for a member without a link to learn that this node has left.
const GOSSIP_ROUNDS: u32 = 3;

/// A graceful leave in progress.
#[derive(Debug)]
pub(super) struct Farewell {
    links: Vec<Link>,
    unlinked: Vec<Member>,
    gossips_until: Duration,
    until: Duration,
}

/// The result of a graceful leave.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parting {
    /// The peers that acknowledged the leave, sorted. They consider this node Gone.
    pub confirmed: Vec<NodeId>,
    /// The members that did not acknowledge it, sorted. They find out by gossip, or when the grace period ends.
    pub unconfirmed: Vec<NodeId>,
}

impl Core {
    /// Starts a graceful leave. No more events are emitted. [`parting`](Self::parting) returns the result, at the
    /// latest after `deadline`.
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

    /// Returns the result of the graceful leave once it has finished.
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

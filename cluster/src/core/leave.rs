//! Graceful leave. The links are flushed, a leave frame follows, and each peer acknowledges it.
//!
//! Members without a link are notified by gossip, which takes a few rounds.

use std::time::Duration;

use tracing::info;

use super::{Core, Output, Phase, Timer};
use crate::link::Link;
use crate::primitives::id::NodeId;
use crate::primitives::member::Member;

/// The gossip rounds allowed for a member without a link to learn that this node has left.
const LEAVE_GOSSIP_ROUNDS: u32 = 3;

/// A graceful leave in progress.
#[derive(Debug)]
pub(super) struct LeaveState {
    links: Vec<Link>,
    unlinked: Vec<Member>,
    gossips_until: Duration,
    deadline: Duration,
}

/// The result of a graceful leave.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaveOutcome {
    /// The peers that acknowledged the leave, sorted. They consider this node Gone.
    pub confirmed: Vec<NodeId>,
    /// The members that did not acknowledge it, sorted. They find out by gossip, or when the grace
    /// period ends.
    pub unconfirmed: Vec<NodeId>,
}

impl Core {
    /// Starts a graceful leave. No more events are emitted. [`leave_outcome`](Self::leave_outcome)
    /// returns the result, at the latest after `deadline`.
    pub fn leave(&mut self, now: Duration, deadline: Duration) {
        self.now = self.now.max(now);
        self.phase = Phase::Leaving;
        let links: Vec<Link> = self.links().cloned().collect();
        let members = self.membership.members().map(|(member, _)| member);
        let unlinked = members.filter(|member| !links.iter().any(|link| link.peer() == *member));
        let unlinked: Vec<Member> = unlinked.cloned().collect();
        for link in &links {
            link.outbox_mut().begin_leave();
            self.outputs.push_back(Output::Send(link.clone()));
        }
        self.outputs.push_back(Output::PublishLeft);
        self.outputs.extend(
            unlinked
                .iter()
                .map(|member| Output::GossipWith(member.addr)),
        );
        let until = self.now + deadline;
        let rounds = if unlinked.is_empty() {
            0
        } else {
            LEAVE_GOSSIP_ROUNDS
        };
        let gossips_until = (self.now + self.config.gossip_interval * rounds).min(until);
        self.timers
            .extend([gossips_until, until].map(|at| (at, Timer::Leave)));
        self.leave_state = Some(LeaveState {
            links,
            unlinked,
            gossips_until,
            deadline: until,
        });
    }

    /// Returns the result of the graceful leave once it has finished.
    pub fn leave_outcome(&self) -> Option<LeaveOutcome> {
        let LeaveState {
            links,
            unlinked,
            gossips_until,
            deadline,
        } = self.leave_state.as_ref()?;
        let is_notified = links
            .iter()
            .all(|link| link.is_leave_acked() || link.is_closed());
        if self.now < *deadline && (!is_notified || self.now < *gossips_until) {
            return None;
        }
        let (confirmed, unconfirmed): (Vec<&Link>, Vec<&Link>) =
            links.iter().partition(|link| link.is_leave_acked());
        let name = |link: &Link| link.peer().node.clone();
        let mut outcome = LeaveOutcome {
            confirmed: confirmed.into_iter().map(name).collect(),
            unconfirmed: unconfirmed.into_iter().map(name).collect(),
        };
        outcome
            .unconfirmed
            .extend(unlinked.iter().map(|member| member.node.clone()));
        outcome.unconfirmed.sort();
        info!(node = %self.me.node, confirmed = outcome.confirmed.len(), unconfirmed = outcome.unconfirmed.len(), "this node has left");
        Some(outcome)
    }
}

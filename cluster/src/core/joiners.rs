//! Joining nodes: those that have probed this node as a seed, and are not members yet.
//!
//! Such a node counts on this one for the cluster's data, so a leave may have to wait for it.

use std::collections::VecDeque;
use std::time::Duration;

use super::Core;
use crate::primitives::limits::MAX_INCARNATIONS;
use crate::primitives::member::Member;
use crate::primitives::timing::MAX_PROBE_DELAY;

/// The senders of recent seed probes, with the time of each probe. The oldest is first.
#[derive(Debug, Default)]
pub(super) struct Joiners(VecDeque<(Member, Duration)>);

impl Joiners {
    pub(super) fn record_probe(&mut self, member: &Member, now: Duration) {
        self.0
            .retain(|(it, at)| it.node != member.node && is_recent(*at, now));
        if self.0.len() == MAX_INCARNATIONS {
            self.0.pop_front();
        }
        self.0.push_back((member.clone(), now));
    }
}

impl Core {
    /// The nodes that this one has recently accepted as their seed, and that have never been members.
    pub fn joiners(&self, now: Duration) -> impl Iterator<Item = &Member> {
        let recent = (self.joiners.0.iter()).filter(move |(_, at)| is_recent(*at, now));
        recent
            .map(|(member, _)| member)
            .filter(|member| self.membership.state(member).is_none())
    }
}

/// A node that is still starting probes again within this time.
fn is_recent(probed_at: Duration, now: Duration) -> bool {
    now <= probed_at + MAX_PROBE_DELAY
}

//! Keep majority: which side of a long partition may declare the other Gone, as in Akka's split brain
//! resolver.
//!
//! A verdict of Gone spreads to all nodes, and forces the member to reincarnate. If a single node that
//! was cut off could give it, its return would end the incarnations of all the others. So a node that
//! is outnumbered by silent members only *suspends* them after the grace period: it treats them as
//! Gone, but notifies no peer, keeps their ephemeral entries hidden, and lets them return.
//!
//! Invariant: two incarnations never resume after one has timed out the other, because it has then
//! discarded the state of their link. A node therefore reincarnates before it readmits a member that
//! it has suspended. The majority demands that of it anyway.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::primitives::id::{Incarnation, NodeId};
use crate::primitives::member::Member;

/// A partition begins, and heals, for all its links within this time. Members that fall silent
/// further apart are not likely to be running together.
const PARTITION_SPREAD: Duration = Duration::from_secs(30);

/// The longest suspension. The members are probably lost, and their entries take memory.
const MAX_SUSPENSION: Duration = Duration::from_hours(24);

/// The suspended members, and whether this node is outnumbered.
#[derive(Debug, Default)]
pub(super) struct KeepMajority {
    suspended: BTreeMap<NodeId, Suspended>,
    /// No member times out for good before this time.
    undecided_until: Duration,
}

#[derive(Debug)]
pub(super) struct Suspended {
    pub(super) member: Member,
    /// This node's incarnation at the timeout.
    pub(super) by: Incarnation,
    pub(super) down_since: Duration,
}

impl KeepMajority {
    /// Compares the nodes that are Up with the members that are Down since the given times.
    pub(super) fn count(
        &mut self,
        now: Duration,
        up: usize,
        silent: impl Iterator<Item = Duration>,
    ) {
        let suspended = self.suspended.values().map(|it| it.down_since);
        let mut times: Vec<Duration> = silent.chain(suspended).collect();
        times.sort_unstable();
        let is_one_side = |side: &[Duration]| side[up] <= side[0] + PARTITION_SPREAD;
        if times.windows(up + 1).any(is_one_side) {
            self.undecided_until = now + PARTITION_SPREAD;
        }
    }

    /// Whether this node may declare a silent member Gone.
    pub(super) fn may_decide(&self, now: Duration) -> bool {
        now >= self.undecided_until
    }

    pub(super) fn suspend(&mut self, suspended: Suspended) {
        self.suspended
            .insert(suspended.member.node.clone(), suspended);
    }

    pub(super) fn get(&self, node: &NodeId) -> Option<&Suspended> {
        self.suspended.get(node)
    }

    pub(super) fn remove(&mut self, node: &NodeId) {
        self.suspended.remove(node);
    }

    /// Ends the suspensions that are no longer needed, or whose members are known to be Gone.
    pub(super) fn take_ended(
        &mut self,
        now: Duration,
        is_gone: impl Fn(&Member) -> bool,
    ) -> Vec<Member> {
        let may_decide = self.may_decide(now);
        let has_ended = |_: &NodeId, it: &mut Suspended| {
            may_decide || now >= it.down_since + MAX_SUSPENSION || is_gone(&it.member)
        };
        let ended = self.suspended.extract_if(.., has_ended);
        ended.map(|(_, it)| it.member).collect()
    }

    /// A pause of this process is no time of silence.
    pub(super) fn handle_pause(&mut self, pause: Duration, now: Duration) {
        for suspended in self.suspended.values_mut() {
            suspended.down_since = (suspended.down_since + pause).min(now);
        }
    }
}

//! The fence: the bounded list of incarnations that are Gone.

use std::collections::{BTreeSet, VecDeque};

use crate::primitives::id::{Incarnation, NodeId, Origin};
use crate::primitives::knobs::Knob;
use crate::primitives::limits::MAX_FENCED;
use crate::primitives::member::Member;

/// The incarnations that may not return. The oldest is evicted first.
#[derive(Debug, Default)]
pub(super) struct Fence {
    /// Includes the member if it was seen here. For the others, only the origin was reported.
    order: VecDeque<(Origin, Option<Member>)>,
    origins: BTreeSet<Origin>,
}

impl Fence {
    pub(super) fn insert(&mut self, member: &Member) {
        self.insert_origin(member.origin(), Some(member.clone()));
    }

    pub(super) fn insert_origin(&mut self, origin: Origin, member: Option<Member>) {
        if !self.origins.insert(origin) {
            return;
        }
        self.order.push_back((origin, member));
        if self.order.len() > Knob::FencedOrigins.cap(MAX_FENCED)
            && let Some((oldest, _)) = self.order.pop_front()
        {
            self.origins.remove(&oldest);
        }
    }

    pub(super) fn oldest_first(&self) -> impl Iterator<Item = Origin> {
        self.order.iter().map(|(origin, _)| *origin)
    }

    pub(super) fn contains(&self, origin: Origin) -> bool {
        self.origins.contains(&origin)
    }

    pub(super) fn highest(&self, node: &NodeId) -> Option<Incarnation> {
        self.of_node(node).map(|member| member.incarnation).max()
    }

    pub(super) fn of_node(&self, node: &NodeId) -> impl Iterator<Item = &Member> {
        let seen = self.order.iter().filter_map(|(_, member)| member.as_ref());
        seen.filter(move |member| member.node == *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::fixtures::peer;

    #[test]
    fn a_full_fence_evicts_its_oldest_origin() {
        let mut fence = Fence::default();
        for number in 0..=MAX_FENCED as u16 {
            fence.insert(&peer(number));
        }
        assert_eq!(fence.order.len(), MAX_FENCED);
        assert_eq!(fence.origins.len(), MAX_FENCED);
        assert!(!fence.contains(peer(0).origin()));
        assert!(fence.contains(peer(1).origin()));
    }
}

//! The peers that joins have not waited for, and the sockets that are therefore owed a gap.
//!
//! Until a peer has confirmed a join, it may not send the room's packets to this node. Invariant: the
//! joined sockets get a gap after that, so that it follows every packet that they can have missed, and
//! the writes that preceded those.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headcount_cluster::Origin;

#[derive(Debug, Default)]
pub(super) struct SkippedPeers(BTreeMap<Origin, SkippedPeer>);

#[derive(Debug, Default)]
struct SkippedPeer {
    /// At most two. Only the second absorbs later joins, so that a peer which always lags still
    /// reaches the first.
    batches: Vec<Joins>,
    /// If not, and it never returns, it was leaving gracefully, or its end gives all sockets a gap.
    was_reachable: bool,
}

#[derive(Debug, Default)]
struct Joins {
    /// The interest version that confirms them.
    version: u64,
    sockets: BTreeSet<Arc<str>>,
}

impl SkippedPeers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that a peer lacks the join of these sockets, which this interest version confirms.
    pub(super) fn add(
        &mut self,
        peer: Origin,
        is_reachable: bool,
        version: u64,
        sockets: &[Arc<str>],
    ) {
        let peer = self.0.entry(peer).or_default();
        peer.was_reachable |= is_reachable;
        let index = peer.batches.len().min(1);
        peer.batches.resize_with(index + 1, Joins::default);
        let joins = &mut peer.batches[index];
        joins.version = joins.version.max(version);
        joins.sockets.extend(sockets.iter().cloned());
    }

    pub(super) fn remove_socket(&mut self, id: &str) {
        for joins in self.0.values_mut().flat_map(|peer| &mut peer.batches) {
            joins.sockets.remove(id);
        }
    }

    /// Takes the sockets whose gap is due, given the version that each remaining peer has confirmed.
    pub(super) fn take_due(&mut self, confirmed: &BTreeMap<Origin, u64>) -> BTreeSet<Arc<str>> {
        let mut due = BTreeSet::new();
        self.0.retain(|origin, peer| {
            let confirmed = confirmed.get(origin);
            if confirmed.is_none() && !peer.was_reachable {
                return false;
            }
            let is_due = |it: &mut Joins| confirmed.is_none_or(|version| *version >= it.version);
            due.extend((peer.batches.extract_if(.., is_due)).flat_map(|joins| joins.sockets));
            !peer.batches.is_empty()
        });
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: Origin = Origin(1);

    fn due(skipped: &mut SkippedPeers, confirmed: Option<u64>) -> String {
        let confirmed = confirmed
            .map(|version| (PEER, version))
            .into_iter()
            .collect();
        Vec::from_iter(skipped.take_due(&confirmed)).concat()
    }

    #[test]
    fn later_joins_do_not_postpone_the_first_gap() {
        let mut skipped = SkippedPeers::default();
        for (version, id) in [(1, "a"), (2, "b"), (3, "c"), (4, "d")] {
            skipped.add(PEER, true, version, &[id.into()]);
        }
        skipped.remove_socket("c");
        let gaps = [0, 1, 3, 4].map(|version| due(&mut skipped, Some(version)));
        assert_eq!(gaps, ["", "a", "", "bd"]);
        assert!(skipped.is_empty());
    }

    #[test]
    fn a_peer_that_ends_causes_a_gap_only_if_it_was_reachable() {
        for (is_reachable, gaps) in [(true, "a"), (false, "")] {
            let mut skipped = SkippedPeers::default();
            skipped.add(PEER, is_reachable, 1, &["a".into()]);
            assert_eq!(due(&mut skipped, None), gaps);
            assert!(skipped.is_empty());
        }
    }
}

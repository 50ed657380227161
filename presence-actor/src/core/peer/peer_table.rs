//! The peer table, which tracks the peers that may have pending output.
//!
//! The shell asks for peers with pending output after every frame, and in a large cluster few have
//! any. So this type marks each peer that is modified and checks only those. Invariant: every peer
//! with pending output is marked. This holds because peers can only be modified through this type,
//! and a local write marks all peers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use headcount_cluster::{Member, Origin};

use super::Peer;

/// All peers, by origin.
#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    by_origin: BTreeMap<Origin, Peer>,
    dirty: DirtyPeers,
}

/// The peers that may have pending output.
#[derive(Debug)]
enum DirtyPeers {
    Some(BTreeSet<Origin>),
    All,
}

impl Default for DirtyPeers {
    fn default() -> Self {
        Self::Some(BTreeSet::new())
    }
}

impl Deref for PeerTable {
    type Target = BTreeMap<Origin, Peer>;

    fn deref(&self) -> &Self::Target {
        &self.by_origin
    }
}

impl PeerTable {
    pub(crate) fn get_mut(&mut self, origin: Origin) -> Option<&mut Peer> {
        self.mark_dirty(origin);
        self.by_origin.get_mut(&origin)
    }

    pub(crate) fn get_or_add(&mut self, member: &Member) -> &mut Peer {
        let origin = member.origin();
        self.mark_dirty(origin);
        self.by_origin
            .entry(origin)
            .or_insert_with(|| Peer::new(member.clone()))
    }

    fn mark_dirty(&mut self, origin: Origin) {
        if let DirtyPeers::Some(dirty) = &mut self.dirty {
            dirty.insert(origin);
        }
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.mark_all_dirty();
        self.by_origin.values_mut()
    }

    pub(crate) fn remove(&mut self, origin: Origin) {
        self.by_origin.remove(&origin);
    }

    /// Marks all peers.
    pub(crate) fn mark_all_dirty(&mut self) {
        self.dirty = DirtyPeers::All;
    }

    /// The peers with pending output, in a deterministic order. The others are not checked again
    /// until they are marked.
    pub(crate) fn with_output(&mut self, has_output: impl Fn(&Peer) -> bool) -> Vec<Origin> {
        let pending: Vec<Origin> = match &self.dirty {
            DirtyPeers::All => self
                .by_origin
                .iter()
                .filter(|(_, peer)| has_output(peer))
                .map(|(origin, _)| *origin)
                .collect(),
            DirtyPeers::Some(dirty) => dirty
                .iter()
                .filter(|origin| self.by_origin.get(origin).is_some_and(&has_output))
                .copied()
                .collect(),
        };
        self.dirty = DirtyPeers::Some(pending.iter().copied().collect());
        pending
    }
}

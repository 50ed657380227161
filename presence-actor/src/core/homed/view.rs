//! Which node is a key's home.
//!
//! A node's *view* is the set of nodes that it holds for Up, that are ready, and that all others can reach. A key's
//! home is a function of the view.

use std::collections::BTreeMap;

use headcount_cluster::{NodeId, Origin, ring};

use crate::core::State;
use crate::core::peer::Peer;

impl State {
    /// The nodes among which keys have their homes.
    pub(super) fn view(&self) -> BTreeMap<Origin, &NodeId> {
        let me = self.node.iter().filter(|_| self.is_in_view()).map(|node| (self.origin(), node));
        me.chain(self.peers_in_view().map(|(origin, peer)| (origin, &peer.member.node))).collect()
    }

    /// Whether this node is among them.
    pub(super) fn is_in_view(&self) -> bool {
        self.node.is_some() && self.says_ready() && !self.homed.left_out.contains(&self.origin())
    }

    pub(super) fn peers_in_view(&self) -> impl Iterator<Item = (Origin, &Peer)> {
        let peers = self.peers.iter().map(|(origin, peer)| (*origin, peer));
        peers.filter(|(origin, peer)| self.is_peer_in_view(*origin, peer))
    }

    pub(super) fn is_peer_in_view(&self, origin: Origin, peer: &Peer) -> bool {
        peer.up && peer.ready && !self.homed.left_out.contains(&origin)
    }

    pub(super) fn view_number(&self) -> u64 {
        let names: Vec<u8> = self.view_origins().iter().flat_map(|origin| origin.0.to_le_bytes()).collect();
        xxhash_rust::xxh3::xxh3_64(&names)
    }

    /// The origins of the view, sorted. It is asked for after each frame, and a map of a large cluster takes long to
    /// make.
    fn view_origins(&self) -> Vec<Origin> {
        let mut origins: Vec<Origin> = self.peers_in_view().map(|(origin, _)| origin).collect();
        if self.is_in_view() {
            let me = self.origin();
            let place = origins.partition_point(|origin| *origin < me);
            origins.insert(place, me);
        }
        origins
    }

    /// The home of a key, by this node's view.
    pub(crate) fn home_of(&self, key: &[u8]) -> Origin {
        let view = self.view();
        let home = ring::home(key, view.values().copied());
        let found = view.iter().find(|(_, node)| Some(**node) == home).map(|(origin, _)| *origin);
        found.unwrap_or_else(|| self.origin())
    }

    pub(crate) fn is_home(&self, key: &[u8]) -> bool {
        self.peers.is_empty() || self.home_of(key) == self.origin()
    }
}

//! Home node selection.
//!
//! A node's *view* is the set of nodes that it considers Up, ready, reachable by all others, and
//! not [slow](crate::protocol::monitoring::slow_nodes). A key's home node is a function of the view. Each call needs
//! the view several times, so the view is cached until it is invalidated.

use std::collections::BTreeMap;

use headcount_cluster::primitives::rendezvous;
use headcount_cluster::{NodeId, Origin};

use crate::protocol::State;
use crate::protocol::peers::Peer;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct View {
    pub(super) nodes: BTreeMap<Origin, NodeId>,
    /// The home node of every key, if there is one.
    pub(super) primary: Option<Origin>,
    id: u64,
}

impl State {
    /// The nodes from which home nodes are chosen.
    pub(super) fn view(&self) -> &View {
        let view = self.atomic.view.get_or_init(|| self.build_view());
        debug_assert_eq!(
            *view,
            self.build_view(),
            "the view changed without being recorded"
        );
        view
    }

    fn build_view(&self) -> View {
        let me = self
            .node
            .iter()
            .filter(|_| self.is_in_view())
            .map(|node| (self.origin(), node.clone()));
        let nodes: BTreeMap<_, _> = me
            .chain(
                self.peers_in_view()
                    .map(|(origin, peer)| (origin, peer.member.node.clone())),
            )
            .collect();
        // Nodes that disagree about the primary have different views, and grant each other no lease.
        let primary = self.elect_primary();
        let names: Vec<u8> = nodes
            .keys()
            .chain(&primary)
            .flat_map(|origin| origin.0.to_le_bytes())
            .collect();
        View {
            nodes,
            primary,
            id: xxhash_rust::xxh3::xxh3_64(&names),
        }
    }

    /// Whether this node is in its own view.
    pub(super) fn is_in_view(&self) -> bool {
        self.node.is_some()
            && self.is_advertised_ready()
            && !self.peers.is_excluded(self.origin())
            && !self.slow_nodes.is_slow()
    }

    pub(super) fn peers_in_view(&self) -> impl Iterator<Item = (Origin, &Peer)> {
        let peers = self.peers.iter().map(|(origin, peer)| (*origin, peer));
        peers.filter(|(origin, peer)| self.is_peer_in_view(*origin, peer))
    }

    pub(super) fn is_peer_in_view(&self, origin: Origin, peer: &Peer) -> bool {
        peer.up && peer.ready && peer.slow_cause.is_none() && !self.peers.is_excluded(origin)
    }

    /// Whether an origin, which may be this node's, is in the view.
    pub(crate) fn is_origin_in_view(&self, origin: Origin) -> bool {
        match self.peers.get(&origin) {
            Some(peer) => self.is_peer_in_view(origin, peer),
            None => origin == self.origin() && self.is_in_view(),
        }
    }

    pub(in crate::protocol) fn view_id(&self) -> u64 {
        self.view().id
    }

    /// The home of a key, by this node's view. With `majority` it is the leader, if there is one.
    pub(crate) fn home_of(&self, key: &[u8]) -> Option<Origin> {
        if self.requires_majority() {
            return self.leader();
        }
        if self.peers.is_empty() {
            return Some(self.origin());
        }
        let View { nodes, primary, .. } = self.view();
        let by_hash = || {
            let home = rendezvous::home(key, nodes.values());
            let found = nodes.iter().find(|(_, node)| Some(*node) == home);
            found.map_or(self.origin(), |(origin, _)| *origin)
        };
        Some(primary.unwrap_or_else(by_hash))
    }

    /// Whether any node that takes over this one's keys will have its operations up to `seq`: another
    /// node of the view has applied them, or the view has no other node.
    pub fn is_known_to_next_home(&self, seq: u64) -> bool {
        let applied = self.peers_in_view().map(|(_, peer)| peer.applied).max();
        applied.is_none_or(|applied| applied >= seq)
    }

    /// Asks one node of the view to acknowledge this node's operations so far, which suffices for
    /// [`is_known_to_next_home`](Self::is_known_to_next_home).
    pub(crate) fn request_one_ack(&mut self) {
        let linked = self.peers_in_view().filter(|(_, it)| it.is_established());
        let promptest = linked
            .min_by_key(|(_, it)| (self.peers.is_lagging(it), it.response_times.average_ms()));
        if let Some((origin, _)) = promptest {
            self.peers.request_ack(origin, self.replica.last_seq());
        }
    }

    /// Whether this node is the home node of a key, in its own view.
    pub fn is_home(&self, key: &[u8]) -> bool {
        self.home_of(key) == Some(self.origin())
    }
}

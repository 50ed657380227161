//! The primary: the leader, if any node runs the Redis port in primary mode.
//!
//! The primary can execute any sequence of commands directly on its replica, in
//! [`State::run_round`]. Such commands are not deduplicated, so a caller must not resend one that may
//! have been executed.

use std::net::SocketAddr;

use headcount_cluster::{Incarnation, NodeId, Origin, WallMs};

use crate::format::atomic::{AtomicCommand, AtomicReply, Dot};
use crate::format::wire::{Frame, RedisRole};
use crate::protocol::State;
use crate::protocol::peers::Peer;
use crate::types::error::Result;

#[derive(Debug, Default)]
pub(crate) struct PrimaryState {
    pub(crate) incarnation: Option<Incarnation>,
    redis_address: Option<SocketAddr>,
    redis_host: Option<(String, u16)>,
    /// The latest primary and the one before.
    recent: [Option<Origin>; 2],
}

impl State {
    /// Executes an atomic command within a round.
    pub fn execute_as_primary(
        &mut self,
        command: &AtomicCommand,
        now: WallMs,
    ) -> Result<AtomicReply> {
        self.check_atomic(command, now)?;
        let reply = self.replica.execute_atomic(command, None, now)?;
        self.process_atomic_write();
        Ok(reply)
    }

    /// Orders this node's later writes and messages after the writes that it has applied from the
    /// last two primaries, either of which may have executed a command for it.
    pub fn order_after_primary(&mut self) {
        for origin in self.atomic.primary.recent.into_iter().flatten() {
            let seq = self.origins.applied(origin);
            let dot = Dot { origin, seq };
            if self.origins.find(origin).is_some() && !self.peers.values().all(|peer| peer.has(dot))
            {
                self.replica.depend_on(dot);
            }
        }
    }

    /// Notes and logs a new primary.
    pub(super) fn handle_primary_change(&mut self) {
        let primary = self.primary_origin();
        let [latest, _] = self.atomic.primary.recent;
        if primary.is_some() && primary != latest {
            self.atomic.primary.recent = [primary, latest];
            let name = self.primary().map_or("", NodeId::whole);
            tracing::info!(node = %self.name(), "the primary is now {name}");
        }
    }

    /// Whether this node is the primary.
    pub fn is_primary(&self) -> bool {
        self.is_leader() && self.primary_origin().is_some()
    }

    /// The name of the primary, if this node can reach it.
    pub fn primary(&self) -> Option<&NodeId> {
        let primary = self.primary_origin()?;
        let peer = self.peers.get(&primary).map(|peer| &peer.member.node);
        peer.or(self.node.as_ref())
    }

    fn primary_origin(&self) -> Option<Origin> {
        let mut peers = self.peers.values();
        let is_used =
            self.limits.is_primary_candidate || peers.any(|it| it.redis_role.is_candidate);
        self.leader().filter(|_| is_used)
    }

    /// Announces the address of this node's Redis port to its peers, and the host and port that
    /// clients must use instead.
    pub fn set_redis_address(&mut self, address: SocketAddr, host: Option<(String, u16)>) {
        self.atomic.primary.redis_host = host;
        self.atomic.primary.redis_address = Some(address);
        for peer in self.linked_peers() {
            self.send_redis_role(peer);
        }
    }

    /// Announces that this node has Redis clients in primary mode, which a simulated node can have
    /// without a port.
    pub fn become_primary_candidate(&mut self) {
        if !std::mem::replace(&mut self.replica.limits.is_primary_candidate, true) {
            self.invalidate_view();
            for peer in self.linked_peers() {
                self.send_redis_role(peer);
            }
        }
    }

    /// The Redis ports of the peers in this node's view, each with whether the peer is linked.
    pub fn redis_addresses(&self) -> impl Iterator<Item = (&NodeId, (String, u16), bool)> {
        self.peers_in_view().filter_map(|(_, peer)| {
            let address = peer.redis_role.address?;
            let bound = || (address.ip().to_canonical().to_string(), address.port());
            Some((
                &peer.member.node,
                peer.redis_host.clone().unwrap_or_else(bound),
                peer.is_linked(),
            ))
        })
    }

    /// The nodes whose Redis port is in local mode, although there is a primary.
    pub fn nodes_bypassing_primary(&self) -> Vec<&NodeId> {
        if self.primary().is_none() {
            return Vec::new();
        }
        let me = self.node.iter().map(|me| (me, self.redis_role()));
        let peers = self
            .peers_in_view()
            .map(|(_, it)| (&it.member.node, it.redis_role));
        me.chain(peers)
            .filter(|(_, role)| role.address.is_some() && !role.is_candidate)
            .map(|(node, _)| node)
            .collect()
    }

    /// Whether the commands of this node's Redis clients have to wait for a primary.
    pub(crate) fn lacks_primary(&self) -> bool {
        self.limits.is_primary_candidate
            && (self.leader()).is_none_or(|leader| self.peers.is_unlinked(leader))
    }

    fn redis_role(&self) -> RedisRole {
        RedisRole {
            is_candidate: self.limits.is_primary_candidate,
            address: self.atomic.primary.redis_address,
        }
    }

    pub(crate) fn send_redis_role(&mut self, to: Origin) {
        let role = self.redis_role();
        if self.peers.get(&to).is_some_and(Peer::is_linked) && role != RedisRole::default() {
            if let Some((host, port)) = self.atomic.primary.redis_host.clone() {
                self.peers.send(to, &Frame::RedisHost { host, port });
            }
            self.peers.send(to, &Frame::RedisRole(role));
        }
    }

    pub(crate) fn handle_redis_host(&mut self, from: Origin, host: (String, u16)) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.redis_host = Some(host);
            self.invalidate_view();
        }
    }

    pub(crate) fn handle_redis_role(&mut self, from: Origin, role: RedisRole) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.redis_role = role;
            self.invalidate_view();
        }
    }
}

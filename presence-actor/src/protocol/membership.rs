//! Membership changes and their effect on ephemeral entries, which are hidden while their node is
//! Down and dropped once it is Gone.

use std::collections::BTreeSet;

use headcount_cluster::{ClusterEvent, GoneReason, Member, NodeId, Origin, WallMs};

use super::State;
use super::event::StateEvent;
use super::peers::Peer;
use crate::format::dot::OriginIx;
use crate::format::term_origin;
use crate::format::wire::Frame;
use crate::replica::store::authors::OriginStatus;
use crate::types::limits::TOMBSTONE_RETENTION;

impl State {
    /// Handles a cluster event. Pass frames to [`handle_frame`](Self::handle_frame) instead.
    pub fn handle_cluster(&mut self, event: &ClusterEvent, now: WallMs) {
        match event {
            ClusterEvent::MemberUp(member) => self.handle_member_up(member, now),
            ClusterEvent::MemberCrashed(origin) => {
                self.pubsub.handle_member_crashed(
                    &self.replica,
                    &mut self.peers,
                    &mut self.stats,
                    *origin,
                    now,
                );
                self.handle_member_crashed(*origin);
            }
            ClusterEvent::MemberExited(origin) => self.handle_member_exited(*origin),
            ClusterEvent::MemberDown(member) => self.handle_member_down(member, now),
            ClusterEvent::MemberGone(member, reason) => {
                self.handle_member_gone(member, *reason, now);
            }
            ClusterEvent::MemberSuspended(member) => self.handle_member_suspended(member, now),
            ClusterEvent::MemberFenced(origin, reason) => self.declare_gone(*origin, *reason, now),
            ClusterEvent::LinkUp { peer, .. } => self.handle_link_up(peer),
            ClusterEvent::LinkDown {
                peer, is_graceful, ..
            } => {
                if !is_graceful {
                    self.pubsub
                        .record_broken_link(&self.replica, &mut self.peers, peer.origin());
                }
                self.handle_link_down(peer.origin(), now);
            }
            ClusterEvent::Excluded(origins) => {
                self.peers.set_excluded(origins);
                self.invalidate_view();
            }
            ClusterEvent::PartlyLinked(origins) => {
                self.peers.set_partly_linked(origins);
                self.invalidate_view();
            }
            ClusterEvent::Reincarnated { new, .. } => self.handle_reincarnated(new, now),
            ClusterEvent::SeedsTried { accepted } => self.handle_seeds_tried(*accepted),
            ClusterEvent::ClockCompared => self.handle_clock_compared(now),
            ClusterEvent::StrangerIgnored => self.handle_stranger_ignored(),
            ClusterEvent::Refused => self.handle_refused(),
            ClusterEvent::Alone { tried, has_seeds } => {
                self.readiness.is_seedless = !has_seeds;
                self.handle_alone(tried.clone());
            }
            ClusterEvent::Founding(obstacle) => self.handle_founding_obstacle(obstacle.clone()),
            ClusterEvent::Identified(identity) => self.handle_identified(identity, now),
            ClusterEvent::Frame { .. }
            | ClusterEvent::LinkWritable { .. }
            | ClusterEvent::Incompatible
            | ClusterEvent::Superseded { .. } => {}
        }
    }

    /// Marks a new or returning member Up.
    pub fn handle_member_up(&mut self, member: &Member, now: WallMs) {
        if self.origins.is_gone(member.origin()) {
            // The membership layer may never have learned that this origin is Gone, or may have
            // forgotten it.
            self.events.push_back(StateEvent::DeclareGone(
                member.origin(),
                GoneReason::Reported,
            ));
            return;
        }
        let ix = self.replica.add_peer(member);
        self.replica.origins.get_mut(ix).is_member = true;
        self.peers.record_up(member, self.uptime.round());
        self.begin_return(member.origin(), now);
        self.seats_member_up(member.origin());
        self.end_gc_hold(member.origin());
        self.atomic_member_changed();
        self.update_readiness();
    }

    /// Records that a member's port refuses connections, which a firewall can cause too.
    pub fn handle_member_crashed(&mut self, origin: Origin) {
        self.peers
            .record_seeming_crash(origin, self.uptime.uptime());
    }

    /// Records that a member's process has certainly ended.
    pub fn handle_member_exited(&mut self, origin: Origin) {
        self.peers.record_exit(origin, self.uptime.uptime());
        self.invalidate_view();
    }

    /// Whether an origin has certainly ended, so that its leases may be revoked before they expire.
    pub fn has_exited(&self, origin: Origin) -> bool {
        self.peers.has_exited(origin)
    }

    /// Whether an origin has exited, or is behind a firewall that rejects. Nothing may be granted
    /// because of this.
    pub fn seems_crashed(&self, origin: Origin) -> bool {
        self.peers.seems_crashed(origin)
    }

    /// Marks a member Down and hides its ephemeral entries.
    pub fn handle_member_down(&mut self, member: &Member, now: WallMs) {
        let uptime = self.uptime.uptime();
        if self.is_returning(member.origin()) {
            self.peers.record_suspicion();
        }
        if let Some(peer) = self.peers.get_mut(member.origin()) {
            // Keep its subscriptions: they are resent only on a new link, and the current link may
            // survive.
            if std::mem::take(&mut peer.up) {
                peer.down_since = uptime;
            }
        }
        self.pubsub.handle_member_down(member.origin());
        self.seats_member_down(member.origin());
        if let Some(ix) = self.origins.find(member.origin())
            && self.origins.status(ix) == OriginStatus::Up
        {
            self.peers.record_suspicion();
            self.witness_loss(ix, now);
            self.replica.change_status(
                ix,
                OriginStatus::Hidden {
                    since: self.uptime.uptime(),
                },
                now,
            );
        }
        self.atomic_member_changed();
        self.update_readiness();
    }

    /// Marks a member Gone, drops its ephemeral entries and notifies peers.
    pub fn handle_member_gone(&mut self, member: &Member, reason: GoneReason, now: WallMs) {
        self.declare_gone(member.origin(), reason, now);
    }

    /// Forgets a member that has timed out, but keeps its ephemeral entries hidden. If it returns, it
    /// will not send them again, and this node's snapshots would delete them everywhere.
    pub fn handle_member_suspended(&mut self, member: &Member, now: WallMs) {
        if self.peers.contains_key(&member.origin()) {
            self.record_timeout(member.origin());
            self.remove_member(member.origin(), now);
            self.update_readiness();
        }
    }

    /// Permanently drops an origin's ephemeral entries and notifies peers.
    pub(crate) fn declare_gone(&mut self, origin: Origin, reason: GoneReason, now: WallMs) {
        if self.mark_gone(origin, reason, now) {
            self.broadcast_gone(&[origin], reason);
            self.update_readiness();
        }
    }

    /// Permanently drops an origin's ephemeral entries. Returns `false` if it is this node or was
    /// already Gone.
    pub(crate) fn mark_gone(&mut self, origin: Origin, reason: GoneReason, now: WallMs) -> bool {
        if origin == self.origin() || self.origins.is_gone(origin) {
            return false;
        }
        let ix = self.replica.intern(origin);
        if reason == GoneReason::GraceOver {
            self.record_timeout(origin);
        }
        if reason == GoneReason::Left {
            self.take_over_persistence(origin, now);
        } else if self.peers.contains_key(&origin) {
            self.peers.record_removal(origin, self.uptime.uptime());
        }
        self.witness_loss(ix, now);
        self.replica.schedule_purge(ix, now);
        self.report_if_never_linked(origin);
        self.remove_member(origin, now);
        true
    }

    fn witness_loss(&mut self, ix: OriginIx, now: WallMs) {
        if self.readiness.is_ready() {
            self.replica.witness_loss(ix, now);
        }
    }

    /// What a node learns while it joins or restores its data precedes its subscriptions. The origin of
    /// a Raft term is not a node, and publishes nothing.
    pub(crate) fn report_if_never_linked(&mut self, gone: Origin) {
        if self.readiness.is_ready() && !term_origin::is_term(gone) {
            self.pubsub
                .report_if_never_linked(&self.replica, &self.peers, gone);
        }
    }

    fn record_timeout(&mut self, origin: Origin) {
        self.peers.record_timeout(origin, self.uptime.uptime());
        if !self.is_gc_held_for(origin) {
            self.hold_gc(origin, TOMBSTONE_RETENTION);
        }
    }

    fn remove_member(&mut self, origin: Origin, now: WallMs) {
        let was_peer = self.peers.contains_key(&origin);
        self.forget_peer(origin, now);
        if was_peer {
            self.update_persistent_nodes(now);
        }
        self.drop_replies(origin);
        self.invalidate_view();
        self.atomic_link_changed(origin, now);
        self.notices.forget(origin);
    }

    /// Switches this node to a new origin, because peers have declared the old one Gone.
    pub fn handle_reincarnated(&mut self, member: &Member, now: WallMs) {
        let old = self.origin();
        self.replica.reincarnate(member.origin(), now);
        self.atomic.primary.incarnation = Some(member.incarnation);
        self.invalidate_view();
        self.abandon_calls(old, now);
        for peer in self.peers.values_mut() {
            // Acknowledgements and cursors refer to the old origin's stream.
            peer.applied = 0;
            peer.link.cursor = None;
        }
        self.max_acked = 0;
        self.pubsub
            .handle_reincarnated(&self.replica, &mut self.peers, &mut self.stats);
    }

    /// The nodes that are Down, or have timed out within the last day.
    pub fn absent_nodes(&self) -> Vec<NodeId> {
        self.peers.absent_nodes()
    }

    /// Makes a joining node count absent nodes that it has never contacted, as its peers do.
    pub(crate) fn add_absent_nodes(&mut self, mut absent: Vec<(NodeId, u64)>) {
        if !self.readiness.is_ready() && !absent.is_empty() {
            absent.retain(|(node, _)| Some(node) != self.node.as_ref());
            self.peers.record_absent(absent, self.uptime.uptime());
        }
    }

    /// The nodes that are Up or are about to be Up again, this one included.
    pub fn running_nodes(&self) -> BTreeSet<NodeId> {
        self.peers
            .running_nodes()
            .chain(&self.node)
            .cloned()
            .collect()
    }

    /// Whether a node may have kept running through the recent end of its incarnation, because a long
    /// partition has healed.
    pub fn may_be_rejoining(&self, node: &NodeId) -> bool {
        self.peers.is_rejoining(node)
    }

    /// The ready peers whose data this node has merged since their links were established.
    pub fn merged_peers(&self) -> BTreeSet<Origin> {
        let merged = self
            .peers
            .connected_nodes()
            .filter(|peer| peer.ready && peer.is_merged_into(&self.replica));
        merged.map(|peer| peer.member.origin()).collect()
    }

    /// Whether those are all the ready peers that have a link.
    pub fn has_merged_all_peers(&self) -> bool {
        self.peers
            .connected_nodes()
            .all(|peer| !peer.ready || peer.is_merged_into(&self.replica))
    }

    /// Notifies peers that these origins are Gone.
    pub(crate) fn broadcast_gone(&mut self, origins: &[Origin], reason: GoneReason) {
        let gone = origins
            .iter()
            .map(|origin| (*origin, self.gc_hold_ms(*origin)))
            .collect();
        // Only `Left` makes peers stop keeping anything for an origin.
        let reason = if reason == GoneReason::Forgotten {
            GoneReason::Left
        } else {
            reason
        };
        self.peers
            .broadcast(Peer::is_linked, &Frame::Gone { gone, reason });
    }
}

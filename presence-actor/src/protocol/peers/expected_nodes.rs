//! Which nodes should be present, and the rules that count them.
//!
//! A node is Up, Down (possibly *crashed*), or has *timed out* after its grace period. One that stays
//! Down while the others serve, or as the only one, is *presumed dead* within a minute. A lone node
//! cannot tell a partition from a loss, so each rule chooses which mistake it can afford:
//!
//! | rule | decides | counts as missing |
//! |---|---|---|
//! | [`connected_nodes`](Peers::connected_nodes) | the startup quorum | what `cluster_size` lacks |
//! | [`up_count`](Peers::up_count) | health | the same |
//! | [`may_be_cut_off`](Peers::may_be_cut_off) | whether a stop is recorded | Down, unless crashed or presumed dead |
//! | [`is_outnumbered`](Peers::is_outnumbered) | whether an unlisted player is offline | the same |
//! | [`are_most_absent`](Peers::are_most_absent) | whether unknown authors time out | silent or timed out |
//! | [`is_majority_of_known`](Peers::is_majority_of_known) | whether Raft may start | Down or timed out |
//! | [`running_nodes`](Peers::running_nodes) | who votes on conflicting claims | only those that are rejoining |
//!
//! A node that has restarted from its file has no peers yet, so `State` also counts the nodes that the
//! file names.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Member, NodeId, Origin};

use super::{FIRST_LINK_ROUNDS, Peer, Peers};
use crate::format::dot::OriginIx;
use crate::format::term_origin;
use crate::protocol::Replica;
use crate::replica::origin::OriginState;
use crate::replica::store::authors::OriginStatus;
use crate::telemetry::uptime::Uptime;
use crate::types::limits::TOMBSTONE_RETENTION;

/// How long a crash is remembered if the node is Gone. By then, its leases have expired anyway.
const CRASH_RETENTION: Duration = Duration::from_mins(10);

/// How long a node is Down before it can be presumed dead. With the detection time, it is under a minute.
const PRESUMED_DEAD_AFTER: Duration = Duration::from_secs(50);

/// How long a node that became Gone while it was Up is expected back.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node that has timed out may return.
pub(crate) fn absence_limit() -> Duration {
    Knob::TombstoneRetentionSeconds.cap_seconds(TOMBSTONE_RETENTION)
}

/// The facts.
impl Peers {
    pub(crate) fn record_up(&mut self, member: &Member, round: u64) {
        let had_timed_out = self.timed_out.remove(&member.node).is_some();
        self.exited.remove(&member.origin());
        self.seemingly_crashed.remove(&member.origin());
        let peer = self.get_or_add(member);
        peer.was_separated |= had_timed_out && peer.interest_acked.is_none();
        if !peer.up {
            peer.up = true;
            peer.is_presumed_dead = false;
            peer.link.connect_deadline = round + FIRST_LINK_ROUNDS;
        }
    }

    pub(crate) fn record_suspicion(&mut self) {
        self.suspicions += 1;
    }

    pub(crate) fn record_exit(&mut self, origin: Origin, at: Uptime) {
        self.exited.insert(origin, at);
    }

    pub(crate) fn record_seeming_crash(&mut self, origin: Origin, at: Uptime) {
        self.seemingly_crashed.insert(origin, at);
    }

    pub(crate) fn record_timeout(&mut self, origin: Origin, at: Uptime) {
        if let Some(peer) = self.by_origin.get(&origin).filter(|it| !it.is_tool()) {
            self.timed_out
                .insert(peer.member.node.clone(), at.plus(absence_limit()));
        }
    }

    /// Records that a peer is Gone although it has not left.
    pub(crate) fn record_removal(&mut self, origin: Origin, at: Uptime) {
        let peer = self
            .counted()
            .find(|peer| peer.up && peer.member.origin() == origin);
        let node = peer.map(|peer| peer.member.node.clone());
        self.rejoining.extend(node.map(|node| (node, at)));
    }

    /// Records that a peer is not ready. A node that reincarnates stays ready, so this one is a new
    /// process, or is leaving and has already handed over its actors.
    pub(crate) fn record_unready(&mut self, origin: Origin) {
        if let Some(peer) = self.by_origin.get(&origin) {
            self.rejoining.remove(&peer.member.node);
        }
    }

    /// Counts those of the nodes that are not peers as timed out, each for so many milliseconds.
    pub(crate) fn record_absent(&mut self, nodes: Vec<(NodeId, u64)>, now: Uptime) {
        let peers = self.by_origin.values();
        let known: BTreeSet<&NodeId> = peers.map(|peer| &peer.member.node).collect();
        let is_absent = |node: &NodeId| !known.contains(node) && !node.is_tool();
        for (node, ms) in nodes.into_iter().filter(|(node, _)| is_absent(node)) {
            let until = now.plus(Duration::from_millis(ms).min(absence_limit()));
            let known = self.timed_out.entry(node).or_insert(until);
            *known = until.max(*known);
        }
    }

    pub(crate) fn set_excluded(&mut self, origins: &BTreeSet<Origin>) {
        self.excluded.clone_from(origins);
    }

    pub(crate) fn set_partly_linked(&mut self, origins: &BTreeSet<Origin>) {
        self.partly_linked.clone_from(origins);
    }

    /// Stops expecting a node that has timed out. Returns whether it was expected.
    pub(crate) fn forget_timeout(&mut self, node: &NodeId) -> bool {
        self.timed_out.remove(node).is_some()
    }

    /// Forgets the nodes that were lost long ago.
    pub(crate) fn forget_lost_nodes(&mut self, now: Uptime) {
        if !self.may_be_cut_off() || self.silent_count() == 1 {
            for peer in self.by_origin.values_mut().filter(|peer| !peer.up) {
                peer.is_presumed_dead |= now.since(peer.down_since) >= PRESUMED_DEAD_AFTER;
            }
        }
        self.timed_out.retain(|_, until| *until > now);
        self.rejoining
            .retain(|_, at| now.since(*at) < REJOIN_TIMEOUT);
        for crashed in [&mut self.exited, &mut self.seemingly_crashed] {
            crashed.retain(|origin, at| {
                self.by_origin.contains_key(origin) || now.since(*at) < CRASH_RETENTION
            });
        }
    }

    pub(crate) fn suspicions(&self) -> u64 {
        self.suspicions
    }

    pub(crate) fn has_exited(&self, origin: Origin) -> bool {
        self.exited.contains_key(&origin)
    }

    pub(crate) fn seems_crashed(&self, origin: Origin) -> bool {
        self.has_exited(origin) || self.seemingly_crashed.contains_key(&origin)
    }

    pub(crate) fn is_rejoining(&self, node: &NodeId) -> bool {
        self.rejoining.contains_key(node)
    }

    pub(crate) fn is_excluded(&self, origin: Origin) -> bool {
        self.excluded.contains(&origin)
    }

    pub(crate) fn has_all_links(&self, origin: Origin) -> bool {
        !self.partly_linked.contains(&origin)
    }

    pub(crate) fn timed_out_count(&self) -> usize {
        self.timed_out.len()
    }

    pub(crate) fn nodes_up(&self) -> Vec<(Origin, NodeId)> {
        let up = self.iter().filter(|(_, peer)| peer.up && !peer.is_tool());
        up.map(|(origin, peer)| (*origin, peer.member.node.clone()))
            .collect()
    }

    /// The nodes that are Down, or timed out and may be running on the other side of a partition.
    pub(crate) fn absent_nodes(&self) -> Vec<NodeId> {
        let down = self.counted().filter(|peer| !peer.up);
        let down = down.map(|peer| &peer.member.node);
        let absent: BTreeSet<&NodeId> = down.chain(self.timed_out.keys()).collect();
        absent.into_iter().cloned().collect()
    }

    /// The same, each with the milliseconds for which it may still return. A joining node must not
    /// begin that time again, or regular deploys would keep a lost node expected for good.
    pub(crate) fn absences(&self, now: Uptime) -> Vec<(NodeId, u64)> {
        let with_time = |node: NodeId| {
            let until = self.timed_out.get(&node);
            let time = until.map_or_else(absence_limit, |until| until.since(now));
            (node, time.as_millis() as u64)
        };
        self.absent_nodes().into_iter().map(with_time).collect()
    }

    /// The peers that the rules count: all but tools.
    pub(crate) fn counted(&self) -> impl Iterator<Item = &Peer> {
        self.values().filter(|peer| !peer.is_tool())
    }
}

/// The rules.
impl Peers {
    /// The peers that count towards the startup quorum.
    pub(crate) fn connected_nodes(&self) -> impl Iterator<Item = &Peer> {
        self.counted()
            .filter(|peer| peer.up && peer.is_established())
    }

    /// How many nodes are Up, this one included.
    pub(crate) fn up_count(&self) -> usize {
        1 + self.counted().filter(|peer| peer.up).count()
    }

    /// The other nodes that are Up, or are about to be Up again.
    pub(crate) fn running_nodes(&self) -> impl Iterator<Item = &NodeId> {
        let up = self.counted().filter(|peer| peer.up);
        up.map(|peer| &peer.member.node)
            .chain(self.rejoining.keys())
    }

    /// Whether at least half of the members that may be running are Down.
    pub(crate) fn may_be_cut_off(&self) -> bool {
        self.silent_count() >= self.up_count()
    }

    /// Whether more than half of them are.
    pub(crate) fn is_outnumbered(&self) -> bool {
        self.silent_count() > self.up_count()
    }

    /// How many members are Down, and may be running on the other side of a partition.
    fn silent_count(&self) -> usize {
        let down = self
            .counted()
            .filter(|peer| !peer.up && !peer.is_presumed_dead);
        down.filter(|peer| !self.has_exited(peer.member.origin()))
            .count()
    }

    /// The members that are Down without any sign of a crash, each with the time since which it is.
    pub(crate) fn unreachable_origins(&self) -> impl Iterator<Item = (Origin, Uptime)> {
        let down = self.counted().filter(|peer| !peer.up);
        down.map(|peer| (peer.member.origin(), peer.down_since))
            .filter(|(origin, _)| !self.seems_crashed(*origin))
    }

    /// Whether all ready members that are Up have confirmed an interest version, with or without a link.
    pub(crate) fn have_all_confirmed(&self, version: u64) -> bool {
        let mut awaited = self.counted().filter(|peer| peer.up && peer.ready);
        awaited.all(|peer| peer.confirmed_interest() >= version)
    }

    /// Whether more nodes are silent or have timed out than are Up.
    pub(crate) fn are_most_absent(&self) -> bool {
        self.silent_count() + self.timed_out.len() > self.up_count()
    }

    /// Whether so many nodes are more than half of all that this one knows of.
    pub(crate) fn is_majority_of_known(&self, nodes: usize) -> bool {
        2 * nodes > 1 + self.counted().count() + self.timed_out.len()
    }

    /// Whether an origin is neither a member nor Gone. It times out after the grace period.
    pub(crate) fn has_unknown_authors(&self, replica: &Replica) -> bool {
        let is_unknown = |(ix, state): (OriginIx, &OriginState)| {
            ix != replica.me
                && replica.origins.status(ix) != OriginStatus::Gone
                && !self.contains_key(&state.origin)
                && !term_origin::is_term(state.origin)
        };
        replica.origins.iter().any(is_unknown)
    }
}

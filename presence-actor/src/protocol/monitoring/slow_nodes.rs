//! Slow node detection: a node that responds much more slowly than the others stops serving atomic
//! commands: it hands the lead to another voter.
//!
//! There is one rule for all causes. A `Probe` takes the path of a command: the link, the peer's
//! process and its disk. Each node compares its peers' response times, and sends
//! its verdict with each probe. Only the slow node itself counts the verdicts and announces the
//! result. All nodes therefore agree on it.
//!
//! Invariant: a node remains slow only on the verdict of one that is not, so some node always serves.

use std::collections::BTreeMap;

use headcount_cluster::{NodeId, Origin, WallMs};

use crate::format::wire::{Frame, ProbeReply};
use crate::protocol::peers::{MAX_WAIT_MS, Peer};
use crate::protocol::{State, StateEvent};
use crate::telemetry::health::SlowCause;

/// A link that delivers this much in a gossip round is busy, not slow.
const BUSY_LINK_BYTES: usize = 256 * 1024;

/// Gossip rounds after a leader was found starved in which its successor's load is blamed instead.
const SUCCESSION_ROUNDS: u64 = 150;

#[derive(Debug, Default)]
pub(crate) struct SlowNodes {
    own: OwnState,
    /// Whether a peer may still take this node for slow.
    has_been_slow: bool,
    /// The probes that wait for the disk: when each arrived, and the last saved record then.
    held: BTreeMap<Origin, (WallMs, u64)>,
    /// The gossip round in which a peer last announced that it is starved.
    starved_peer_round: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum OwnState {
    #[default]
    Prompt,
    /// It has become as slow as its predecessor as the leader. The commands are the cause, such as
    /// long scripts, and another handover would not help.
    Overloaded,
    Slow(SlowCause),
}

impl SlowNodes {
    /// Whether this node is slow.
    pub(in crate::protocol) fn is_slow(&self) -> bool {
        matches!(self.own, OwnState::Slow(_))
    }

    /// Whether this node responds slowly, but keeps its role.
    pub(in crate::protocol) fn is_overloaded(&self) -> bool {
        self.own == OwnState::Overloaded
    }

    fn announced(&self) -> Option<SlowCause> {
        match self.own {
            OwnState::Slow(cause) => Some(cause),
            OwnState::Prompt | OwnState::Overloaded => None,
        }
    }
}

impl State {
    /// The nodes that are slow, which may include this one.
    pub fn slow_nodes(&self) -> BTreeMap<&NodeId, SlowCause> {
        let peers = self.peers.values();
        let peers = peers.filter_map(|peer| Some((&peer.member.node, peer.slow_cause?)));
        let me = self.node.as_ref().zip(self.slow_nodes.announced());
        peers.chain(me).collect()
    }

    pub(in crate::protocol) fn slow_nodes_round(&mut self, now: WallMs) {
        let compared = self.compared_peers();
        self.measure(&compared, now);
        self.send_probes(&compared, now);
        self.update_own_state(&compared);
    }

    /// The peers that could serve atomic commands in place of this node.
    fn compared_peers(&self) -> Vec<Origin> {
        if !self.is_advertised_ready() || !self.is_voter(self.origin()) {
            return Vec::new();
        }
        let peers = self.peers.iter().filter(|(origin, peer)| {
            peer.up && peer.ready && peer.has_been_linked && self.is_voter(**origin)
        });
        peers.map(|(origin, _)| *origin).collect()
    }

    fn measure(&mut self, compared: &[Origin], now: WallMs) {
        let mut averages = Vec::new();
        for peer in self.peers.select_mut(compared) {
            let is_busy = std::mem::take(&mut peer.link.received_bytes) >= BUSY_LINK_BYTES;
            if peer.is_established() {
                let pending_ms = peer.link.probed_at.map_or(0, |at| now.since_ms(at));
                peer.response_times.record_round(pending_ms, is_busy);
            }
            averages.push(peer.response_times.average_ms());
        }
        averages.sort_unstable();
        // For any peer above it, this is the lower median of the others.
        let typical_ms = (averages.len().checked_sub(2)).map(|others| averages[others / 2]);
        let mut verdicts = Vec::new();
        for peer in self.peers.select_mut(compared) {
            let was_slow = peer.response_times.verdict().is_some();
            peer.response_times.compare(typical_ms);
            // The next probe must wait for the reply to this one, which is many seconds away if the
            // peer is saturated.
            if let Some(cause) = peer.response_times.verdict()
                && !was_slow
                && peer.link.probed_at.is_some()
            {
                verdicts.push((peer.member.origin(), cause));
            }
        }
        for (to, cause) in verdicts {
            self.peers.send(to, &Frame::Verdict(cause));
        }
    }

    /// Probes the peers in turn, and the slowest in each round, so that the cost does not depend on
    /// the size of the cluster.
    fn send_probes(&mut self, compared: &[Origin], now: WallMs) {
        let times = |origin: &Origin| &self.peers[origin].response_times;
        let turn = (self.uptime.round() as usize).checked_rem(compared.len());
        let slowest = (compared.iter())
            .filter(|origin| times(origin).is_suspect())
            .max_by_key(|origin| times(origin).average_ms());
        for to in turn.map(|it| &compared[it]).into_iter().chain(slowest) {
            if let Some(peer) = self.peers.get_mut(*to)
                && peer.is_established()
                && peer.link.probed_at.is_none()
            {
                peer.link.probed_at = Some(now);
                let verdict = peer.response_times.verdict();
                self.peers.send(*to, &Frame::Probe { verdict });
            }
        }
    }

    fn update_own_state(&mut self, compared: &[Origin]) {
        let before = self.slow_nodes.own;
        let is_leader = self.is_leader();
        let is_successor = (self.slow_nodes.starved_peer_round)
            .is_some_and(|round| self.uptime.round() < round + SUCCESSION_ROUNDS);
        let own = match (before, self.count_verdicts(compared)) {
            (_, None) => OwnState::Prompt,
            (OwnState::Prompt, Some(SlowCause::Processor)) if is_leader && is_successor => {
                OwnState::Overloaded
            }
            (OwnState::Overloaded, Some(SlowCause::Processor)) if is_leader => before,
            (OwnState::Prompt | OwnState::Overloaded, Some(cause)) => OwnState::Slow(cause),
            (OwnState::Slow(_), Some(_)) => before,
        };
        if own == before {
            return;
        }
        if own == OwnState::Overloaded || before == OwnState::Overloaded {
            let event = StateEvent::Overloaded(own == OwnState::Overloaded);
            self.events.push_back(event);
        }
        let announced = self.slow_nodes.announced();
        self.slow_nodes.own = own;
        self.invalidate_view();
        let cause = self.slow_nodes.announced();
        if cause != announced {
            self.slow_nodes.has_been_slow = true;
            self.peers
                .broadcast(Peer::is_established, &Frame::Slow(cause));
            let event = |node| StateEvent::SlowNode { node, cause };
            self.events.extend(self.replica.node.clone().map(event));
        }
    }

    /// Why this node is slow, if its peers agree that it is. It takes most nodes to make it slow, but
    /// only half of its prompt peers to keep it so.
    fn count_verdicts(&self, compared: &[Origin]) -> Option<SlowCause> {
        let peers = || compared.iter().map(|origin| &self.peers[origin]);
        let prompt_peers = || peers().filter(|peer| peer.slow_cause.is_none());
        let verdicts = || prompt_peers().filter_map(|peer| peer.verdict_on_me);
        let cause = verdicts().max_by_key(|it| verdicts().filter(|other| other == it).count())?;
        let all_verdicts = peers().filter(|peer| peer.verdict_on_me.is_some()).count();
        (2 * verdicts().count() >= prompt_peers().count()
            && (self.slow_nodes.own != OwnState::Prompt || 2 * all_verdicts > compared.len() + 1))
            .then_some(cause)
    }

    pub(crate) fn handle_verdict(&mut self, from: Origin, verdict: Option<SlowCause>) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.verdict_on_me = verdict;
        }
    }

    pub(crate) fn handle_probe(&mut self, from: Origin, verdict: Option<SlowCause>, now: WallMs) {
        self.handle_verdict(from, verdict);
        match self.log_position_if_saving() {
            Some(saved) => drop(self.slow_nodes.held.insert(from, (now, saved))),
            None => self.answer_probe(from, 0, now),
        }
    }

    /// Answers the probes that have waited for one write of the log, or for as long as counts.
    pub(crate) fn answer_held_probes(&mut self, now: WallMs) {
        let position = self.log_position_if_saving();
        let is_due = |_: &Origin, (at, saved): &mut (WallMs, u64)| {
            position != Some(*saved) || now.since_ms(*at) >= MAX_WAIT_MS
        };
        let due: Vec<_> = self.slow_nodes.held.extract_if(.., is_due).collect();
        for (from, (at, _)) in due {
            self.answer_probe(from, now.since_ms(at), now);
        }
    }

    fn answer_probe(&mut self, to: Origin, disk_ms: u64, now: WallMs) {
        self.detect_stall(now);
        let reply = ProbeReply {
            disk_ms,
            stalled_ms: self.stalls.total().as_millis() as u64,
        };
        self.peers.send_direct(to, &Frame::ProbeReply(reply));
    }

    pub(crate) fn handle_probe_reply(&mut self, from: Origin, reply: ProbeReply, now: WallMs) {
        if let Some(peer) = self.peers.get_mut(from)
            && let Some(at) = peer.link.probed_at.take()
        {
            peer.response_times.record_reply(now.since_ms(at), reply);
            self.detect_stall(now);
            let own_stalls = self.stalls.total();
            self.peers.record_reported_stall(from, own_stalls);
        }
    }

    pub(crate) fn handle_slow(&mut self, from: Origin, cause: Option<SlowCause>) {
        if let Some(peer) = self.peers.get_mut(from)
            && std::mem::replace(&mut peer.slow_cause, cause) != cause
        {
            if let Some(cause) = cause {
                peer.response_times.presume_slow(cause);
            }
            let node = peer.member.node.clone();
            self.events.push_back(StateEvent::SlowNode { node, cause });
            if cause == Some(SlowCause::Processor) {
                self.slow_nodes.starved_peer_round = Some(self.uptime.round());
            }
            self.invalidate_view();
        }
    }

    /// Repeats the last announcement on a new link. The peer is taken to agree until its next probe,
    /// so that a rolling restart of the others does not end the verdict.
    pub(crate) fn send_slowness(&mut self, to: Origin) {
        if self.slow_nodes.has_been_slow
            && let Some(peer) = self.peers.get_mut(to).filter(|peer| peer.is_established())
        {
            let cause = self.slow_nodes.announced();
            peer.verdict_on_me = peer.verdict_on_me.or(cause);
            self.peers.send(to, &Frame::Slow(cause));
        }
    }
}

//! Graceful leaves of voters.
//!
//! Invariant: a leaving node stops only when the nodes that remain can elect a leader without it.
//! Until then it votes, and campaigns if only its log can win.
//!
//! Two nodes that leave together could each rely on the other, and a leader could promote a node
//! that is about to stop. So a node decides only after the voters have acknowledged its leave. Links
//! are ordered, so by then it knows of every such step that they took without knowing of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::Origin;

use super::losses::Exit;
use super::voters::is_live;
use crate::format::consensus::{Availability, Status, VoterId};
use crate::protocol::State;
use crate::protocol::peers::Peer;
use crate::telemetry::uptime::Uptime;

/// How long the removal of a leaving voter waits for its replacement to get the log.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The voters that are leaving or have left.
pub(super) type Departures = BTreeMap<VoterId, Departure>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Departure {
    began_at: Uptime,
    origin: Origin,
    has_disk: bool,
}

impl State {
    pub(super) fn record_availability(&mut self, origin: Origin, status: &Status) {
        let departures = &mut self.consensus.departures;
        match status.availability {
            Availability::Leaving => {
                departures.entry(status.id).or_insert(Departure {
                    began_at: self.replica.uptime.uptime(),
                    origin,
                    has_disk: status.has_disk,
                });
            }
            Availability::Starting | Availability::Available => drop(departures.remove(&status.id)),
            Availability::Stalled => {}
        }
    }

    /// Records this node's own leave, and forgets the nodes that are neither linked nor voters.
    pub(super) fn update_departures(&mut self) {
        let consensus = &mut self.consensus;
        consensus.departures.retain(|id, _| {
            consensus.routes.contains_key(id) || consensus.known.configuration.is_voter(*id)
        });
        if self.is_leaving() {
            self.record_availability(self.origin(), &self.status());
        }
    }

    pub(crate) fn handle_leave_ack(&mut self, from: Origin) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.link.has_acked_leave = true;
        }
    }

    pub(super) fn is_departing(&self, id: VoterId) -> bool {
        self.consensus.departures.contains_key(&id)
    }

    /// The voters that have completed a leave.
    pub(super) fn leaves(&self) -> impl Iterator<Item = (VoterId, Exit)> {
        let voters = self.consensus.known.configuration.all_voters();
        voters.filter_map(|(id, name)| {
            let departure = self.consensus.departures.get(id)?;
            let (name, has_disk) = (name.clone(), departure.has_disk);
            (self.origins.is_gone(departure.origin)).then_some((*id, Exit { name, has_disk }))
        })
    }

    /// Whether the leaving voters can wait longer for their replacements.
    pub(super) fn may_await_replacements(&self) -> bool {
        let raft = &self.consensus.raft;
        let is_present = |id| id == raft.id() || self.consensus.routes.contains_key(&id);
        let departures = self.consensus.departures.iter();
        let leaving =
            departures.filter(|(id, _)| raft.configuration().is_voter(**id) && is_present(**id));
        let longest = leaving.map(|(_, it)| self.age_of(*it)).max();
        longest.is_some_and(|age| age < REPLACEMENT_TIMEOUT)
    }

    fn age_of(&self, departure: Departure) -> Duration {
        self.uptime.uptime().since(departure.began_at)
    }

    /// Whether a leaving node has yet to hand over its leadership or its vote.
    pub fn is_needed_as_voter(&self) -> bool {
        if self.is_standalone() || self.is_tool() {
            return false;
        }
        let (status, configuration) = (self.status(), &self.consensus.known.configuration);
        let participants = self.participants(&status);
        if !participants.iter().any(|it| it.suitability.is_available) {
            return false;
        }
        if !configuration.is_quorum(|id, _| is_live(&participants, id)) {
            // A voter may just have exited. The next generation would then await this node's disk.
            return configuration.is_voter(status.id)
                && self.readiness.is_ready()
                && !self.lacks_majority();
        }
        if self.peers.values().any(|peer| self.awaits_leave_ack(peer)) {
            return true;
        }
        if !configuration.is_voter(status.id) {
            return self.is_leader();
        }
        self.has_successor()
            || self.leader().is_none()
            || configuration.is_joint()
            || self.wanted_voters(&configuration.voters, &participants, |_| true)
                != configuration.voters
    }

    fn awaits_leave_ack(&self, peer: &Peer) -> bool {
        let is_voter = |it: &Status| self.consensus.known.configuration.is_voter(it.id);
        self.is_leaving()
            && self.limits.voters.is_empty()
            && !peer.link.has_acked_leave
            && peer.live_status().is_some_and(is_voter)
            && !self.consensus.storage.is_stalled(self.uptime.round())
    }
}

//! Lost nodes: which voters have exited, and for how long the others have been silent.
//!
//! Invariant: a voter counts as exited only on evidence that no partition can produce. Silence lets a
//! leader remove a voter, which takes a quorum, but never lets a side without a leader continue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headcount_cluster::{NodeId, Origin};

use crate::format::consensus::VoterId;
use crate::protocol::State;
use crate::telemetry::uptime::Uptime;

/// How long a node is Down before a cluster with a leader stops counting on it.
const REMOVAL_DELAY: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Losses {
    exits: BTreeMap<VoterId, Exit>,
    /// The voters that are not Up, and since when.
    absent_since: BTreeMap<VoterId, Uptime>,
    /// The members that had been absent for long when there last was a leader.
    pub(super) long_absent: BTreeSet<NodeId>,
    /// Since when this ready node has had no leader.
    leaderless_since: Option<Uptime>,
}

/// A node whose process has ended, and has no successor.
#[derive(Debug, Clone)]
pub(super) struct Exit {
    pub(super) name: NodeId,
    /// Whether its log has outlasted it.
    pub(super) has_disk: bool,
}

impl State {
    pub(super) fn update_losses(&mut self) {
        let mut losses = std::mem::take(&mut self.consensus.losses);
        let (now, has_leader) = (self.uptime.uptime(), self.leader().is_some());
        let configuration = &self.consensus.known.configuration;
        losses.exits.extend(self.crashes().chain(self.leaves()));
        losses.exits.retain(|id, exit| {
            (!has_leader || configuration.contains(*id)) && !self.is_up(&exit.name)
        });
        let absent = (configuration.all_voters()).filter(|(_, name)| !self.is_up(name));
        let since = |id| *losses.absent_since.get(&id).unwrap_or(&now);
        losses.absent_since = absent.map(|(id, _)| (*id, since(*id))).collect();
        if has_leader {
            losses.long_absent = self.peers.absent_nodes().into_iter().collect();
            for peer in self.peers.values().filter(|peer| !peer.up) {
                if now.since(peer.down_since) < REMOVAL_DELAY {
                    losses.long_absent.remove(&peer.member.node);
                }
            }
            losses.leaderless_since = None;
        } else if self.readiness.is_ready() {
            losses.long_absent.retain(|name| !self.is_up(name));
            losses.leaderless_since.get_or_insert(now);
        }
        self.consensus.losses = losses;
    }

    fn crashes(&self) -> impl Iterator<Item = (VoterId, Exit)> {
        let exited = self.peers.iter().filter(|(it, _)| self.has_exited(**it));
        exited.filter_map(|(_, peer)| {
            let status = peer.status.as_ref()?;
            let (name, has_disk) = (peer.member.node.clone(), status.has_disk);
            Some((status.id, Exit { name, has_disk }))
        })
    }

    /// The members whose exits this node reports while it has no leader, because the proposer of the
    /// next generation may have missed them.
    pub(super) fn exits_to_report(&self) -> Vec<Origin> {
        let members = self.peers.values().map(|peer| peer.member.origin());
        members
            .filter(|origin| self.leader().is_none() && self.has_exited(*origin))
            .collect()
    }

    pub(super) fn record_reported_exits(&mut self, origins: &[Origin]) {
        for origin in origins {
            if self.peers.contains_key(origin) && !self.has_exited(*origin) {
                self.handle_member_exited(*origin);
            }
        }
    }

    pub(super) fn exit_of(&self, id: VoterId) -> Option<&Exit> {
        self.consensus.losses.exits.get(&id)
    }

    /// Whether the leader should remove a voter even if no node can take its place.
    pub(super) fn is_lost(&self, id: VoterId, name: &NodeId) -> bool {
        let absent_since = self.consensus.losses.absent_since.get(&id);
        self.exit_of(id).is_some()
            || self.consensus.forgotten.contains(name)
            || absent_since.is_some_and(|it| self.uptime.uptime().since(*it) >= REMOVAL_DELAY)
    }

    /// For how long this ready node has had no leader.
    pub(super) fn time_without_leader(&self) -> Duration {
        let since = self.consensus.losses.leaderless_since;
        since.map_or(Duration::ZERO, |it| self.uptime.uptime().since(it))
    }
}

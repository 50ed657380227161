//! Readiness: deciding when a joining node has loaded the cluster's data.
//!
//! A node is ready once it is [within a second](super::lag) of at least half of the ready peers, so
//! that neither a stale peer nor a slow one decides. It must also have contacted all nodes that they
//! knew and have their subscriptions, so that messages reach everyone. A node that finds no ready peer founds a
//! cluster, unless it must [wait](super::startup_wait). In both cases it may first need a
//! [startup quorum](super::startup_quorum).
//!
//! When several nodes start together and none is ready, the one with the smallest name starts the
//! cluster and the others catch up with it. A node without seeds does so whatever its name. That node waits before it starts the cluster: the
//! starting nodes may be replacing dead seeds of a running cluster, whose surviving nodes need time
//! to find them. Starting too early loses no data, because replicas merge whenever they meet.
//! However, readiness is then reported too soon, and there are two leaders until the merge.

use std::collections::BTreeSet;
use std::fmt;

use headcount_cluster::primitives::timing::DISCOVERY_ROUNDS;
use headcount_cluster::{FoundingObstacle, NodeId, Origin};

use super::startup_quorum::StartupQuorum;
use crate::protocol::peers::Peer;
use crate::protocol::{State, StateEvent};
use crate::types::limits::ALONE_AFTER_ROUNDS;

/// Gossip rounds that a joining node waits to contact all nodes. The wait is bounded so that an
/// unreachable node cannot block it. Five seconds at the default interval.
const CONTACT_TIMEOUT_ROUNDS: u64 = 25;

/// Gossip rounds for which a voter delays readiness until it can vote. Two seconds at the default
/// interval.
pub(crate) const VOTE_TIMEOUT_ROUNDS: u64 = 10;

/// How a node became ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadyBy {
    /// It has loaded all data that this peer had.
    Synchronised {
        /// The peer.
        peer: NodeId,
    },
    /// It is the first node of the cluster: it has no seeds, or it started together with other
    /// nodes, and no older node found them within fifteen gossip intervals.
    First,
    /// It is the only running node at its seeds, most of which are on its own machine, or an operator
    /// has told it to proceed.
    Alone {
        /// Each seed that this node tried, with the reason why it could not be reached.
        tried: Vec<(String, String)>,
    },
}

impl fmt::Display for ReadyBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Synchronised { peer } => write!(f, "synchronised({peer})"),
            Self::First => f.write_str("first"),
            Self::Alone { .. } => f.write_str("alone"),
        }
    }
}

/// A node's progress towards readiness.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    ready: Option<ReadyBy>,
    pub(super) startup_quorum: StartupQuorum,
    /// Set once every seed has been tried.
    seeds_tried: Option<SeedsTried>,
    pub(super) alone: Option<Vec<(String, String)>>,
    /// Whether no seeds are configured.
    pub(crate) is_seedless: bool,
    pub(super) founding_obstacle: Option<FoundingObstacle>,
    /// The gossip round until which this node starts no cluster, because an unknown node has
    /// contacted it.
    introduction_deadline: u64,
    /// Peers that have reported being ready.
    pub(crate) ready_peers: BTreeSet<Origin>,
    /// The nodes to contact, as listed by the first ready peer, and the gossip round in which the
    /// wait for them ends.
    expected_nodes: Option<(Vec<(Origin, NodeId)>, u64)>,
    /// Consecutive gossip rounds in which no peer was Up.
    rounds_alone: u64,
    /// The gossip round in which this node becomes ready even if it cannot vote yet.
    vote_deadline: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct SeedsTried {
    /// How many seeds accepted this node.
    accepted: usize,
    /// The gossip round by which all live nodes have found this one.
    discovery_deadline: u64,
}

impl Readiness {
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.is_some()
    }

    /// Whether an operator has told this node to proceed without the rest of its cluster.
    pub(crate) fn is_quorum_waived(&self) -> bool {
        self.startup_quorum.is_waived
    }

    /// Whether this node has the cluster's data, although it may still wait to become a voter.
    pub(crate) fn has_loaded(&self) -> bool {
        self.is_ready() || self.vote_deadline.is_some()
    }

    /// Whether any seed answered. It may have left since.
    fn has_reached_seed(&self) -> bool {
        self.seeds_tried.is_some_and(|tried| tried.accepted > 0)
    }

    /// Records whether a peer reports being ready.
    pub(crate) fn set_peer_ready(&mut self, peer: Origin, ready: bool) {
        if ready {
            self.ready_peers.insert(peer);
        } else {
            self.ready_peers.remove(&peer);
        }
    }
}

impl State {
    /// How this node became ready; `None` while it is not.
    pub fn ready(&self) -> Option<&ReadyBy> {
        self.readiness.ready.as_ref()
    }

    /// Whether the replica of this running node is incomplete, because the node is not ready or is
    /// merging a snapshot.
    pub fn is_incomplete(&self) -> bool {
        !self.closed && (self.ready().is_none() || self.snapshot_loader.is_merging())
    }

    /// Records that every seed has been tried once, and that `accepted` of them accepted this node.
    pub fn handle_seeds_tried(&mut self, accepted: usize) {
        self.readiness.seeds_tried = Some(SeedsTried {
            accepted,
            discovery_deadline: self.uptime.round() + DISCOVERY_ROUNDS,
        });
        self.update_readiness();
    }

    /// Records that there are no seeds, or that none was reached in time. Other nodes may have been
    /// contacted.
    pub fn handle_alone(&mut self, tried: Vec<(String, String)>) {
        self.readiness.alone = Some(tried);
        self.update_readiness();
    }

    /// Gives an unknown node time to introduce itself, because it may have the cluster's data.
    pub(crate) fn handle_stranger_ignored(&mut self) {
        self.readiness.introduction_deadline = self.uptime.round() + DISCOVERY_ROUNDS;
    }

    /// Records the nodes that a ready peer lists as Up.
    pub(crate) fn expect_nodes(&mut self, up: Vec<(Origin, NodeId)>) {
        let until = self.uptime.round() + CONTACT_TIMEOUT_ROUNDS;
        self.readiness.expected_nodes.get_or_insert((up, until));
    }

    /// The name of a node that this one is expected to contact.
    pub(crate) fn expected_node_name(&self, origin: Origin) -> Option<&NodeId> {
        let (up, _) = self.readiness.expected_nodes.as_ref()?;
        up.iter()
            .find(|(known, _)| *known == origin)
            .map(|(_, node)| node)
    }

    /// The nodes listed by a ready peer that have not been contacted yet, except those that have
    /// become unreachable.
    pub(crate) fn uncontacted_nodes(&self) -> impl Iterator<Item = &NodeId> {
        let is_contacted = |origin: &Origin| match self.peers.get(origin) {
            Some(peer) => peer.is_established() || !peer.is_reachable(self.uptime.round()),
            None => *origin == self.origin() || self.origins.is_gone(*origin),
        };
        let expected = self.readiness.expected_nodes.iter().flat_map(|(up, _)| up);
        expected
            .filter(move |(origin, _)| !is_contacted(origin))
            .map(|(_, node)| node)
    }

    /// Whether all expected nodes have been contacted or the wait has timed out.
    fn has_contacted_all(&self) -> bool {
        let is_over = |(_, until): &(_, u64)| self.uptime.round() >= *until;
        self.readiness.expected_nodes.as_ref().is_none_or(is_over)
            || self.uncontacted_nodes().next().is_none()
    }

    /// Treats a node whose seeds answered, but left before it was ready, like one that never
    /// reached any.
    pub(crate) fn count_rounds_alone(&mut self) {
        let any_peer_up = self.peers.counted().any(|peer| peer.up);
        let readiness = &mut self.readiness;
        readiness.rounds_alone = if any_peer_up {
            0
        } else {
            readiness.rounds_alone + 1
        };
        if readiness.rounds_alone >= ALONE_AFTER_ROUNDS && readiness.has_reached_seed() {
            readiness.alone.get_or_insert_default();
        }
    }

    pub(crate) fn update_readiness(&mut self) {
        if self.readiness.is_ready() || self.is_file_search_due() {
            return;
        }
        if self.quorum_shortfall().is_some() {
            // The node that ends the wait may be a seed that has just started, and that older nodes
            // have yet to find.
            let discovery_deadline = self.uptime.round() + DISCOVERY_ROUNDS;
            self.readiness.seeds_tried = self.readiness.seeds_tried.map(|tried| SeedsTried {
                discovery_deadline,
                ..tried
            });
            return;
        }
        if let Some(by) = self.evaluate_readiness()
            && self.files_allow(&by)
            && !self.waits_to_vote()
        {
            self.readiness.ready = Some(by.clone());
            // Sessions whose window has ended before this node joined must not be listed.
            self.replica.advance_windows(self.uptime.last_round_at());
            self.events.push_back(StateEvent::Ready(by));
            self.pubsub.handle_ready(&self.peers);
            self.warn_if_still_lagging();
            self.start_persistence();
            self.prepare_for_folding();
            self.announce_readiness();
        }
    }

    fn files_allow(&mut self, by: &ReadyBy) -> bool {
        match by {
            ReadyBy::Synchronised { .. } => true,
            ReadyBy::First | ReadyBy::Alone { .. } => {
                self.readiness.has_loaded() || self.review_files_before_founding()
            }
        }
    }

    /// Whether every node at the seeds has said if it is ready.
    pub(crate) fn has_met_all_members(&self) -> bool {
        self.readiness.seeds_tried.is_some()
            && (self.peers.counted()).all(|peer| !peer.up || peer.is_established())
    }

    /// Whether a running cluster would have found this node by now, and enough nodes are present to
    /// found one.
    pub(crate) fn has_finished_discovery(&self) -> bool {
        let was_found = |tried: SeedsTried| self.uptime.round() >= tried.discovery_deadline;
        (self.readiness.alone.is_some() || self.readiness.seeds_tried.is_some_and(was_found))
            && self.readiness.founding_obstacle.is_none()
            && self.quorum_shortfall().is_none()
    }

    /// Announces a change in readiness, which adds this node to all views or removes it from them.
    pub(crate) fn announce_readiness(&mut self) {
        self.invalidate_view();
        for peer in self.linked_peers() {
            self.send_vector(peer, false);
        }
    }

    /// Whether an otherwise ready voter should wait until it votes, because an operator doing a
    /// rolling restart waits for `ready`. The wait is short, because voting may require voters that
    /// are not running.
    fn waits_to_vote(&mut self) -> bool {
        if self.is_tool() || !self.is_pending_voter() {
            return false;
        }
        let deadline = self.uptime.round() + VOTE_TIMEOUT_ROUNDS;
        if self.readiness.vote_deadline.is_none() {
            self.invalidate_view();
        }
        self.uptime.round() < *self.readiness.vote_deadline.get_or_insert(deadline)
    }

    /// The peers from which this node can load the data.
    pub(crate) fn established_ready_peers(&self) -> impl Iterator<Item = &Peer> + Clone {
        let ready = self.readiness.ready_peers.iter();
        let ready = ready.filter_map(|origin| self.peers.get(origin));
        ready.filter(|peer| !peer.is_tool() && peer.is_established())
    }

    fn evaluate_readiness(&self) -> Option<ReadyBy> {
        if self.snapshot_loader.is_active() || self.awaits_clocks() {
            return None;
        }
        let ready = self.established_ready_peers();
        let peers = ready.clone().count();
        if peers > 0 {
            let has_caught_up = |peer: &&Peer| self.lag.has_caught_up_with(peer.member.origin());
            let mut sources = ready.filter(has_caught_up);
            let source = sources.next()?;
            let lacks_interest =
                |peer: &Peer| !peer.link.has_interest || peer.interest_acked.is_none();
            if 2 * (1 + sources.count()) < peers
                || !self.has_contacted_all()
                || self.peers.connected_nodes().any(lacks_interest)
            {
                return None;
            }
            return Some(ReadyBy::Synchronised {
                peer: source.member.node.clone(),
            });
        }
        let is_blocked =
            self.readiness.founding_obstacle.is_some() && !self.readiness.is_quorum_waived();
        if is_blocked || self.uptime.round() < self.readiness.introduction_deadline {
            return None;
        }
        let established = || self.peers.counted().filter(|peer| peer.is_established());
        if let Some(tried) = &self.readiness.alone
            && established().next().is_none()
        {
            // A node without seeds expects no peers.
            let has_seeds = !tried.is_empty()
                || self.readiness.has_reached_seed()
                || self.readiness.startup_quorum.is_waived;
            let is_alone = !self.peers.counted().any(|peer| peer.up);
            return is_alone.then(|| {
                if has_seeds {
                    ReadyBy::Alone {
                        tried: tried.clone(),
                    }
                } else {
                    ReadyBy::First
                }
            });
        }
        // Seeds that answered were already reported as Up by then.
        let was_found = self
            .readiness
            .seeds_tried
            .is_some_and(|tried| self.uptime.round() >= tried.discovery_deadline);
        if self.is_tool() {
            // It starts no cluster, and takes what the waiting nodes have.
            let has_loaded = was_found
                && self
                    .peers
                    .connected_nodes()
                    .all(|it| it.is_covered_by(&self.replica));
            let source = established().next().filter(|_| has_loaded)?;
            return Some(ReadyBy::Synchronised {
                peer: source.member.node.clone(),
            });
        }
        // This runs after every frame, so check first the cheapest condition, which fails on all
        // nodes but one.
        let is_designated = self.readiness.is_seedless && self.limits.cluster_size == 0
            || self.readiness.is_quorum_waived();
        if !is_designated && !established().all(|peer| Some(&peer.member.node) > self.node.as_ref())
        {
            return None;
        }
        let up = self.peers.counted().filter(|peer| peer.up).count();
        let all_contacted = up > 0 && established().filter(|peer| peer.up).count() == up;
        let is_caught_up = || established().all(|peer| peer.is_covered_by(&self.replica));
        let has_waited =
            self.readiness.alone.is_some() && (was_found || self.limits.cluster_size == 0);
        let may_begin = all_contacted && was_found && self.has_contacted_all() || has_waited;
        (may_begin && is_caught_up()).then_some(ReadyBy::First)
    }
}

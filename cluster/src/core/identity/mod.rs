//! Cluster identity: which cluster a new node joins, and when two clusters merge.
//!
//! Only a seed probe [introduces](super::introductions) strangers to each other, so that is where
//! identities are compared. Linked nodes exchange theirs, and so end up with the same one.
//!
//! A new node takes one identity before it links, or it would be a bridge between two clusters.
//! It prefers a cluster with which it [shares seeds](crate::primitives::seed_digest::SeedDigest::is_shared).
//! It joins any other only if most of its seeds lead there, and none to itself or to a peer.
//! Exactly half are enough if they are several, as when a blue/green deploy lists old and new nodes.
//!
//! Two clusters merge only if they share seeds, and
//! - each reaches the other through its seeds, as two halves that were founded in a partition do; or
//! - most of the seeds of one lead to the other, whose nodes have identical seeds, or all of those
//!   seeds and the names of former members, as after a restart of all seeds. Names alone show
//!   nothing, because a copy of a deployment has them too.
//!
//! A seed whose address was reused leads only one way, and to a node with other seeds. A node that
//! starts from another cluster's [file](FileStatus) causes no merge.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tracing::{info, warn};

use super::{Core, DialResult, Output, Phase};
use crate::config::ClusterConfig;
use crate::event::ClusterEvent;
use crate::link::Link;
use crate::link::frame::ControlFrame;
use crate::link::handshake::{Affiliation, FileStatus, Hello};
use crate::primitives::id::Origin;
use crate::primitives::identity::{ClusterId, ClusterIdentity, StoredIdentity};
use crate::primitives::member::Member;
use crate::primitives::seed_digest::hash_list;

/// How long a probe counts as evidence. Nodes repeat their probes several times within it.
const CONTACT_TTL: Duration = Duration::from_secs(30);

/// The most nodes of other clusters that are remembered.
const MAX_CONTACTS: usize = 256;

/// A cluster with this one's name and keys, which a seed probe has connected with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherCluster {
    /// Its id.
    pub id: ClusterId,
    /// One of its nodes.
    pub node: Member,
    /// Whether this node's seeds lead to it. Otherwise its seeds lead to this node.
    pub is_at_seed: bool,
}

impl std::fmt::Display for OtherCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Member { node, addr, .. } = &self.node;
        let id = self.id;
        if self.is_at_seed {
            write!(f, "a seed leads to {node} at {addr}, of the cluster {id}")
        } else {
            write!(
                f,
                "{node} at {addr}, of the cluster {id}, has this node as a seed"
            )
        }
    }
}

/// This node's identity, and the nodes that it has met but does not belong with.
#[derive(Debug)]
pub(super) struct Identity {
    own: ClusterIdentity,
    file: FileStatus,
    /// See [`Affiliation::insists`].
    insists: bool,
    contacts: BTreeMap<Origin, Contact>,
    /// A node of this cluster that has refused this one before it had the identity, until it accepts.
    /// That cluster is running, so this node must not found it again.
    awaited: Option<SocketAddr>,
}

/// A node of another cluster, or of one that this node has yet to choose.
#[derive(Debug)]
struct Contact {
    member: Member,
    affiliation: Affiliation,
    since: Duration,
    seen_at: Duration,
    /// When it last probed this node.
    dialed_at: Option<Duration>,
    /// The last answer of a node that has accepted this node's probe.
    acceptance: Option<Acceptance>,
}

#[derive(Debug, Clone, Copy)]
struct Acceptance {
    is_ready: bool,
}

/// What a node does with a stranger's seed probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Screening {
    /// It may belong to this cluster.
    Pass,
    /// This node must first receive the answers of its own seeds.
    Retry,
    Unrelated,
}

impl Identity {
    pub(super) fn new(config: &ClusterConfig) -> Self {
        let stored = config.stored_identity.as_ref();
        let file = match stored {
            None => FileStatus::Absent,
            Some(it) if it.identity.is_empty() => FileStatus::InUse,
            Some(it) if it.seed_lists.contains(&hash_list(&config.seeds)) => FileStatus::Loaded,
            Some(_) => FileStatus::LoadedWithNewSeeds,
        };
        Self {
            own: stored.map_or_default(|it| it.identity.clone()),
            file,
            insists: false,
            contacts: BTreeMap::new(),
            awaited: None,
        }
    }

    fn confirm_file(&mut self) {
        if self.file != FileStatus::Absent {
            self.file = FileStatus::InUse;
        }
    }

    pub(super) fn own(&self) -> &ClusterIdentity {
        &self.own
    }

    /// Whether this node must have no dealings with a node that has answered a probe.
    pub(super) fn is_unrelated(&self, member: &Member) -> bool {
        self.contacts.contains_key(&member.origin())
    }

    /// Forgets the contacts at the address of a node that belongs to this cluster.
    pub(super) fn record_related(&mut self, member: &Member) {
        self.contacts.retain(|_, it| it.member.addr != member.addr);
    }

    /// Whether such a node is at this address.
    pub(super) fn is_unrelated_at(&self, addr: SocketAddr) -> bool {
        self.contacts.values().any(|it| it.member.addr == addr)
    }
}

impl Core {
    /// The id of this node's cluster, once it belongs to one.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.identity.own.id()
    }

    /// The other clusters that have stayed apart from this one for `join_timeout`, which two halves
    /// do not.
    pub fn other_clusters(&self) -> Vec<OtherCluster> {
        let mut clusters = BTreeMap::new();
        for contact in self.identity.contacts.values() {
            if self.now >= contact.since + self.config.join_timeout
                && let Some(id) = contact.affiliation.identity.id()
            {
                clusters.entry(id).or_insert_with(|| OtherCluster {
                    id,
                    node: contact.member.clone(),
                    is_at_seed: self.is_at_seed(&contact.member),
                });
            }
        }
        clusters.into_values().collect()
    }

    /// The ids that [`merge`](Self::merge) accepts.
    pub fn mergeable_ids(&self) -> BTreeSet<ClusterId> {
        let contacts = self.identity.contacts.values();
        contacts
            .flat_map(|it| it.affiliation.identity.ids())
            .collect()
    }

    /// Merges with a cluster that this node has recently met, at an operator's command.
    pub fn merge(&mut self, id: ClusterId) {
        if self.mergeable_ids().contains(&id) {
            warn!(node = %self.me.node, "this node was instructed to merge with the cluster {id}");
            self.identity.confirm_file();
            self.absorb(&ClusterIdentity::from_iter([id]));
            self.probe_early();
        }
    }

    /// Gives a node that has its cluster's data an identity: its present one, together with that of
    /// the data. A founder has neither, and draws one.
    pub fn establish_identity(&mut self, of_data: &ClusterIdentity) {
        self.absorb(of_data);
        if self.identity.own.is_empty() {
            let id = ClusterId::founded_by(&self.me);
            info!(node = %self.me.node, "this node has founded the cluster {id}");
            self.absorb(&ClusterIdentity::from_iter([id]));
        }
        // After `PROCEED` beside the other cluster, the doubt remains.
        if self.possible_cluster().is_none() {
            self.identity.confirm_file();
        }
        self.report_identity();
    }

    /// Handles the identity of a linked node.
    pub fn handle_identity(&mut self, identity: &ClusterIdentity) {
        self.absorb(identity);
    }

    /// What this node says about itself in a handshake.
    pub(super) fn affiliation(&self) -> Affiliation {
        Affiliation {
            identity: self.identity.own.clone(),
            seeds: self.seed_digest(),
            file: self.identity.file,
            insists: self.identity.insists,
        }
    }

    pub(super) fn send_identity(&mut self, link: &Link) {
        if !self.identity.own.is_empty() {
            let frame = ControlFrame::Identity(self.identity.own.clone());
            link.outbox_mut().push_control(&frame);
            self.outputs.push_back(Output::Send(link.clone()));
        }
    }

    /// Decides on a seed probe. Its dialer is introduced if it passes the other checks too.
    pub(super) fn screen_dialer(&mut self, hello: &Hello) -> Screening {
        let (dialer, theirs) = (&hello.member, &hello.affiliation);
        let own = &self.identity.own;
        if *dialer == self.me || self.is_in_cluster(dialer) || own.matches(&theirs.identity) {
            return Screening::Pass;
        }
        let shares_seeds = self.shares_seeds(dialer, theirs);
        if theirs.identity.is_empty() {
            return if shares_seeds || theirs.insists && own.is_empty() {
                Screening::Pass
            } else {
                Screening::Unrelated
            };
        }
        if own.is_empty() && shares_seeds {
            if self.phase == Phase::Starting && !self.seed_digest().is_identical(&theirs.seeds) {
                return Screening::Retry;
            }
            self.absorb(&theirs.identity);
            return Screening::Pass;
        }
        self.record_contact(dialer, theirs, None);
        if let Some(contact) = self.identity.contacts.get_mut(&dialer.origin()) {
            contact.dialed_at = Some(self.now);
        }
        if self.merge_with_other_half() && self.identity.own.matches(&theirs.identity) {
            Screening::Pass
        } else {
            Screening::Unrelated
        }
    }

    /// Records the answer to a seed probe. A node that has accepted it remains unrelated until this
    /// node has chosen its cluster.
    pub(super) fn screen_answer(&mut self, answer: &DialResult) {
        match answer {
            DialResult::Accepted {
                member,
                affiliation,
                is_ready,
                ..
            } => {
                self.identity.awaited.take_if(|it| *it == member.addr);
                let theirs = &affiliation.identity;
                if theirs.is_empty()
                    || self.identity.own.matches(theirs)
                    || self.is_in_cluster(member)
                {
                    self.identity.record_related(member);
                    self.absorb(theirs);
                } else {
                    let is_ready = *is_ready;
                    self.record_contact(member, affiliation, Some(Acceptance { is_ready }));
                }
            }
            DialResult::Unrelated {
                member,
                affiliation,
            } => {
                // This node may have joined that cluster since it sent the probe.
                if self.identity.own.matches(&affiliation.identity) {
                    self.identity.awaited = Some(member.addr);
                } else {
                    self.record_contact(member, affiliation, None);
                }
            }
            DialResult::Refused(_) | DialResult::PortClosed(_) | DialResult::Unreachable(_) => {}
        }
    }

    /// Draws the conclusions from a round of probes. Returns whether a seed that has not accepted
    /// this node would now do so.
    pub(super) fn settle_identity(&mut self) -> bool {
        if !self.identity.own.is_empty() {
            return self.merge_with_other_half();
        }
        if let Some(chosen) = self.choose_cluster() {
            self.absorb(&chosen);
            return true;
        }
        let is_new = |it: &Contact| it.affiliation.identity.is_empty();
        let must_insist = !self.identity.insists && self.are_seeds_evidence_enough(is_new);
        self.identity.insists |= must_insist;
        must_insist
    }

    /// Forgets old contacts, and warns of lasting ones.
    pub(super) fn review_contacts(&mut self) {
        let (contacts, now) = (&mut self.identity.contacts, self.now);
        contacts.retain(|_, contact| now < contact.seen_at + CONTACT_TTL);
        for other in self.other_clusters() {
            let id = other.id;
            if self.is_ready() && self.should_log_once(format!("other cluster: {id}")) {
                warn!(
                    node = %self.me.node, addr = %other.node.addr,
                    "another cluster has this one's name and keys, and the two stay apart: {other}. Remove the \
                     address from those `seeds`. If the two are one cluster, `headcount ask ADDRESS MERGE {id}` \
                     merges their data for good"
                );
            }
        }
    }

    /// A cluster at one of the seeds to which this node may belong, although it has not joined it.
    pub(super) fn possible_cluster(&self) -> Option<(SocketAddr, ClusterId)> {
        let awaited = self.identity.awaited.zip(self.identity.own.id());
        if awaited.is_some() && !self.is_ready() && !self.founding.has_met_ready_node() {
            return awaited;
        }
        self.identity.contacts.values().find_map(|contact| {
            let id = contact.affiliation.identity.id()?;
            let is_possible = self.identity.own.is_empty()
                || self.shares_seeds(&contact.member, &contact.affiliation);
            (is_possible && self.is_at_seed(&contact.member)).then_some((contact.member.addr, id))
        })
    }

    /// The identity that a new node takes from its seeds.
    fn choose_cluster(&self) -> Option<ClusterIdentity> {
        let rank = |identity: &ClusterIdentity| {
            let is_in = |it: &Contact| it.affiliation.identity.matches(identity);
            let (machines, all) = self.count_machines_of(is_in);
            let is_half = machines > 1 && 2 * machines == all;
            let shares_seeds = |it: &Contact| self.shares_seeds(&it.member, &it.affiliation);
            let is_shared = self.count_machines_of(|it| is_in(it) && shares_seeds(it)).0 > 0;
            (is_shared || is_half || self.are_seeds_evidence_enough(is_in)).then_some((
                is_shared,
                machines,
                Reverse(identity.id()),
            ))
        };
        let ranked = self.met_identities().into_iter();
        let ranked = ranked.filter_map(|identity| Some((rank(&identity)?, identity)));
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, it)| it)
    }

    /// Whether this node belongs with these nodes although they have other seeds. A tool goes
    /// wherever its operator has pointed it.
    fn are_seeds_evidence_enough(&self, is_in: impl Fn(&Contact) -> bool) -> bool {
        let (theirs, machines) = self.count_machines_of(is_in);
        theirs > 0 && self.me.node.is_tool()
            || 2 * theirs > machines && !self.may_have_present_seed()
    }

    /// Returns whether there was a cluster to merge with.
    fn merge_with_other_half(&mut self) -> bool {
        if self.identity.own.is_empty() {
            return false;
        }
        let mut identities = self.met_identities().into_iter();
        let Some(half) = identities.find(|it| self.is_other_half(it)) else {
            return false;
        };
        self.absorb(&half);
        true
    }

    fn is_other_half(&self, identity: &ClusterIdentity) -> bool {
        let is_candidate = |it: &Contact| {
            it.affiliation.identity.matches(identity)
                && self.identity.file.allows_merge_with(it.affiliation.file)
                && self.shares_seeds(&it.member, &it.affiliation)
        };
        let is_recent = |at: Duration| self.now < at + CONTACT_TTL;
        let has_dialed = |it: &Contact| is_candidate(it) && it.dialed_at.is_some_and(is_recent);
        let is_mutual = self.identity.contacts.values().any(has_dialed)
            && self.count_machines_of(is_candidate).0 > 0;

        let own_seeds = self.seed_digest();
        let is_seedless = |it: &Contact| it.affiliation.seeds.is_empty();
        let was_member = |it: &Contact| self.membership.highest(&it.member.node).is_some();
        let (restarted, machines) = self.count_machines_of(|it| {
            is_candidate(it)
                && (was_member(it) && own_seeds.is_part_of(&it.affiliation.seeds)
                    || is_seedless(it)
                    || own_seeds.is_identical(&it.affiliation.seeds))
        });
        // A node without seeds can never reach this side.
        let is_former_first = |it: &Contact| is_candidate(it) && is_seedless(it) && was_member(it);
        is_mutual || 2 * restarted > machines || self.count_machines_of(is_former_first).0 > 0
    }

    /// Makes this node a member of that cluster too.
    fn absorb(&mut self, other: &ClusterIdentity) {
        let merged = self.identity.own.union(other);
        let before = std::mem::replace(&mut self.identity.own, merged);
        if before == self.identity.own {
            return;
        }
        if before.conflicts_with(other)
            && let (Some(ours), Some(theirs)) = (before.id(), other.id())
        {
            info!(node = %self.me.node, "the clusters {ours} and {theirs} are merging into {}", ours.min(theirs));
        }
        let Identity { own, contacts, .. } = &mut self.identity;
        let related = contacts.extract_if(.., |_, it| it.affiliation.identity.matches(own));
        for (_, contact) in related.collect::<Vec<_>>() {
            let member = contact.member;
            let Some(acceptance) = contact.acceptance else {
                // A node that has only dialed this one is not probed, and so would never accept.
                let was_probed = contact.dialed_at.is_none() || self.is_at_seed(&member);
                if before.is_empty() && was_probed {
                    self.identity.awaited = Some(member.addr);
                }
                continue;
            };
            if acceptance.is_ready {
                self.record_ready_node(&member);
            }
            self.admit_seed(member);
        }
        for link in self.links().cloned().collect::<Vec<_>>() {
            self.send_identity(&link);
        }
        self.report_identity();
    }

    /// Seeds that may lead to the wrong cluster are not stored, so that a restart does not merge.
    fn report_identity(&mut self) {
        if self.phase == Phase::Running {
            let are_trusted = self.identity.file != FileStatus::LoadedWithNewSeeds;
            let seeds = are_trusted.then(|| hash_list(&self.config.seeds));
            self.emit(ClusterEvent::Identified(StoredIdentity {
                identity: self.identity.own.clone(),
                seed_lists: seeds.into_iter().collect(),
            }));
        }
    }

    fn record_contact(
        &mut self,
        member: &Member,
        affiliation: &Affiliation,
        acceptance: Option<Acceptance>,
    ) {
        // It may have been introduced while one of the two had no identity.
        self.introductions.revoke(member.origin());
        let (contacts, now) = (&mut self.identity.contacts, self.now);
        let known = contacts.remove(&member.origin());
        if contacts.len() == MAX_CONTACTS
            && let Some((&oldest, _)) = contacts.iter().min_by_key(|(_, it)| it.seen_at)
        {
            contacts.remove(&oldest);
        }
        let contact = Contact {
            member: member.clone(),
            affiliation: affiliation.clone(),
            since: known.as_ref().map_or(now, |it| it.since),
            seen_at: now,
            dialed_at: known.and_then(|it| it.dialed_at),
            acceptance,
        };
        contacts.insert(member.origin(), contact);
    }

    /// The identities of the contacts, one for each cluster.
    fn met_identities(&self) -> Vec<ClusterIdentity> {
        let identities = self.identity.contacts.values();
        let identities = identities.map(|it| &it.affiliation.identity);
        let by_id: BTreeMap<_, _> = identities.filter_map(|it| Some((it.id()?, it))).collect();
        by_id.into_values().cloned().collect()
    }

    /// How many of the seeds' machines lead to such a contact, and how many there are.
    fn count_machines_of(&self, is_wanted: impl Fn(&Contact) -> bool) -> (usize, usize) {
        let contacts = &self.identity.contacts;
        self.count_seed_machines(|member| contacts.get(&member.origin()).is_some_and(&is_wanted))
    }

    fn is_at_seed(&self, member: &Member) -> bool {
        self.count_seed_machines(|it| it == member).0 > 0
    }

    fn shares_seeds(&self, member: &Member, theirs: &Affiliation) -> bool {
        (self.seed_digest()).is_shared(self.me.addr, &theirs.seeds, member.addr)
    }
}

//! Tells the atomic checkers when a result that a majority had at time `from` may have been lost.
//!
//! The result may be lost once as many of the nodes that were ready at `from` have stopped as are a
//! majority of the voters. Those are at least the largest connected side, up to five. It may also be
//! lost if a node becomes ready without having met any of the others, directly or indirectly. The
//! checkers ask this for every pair of replies for a key, so whatever does not depend on `from` is computed once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use headcount::membership::MemberState;
use headcount_cluster::Origin;

use crate::verification::checkers::leadership::MAX_VOTERS;
use crate::verification::checkers::stable_periods::SAMPLE_INTERVAL_MS;
use crate::verification::history::{History, NodeSample, Sample};

/// The data that determines when majorities were lost.
pub(super) struct Majority<'a> {
    history: &'a History,
    /// For each origin, the origins that its process used from then on.
    lineages: BTreeMap<Origin, Vec<Origin>>,
    /// When each node first met each other node.
    first_contacts: Vec<(u64, Origin, Origin)>,
    /// Each ready process: its node, its origin, and the first and last sample in which it was
    /// ready.
    ready: Vec<(usize, Origin, usize, usize)>,
    lost: RefCell<BTreeMap<u64, u64>>,
}

impl<'a> Majority<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        Self {
            history,
            lineages: history
                .processes
                .iter()
                .map(|process| (process.origin, history.lineage(process.origin)))
                .collect(),
            first_contacts: first_contacts(history),
            ready: ready(history),
            lost: RefCell::default(),
        }
    }

    /// Whether, in this period, all nodes with a result may have ended, or a node formed a new
    /// cluster.
    pub(super) fn is_lost(&self, from: u64, to: u64) -> bool {
        let known = self.lost.borrow().get(&from).copied();
        let lost = known.unwrap_or_else(|| {
            let lost = self.lost_at(from);
            self.lost.borrow_mut().insert(from, lost);
            lost
        });
        lost <= to
    }

    fn lost_at(&self, from: u64) -> u64 {
        let before = self
            .history
            .samples
            .partition_point(|sample| sample.at <= from)
            .checked_sub(1);
        let before = before.and_then(|index| self.history.samples.get(index));
        let ready = before
            .into_iter()
            .flat_map(Sample::running)
            .filter(|(_, observed)| observed.ready);
        let origins: BTreeSet<Origin> = ready.clone().map(|(_, it)| it.origin).collect();
        let side = |(_, observed): (usize, &NodeSample)| {
            let is_up = |it: &&Origin| observed.members.get(it) == Some(&MemberState::Up);
            let peers = origins.iter().filter(|it| **it != observed.origin);
            1 + peers.filter(is_up).count()
        };
        let voters = ready.map(side).max().unwrap_or(0).min(MAX_VOTERS);
        let mut ends: Vec<u64> = origins
            .iter()
            .map(|origin| self.history.ended_at(*origin).unwrap_or(u64::MAX))
            .collect();
        ends.sort_unstable();
        // If no node was ready yet, the only replica may be a node that continues alone and then
        // ends.
        let Some(majority_ended) = ends.get(voters / 2) else {
            return 0;
        };
        (*majority_ended).min(self.separate_cluster_at(&origins, from))
    }

    /// When a node first became ready without knowing any of the nodes in `origins`.
    fn separate_cluster_at(&self, origins: &BTreeSet<Origin>, from: u64) -> u64 {
        let Some(first) = origins.first() else {
            return u64::MAX;
        };
        let mut cluster = self.transitive_peers(*first, from);
        if !origins.is_subset(&cluster) {
            return 0;
        }
        let samples = &self.history.samples;
        let after = samples.partition_point(|sample| sample.at <= from);
        let later = self.ready.iter().filter(|(.., last)| *last >= after);
        let mut later: Vec<(usize, usize, Origin)> = later
            .map(|(node, origin, since, _)| (after.max(*since), *node, *origin))
            .collect();
        later.sort_unstable();
        for (index, node, origin) in later {
            let sample = &samples[index];
            if cluster.contains(&origin) {
                continue;
            }
            let knows_one =
                |observed: &NodeSample| met_members(observed).any(|it| cluster.contains(&it));
            let has_met = |index: usize| samples[index].nodes[node].as_ref().is_some_and(knows_one);
            // It may start a cluster and meet the others between two samples.
            if !has_met(index) || !has_met(index.saturating_sub(1)) && self.began_empty(origin) {
                return sample.at.saturating_sub(SAMPLE_INTERVAL_MS);
            }
            cluster.extend(self.lineage(origin));
        }
        u64::MAX
    }

    /// Whether a process became ready without any operation of another.
    fn began_empty(&self, origin: Origin) -> bool {
        let mut records = self.history.ready_records.iter();
        records.any(|it| it.origin == origin && it.knew.keys().all(|known| *known == origin))
    }

    /// All nodes that `one` has met until then, directly or indirectly, with their later origins.
    fn transitive_peers(&self, one: Origin, until: u64) -> BTreeSet<Origin> {
        let contacts =
            &self.first_contacts[..self.first_contacts.partition_point(|(at, ..)| *at <= until)];
        let mut found: BTreeSet<Origin> = self.lineage(one).collect();
        loop {
            let before = found.len();
            for (_, one, other) in contacts {
                if found.contains(one) != found.contains(other) {
                    found.extend(self.lineage(*one).chain(self.lineage(*other)));
                }
            }
            if found.len() == before {
                return found;
            }
        }
    }

    fn lineage(&self, origin: Origin) -> impl Iterator<Item = Origin> {
        self.lineages
            .get(&origin)
            .into_iter()
            .flatten()
            .copied()
            .chain([origin])
    }
}

/// The members that a node is linked to or has operations of. Gossip carries neither data nor the
/// Raft log, so a node that has only heard of a member has not reached its cluster.
fn met_members(observed: &NodeSample) -> impl Iterator<Item = Origin> {
    let is_met = |it: &Origin| observed.linked.contains(it) || observed.vector.contains_key(it);
    observed.members.keys().copied().filter(is_met)
}

/// Which node had met which, in order of first observation.
fn first_contacts(history: &History) -> Vec<(u64, Origin, Origin)> {
    let mut pairs = BTreeSet::new();
    let mut contacts = Vec::new();
    for sample in &history.samples {
        for (_, observed) in sample.running() {
            let new_members =
                met_members(observed).filter(|member| pairs.insert((observed.origin, *member)));
            contacts.extend(new_members.map(|member| (sample.at, observed.origin, member)));
        }
    }
    contacts
}

fn ready(history: &History) -> Vec<(usize, Origin, usize, usize)> {
    let mut ready: BTreeMap<Origin, (usize, usize, usize)> = BTreeMap::new();
    for (index, sample) in history.samples.iter().enumerate() {
        for (node, observed) in sample.running().filter(|(_, observed)| observed.ready) {
            ready
                .entry(observed.origin)
                .or_insert((node, index, index))
                .2 = index;
        }
    }
    ready
        .into_iter()
        .map(|(origin, (node, first, last))| (node, origin, first, last))
        .collect()
}

//! Tells the atomic checkers when a result that a majority had at time `from` may have been lost.
//!
//! The result may be lost once more than half of the nodes that were ready at `from` have stopped,
//! a new node joins a partitioned cluster (a restart after a crash is not new), or a node becomes
//! ready without having met any of the others, directly or indirectly. The checkers ask this for
//! every pair of replies for a key, so whatever does not depend on `from` is computed once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::Origin;

use crate::checkers::stable_periods::SAMPLE_INTERVAL_MS;
use crate::history::{History, NodeSample, Process, ProcessEnd, Sample};

/// How long before and after a node's start the others must be connected.
const JOIN_MARGIN_MS: u64 = 10_000;

/// The data that determines when majorities were lost.
pub(super) struct Majority<'a> {
    history: &'a History,
    /// For each origin, the origins that its process used from then on.
    lineages: BTreeMap<Origin, Vec<Origin>>,
    /// The start times of the processes that joined while the others were not fully connected.
    partitioned_joins: Vec<u64>,
    /// The times at which all nodes were connected.
    connected_at: Vec<u64>,
    /// When each node first knew each other node.
    first_contacts: Vec<(u64, Origin, Origin)>,
    /// Each ready process: its node, its origin, and the first and last sample in which it was
    /// ready.
    ready: Vec<(usize, Origin, usize, usize)>,
    lost: RefCell<BTreeMap<u64, u64>>,
}

impl<'a> Majority<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let new_nodes = history
            .processes
            .iter()
            .filter(|process| is_new_node(history, process));
        let partitioned_joins = new_nodes
            .filter(|process| is_partitioned_around(history, process.from, process.origin));
        Self {
            history,
            lineages: history
                .processes
                .iter()
                .map(|process| (process.origin, history.lineage(process.origin)))
                .collect(),
            partitioned_joins: partitioned_joins.map(|process| process.from).collect(),
            connected_at: history
                .samples
                .iter()
                .filter(|sample| sample.is_connected())
                .map(|sample| sample.at)
                .collect(),
            first_contacts: first_contacts(history),
            ready: ready(history),
            lost: RefCell::default(),
        }
    }

    /// Whether, in this period, all nodes with a result may have ended, or a node joined a
    /// partitioned cluster or formed a new one.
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
        let origins: BTreeSet<Origin> = ready.map(|(_, observed)| observed.origin).collect();
        let mut ends: Vec<u64> = origins
            .iter()
            .map(|origin| self.history.ended_at(*origin).unwrap_or(u64::MAX))
            .collect();
        ends.sort_unstable();
        // If no node was ready yet, the only replica may be a node that continues alone and then
        // ends.
        let Some(majority_ended) = ends.get(origins.len() / 2) else {
            return 0;
        };
        // A node that joined a partition that has not healed may have given both sides a majority.
        let connected_at =
            self.connected_at[..self.connected_at.partition_point(|at| *at <= from)].last();
        let joins = self
            .partitioned_joins
            .iter()
            .filter(|at| **at > from || connected_at.is_none_or(|connected_at| connected_at < *at));
        [
            *majority_ended,
            joins.min().copied().unwrap_or(u64::MAX),
            self.separate_cluster_at(&origins, from),
        ]
        .into_iter()
        .min()
        .unwrap_or(0)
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
            let knows_one = |observed: &NodeSample| {
                observed
                    .members
                    .keys()
                    .any(|member| cluster.contains(member))
            };
            if !sample.nodes[node].as_ref().is_some_and(knows_one) {
                return sample.at.saturating_sub(SAMPLE_INTERVAL_MS);
            }
            cluster.extend(self.lineage(origin));
        }
        u64::MAX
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

/// Which node knew which, in order of first observation.
fn first_contacts(history: &History) -> Vec<(u64, Origin, Origin)> {
    let mut pairs = BTreeSet::new();
    let mut contacts = Vec::new();
    for sample in &history.samples {
        for (_, observed) in sample.running() {
            let new_members = observed
                .members
                .keys()
                .filter(|member| pairs.insert((observed.origin, **member)));
            contacts.extend(new_members.map(|member| (sample.at, observed.origin, *member)));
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

/// Whether some node may not count this process's name yet: it has not been in a connected cluster
/// since it last left.
fn is_new_node(history: &History, process: &Process) -> bool {
    let same_name = history
        .processes
        .iter()
        .filter(|other| other.node == process.node);
    let leaves = same_name
        .filter_map(|other| other.until)
        .filter(|(at, end)| *end == ProcessEnd::Left && *at <= process.from);
    let left_at = leaves.map(|(at, _)| at).max().unwrap_or(0);
    let is_member = |sample: &Sample| {
        sample.at < process.from
            && sample.running().count() == history.plan.nodes
            && sample.is_connected()
    };
    !history
        .samples_between(left_at, process.from)
        .iter()
        .any(is_member)
}

/// Whether any two other nodes were disconnected around the time that `joiner` started.
fn is_partitioned_around(history: &History, began: u64, joiner: Origin) -> bool {
    let first = history
        .samples
        .partition_point(|sample| sample.at + JOIN_MARGIN_MS < began);
    let mut around = history.samples[first..]
        .iter()
        .take_while(|sample| sample.at <= began + JOIN_MARGIN_MS);
    around.any(|sample| {
        !sample.is_connected_among(|observed| observed.ready && observed.origin != joiner)
    })
}

//! Computes how long a result confirmed by a majority is guaranteed to survive.
//!
//! It may be lost when more than half of the nodes that were ready at the time have ended, when a new node joins
//! a partitioned cluster (a restart after a crash is not new), or when a node becomes ready without having met any of the others, directly or indirectly. A
//! loss is permanent, so each start time has one loss time. Every pair of replies for a key queries it, so whatever is
//! independent of the start time is computed once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::Origin;

use crate::checkers::stability::LOOKED_AT_EVERY_MS;
use crate::history::{End, History, Process, Sample, Seen};

/// How long before and after a node's start the others must be connected.
const AROUND_MS: u64 = 10_000;

/// The data that determines when majorities were lost.
pub(super) struct Majority<'a> {
    history: &'a History,
    /// For each origin, the origins that its process used from then on.
    lineages: BTreeMap<Origin, Vec<Origin>>,
    /// The start times of the processes that joined while the others were not fully connected.
    split_joins: Vec<u64>,
    /// The times at which all nodes were connected.
    whole: Vec<u64>,
    /// When each node first knew each other node.
    met: Vec<(u64, Origin, Origin)>,
    /// Each ready process: its node, its origin, and the first and last sample in which it was ready.
    ready: Vec<(usize, Origin, usize, usize)>,
    lost: RefCell<BTreeMap<u64, u64>>,
}

impl<'a> Majority<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let new_nodes = history.processes.iter().filter(|process| is_new_node(history, process));
        let split_joins = new_nodes.filter(|process| is_split_around(history, process.from, process.origin));
        Self {
            history,
            lineages: history
                .processes
                .iter()
                .map(|process| (process.origin, history.lineage(process.origin)))
                .collect(),
            split_joins: split_joins.map(|process| process.from).collect(),
            whole: history.samples.iter().filter(|sample| sample.is_whole()).map(|sample| sample.at).collect(),
            met: met(history),
            ready: ready(history),
            lost: RefCell::default(),
        }
    }

    /// Whether, in this period, all nodes with a result may have ended, or a node joined a partitioned cluster or
    /// formed a new one.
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
        let before = self.history.samples.partition_point(|sample| sample.at <= from).checked_sub(1);
        let before = before.and_then(|index| self.history.samples.get(index));
        let ready = before.into_iter().flat_map(Sample::running).filter(|(_, seen)| seen.ready);
        let there: BTreeSet<Origin> = ready.map(|(_, seen)| seen.origin).collect();
        let mut ends: Vec<u64> = there.iter().map(|origin| self.history.ended(*origin).unwrap_or(u64::MAX)).collect();
        ends.sort_unstable();
        // If no node was ready yet, the only replica may be a node that continues alone and then ends.
        let Some(most_ended) = ends.get(there.len() / 2) else { return 0 };
        // A node that joined a partition that has not healed may have given both sides a majority.
        let whole = self.whole[..self.whole.partition_point(|at| *at <= from)].last();
        let joins = self.split_joins.iter().filter(|at| **at > from || whole.is_none_or(|whole| whole < *at));
        [*most_ended, joins.min().copied().unwrap_or(u64::MAX), self.another_root_at(&there, from)]
            .into_iter()
            .min()
            .unwrap_or(0)
    }

    /// When a node first became ready without knowing any of the nodes in `there`.
    fn another_root_at(&self, there: &BTreeSet<Origin>, from: u64) -> u64 {
        let Some(first) = there.first() else { return u64::MAX };
        let mut rooted = self.acquaintances(*first, from);
        if !there.is_subset(&rooted) {
            return 0;
        }
        let samples = &self.history.samples;
        let after = samples.partition_point(|sample| sample.at <= from);
        let later = self.ready.iter().filter(|(.., last)| *last >= after);
        let mut later: Vec<(usize, usize, Origin)> =
            later.map(|(node, origin, since, _)| (after.max(*since), *node, *origin)).collect();
        later.sort_unstable();
        for (index, node, origin) in later {
            let sample = &samples[index];
            if rooted.contains(&origin) {
                continue;
            }
            let knows_one = |seen: &Seen| seen.members.keys().any(|member| rooted.contains(member));
            if !sample.nodes[node].as_ref().is_some_and(knows_one) {
                return sample.at.saturating_sub(LOOKED_AT_EVERY_MS);
            }
            rooted.extend(self.lineage(origin));
        }
        u64::MAX
    }

    /// All nodes that `one` has met until then, directly or indirectly, with their later origins.
    fn acquaintances(&self, one: Origin, until: u64) -> BTreeSet<Origin> {
        let met = &self.met[..self.met.partition_point(|(at, ..)| *at <= until)];
        let mut found: BTreeSet<Origin> = self.lineage(one).collect();
        loop {
            let before = found.len();
            for (_, one, other) in met {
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
        self.lineages.get(&origin).into_iter().flatten().copied().chain([origin])
    }
}

/// Which node knew which, in order of first observation.
fn met(history: &History) -> Vec<(u64, Origin, Origin)> {
    let mut pairs = BTreeSet::new();
    let mut met = Vec::new();
    for sample in &history.samples {
        for (_, seen) in sample.running() {
            let news = seen.members.keys().filter(|member| pairs.insert((seen.origin, **member)));
            met.extend(news.map(|member| (sample.at, seen.origin, *member)));
        }
    }
    met
}

fn ready(history: &History) -> Vec<(usize, Origin, usize, usize)> {
    let mut ready: BTreeMap<Origin, (usize, usize, usize)> = BTreeMap::new();
    for (index, sample) in history.samples.iter().enumerate() {
        for (node, seen) in sample.running().filter(|(_, seen)| seen.ready) {
            ready.entry(seen.origin).or_insert((node, index, index)).2 = index;
        }
    }
    ready.into_iter().map(|(origin, (node, first, last))| (node, origin, first, last)).collect()
}

/// Whether some node may not count this process's name yet: it has not been in a connected cluster since it last left.
fn is_new_node(history: &History, process: &Process) -> bool {
    let same_name = history.processes.iter().filter(|other| other.node == process.node);
    let leaves = same_name.filter_map(|other| other.until).filter(|(at, end)| *end == End::Left && *at <= process.from);
    let left_at = leaves.map(|(at, _)| at).max().unwrap_or(0);
    let is_member = |sample: &Sample| {
        sample.at < process.from && sample.running().count() == history.plan.nodes && sample.is_whole()
    };
    !history.within(left_at, process.from).iter().any(is_member)
}

/// Whether any two other nodes were disconnected around the time that `joiner` started.
fn is_split_around(history: &History, began: u64, joiner: Origin) -> bool {
    let first = history.samples.partition_point(|sample| sample.at + AROUND_MS < began);
    let mut around = history.samples[first..].iter().take_while(|sample| sample.at <= began + AROUND_MS);
    around.any(|sample| !sample.is_whole_for(|seen| seen.ready && seen.origin != joiner))
}

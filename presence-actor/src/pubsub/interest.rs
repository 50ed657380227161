//! Peer interest: the topics and patterns to which peers subscribe.
//!
//! A peer can have a million names, so they are never replaced or removed in one step. Each entry
//! belongs to a *generation* of its peer, and counts only while that is the active one. The entries
//! of retired generations are removed in slices.

use std::collections::BTreeMap;

use headcount_cluster::Origin;
use smallvec::SmallVec;

use super::topic_map::{ScanCursor, TopicMap};
use crate::collections::blob::Blob;
use crate::format::subscription_kind::SubscriptionKind;

/// The interest of all peers.
#[derive(Debug)]
pub(crate) struct PeerInterest {
    /// Sorted by peer.
    names: TopicMap<Entries>,
    active: BTreeMap<Origin, Generation>,
    /// The sets that peers are sending, to replace the active ones.
    pending: BTreeMap<Origin, Generation>,
    last_generation: u32,
    retired_entries: usize,
    cursor: ScanCursor,
}

type Entries = SmallVec<Entry, 1>;

/// How many subscribers a peer has for a name.
#[derive(Debug, Clone, Copy)]
struct Entry {
    peer: Origin,
    generation: u32,
    subscribers: u32,
}

#[derive(Debug)]
struct Generation {
    number: u32,
    entries: usize,
}

impl PeerInterest {
    /// Creates an empty table that hashes names with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            names: TopicMap::new(seed),
            active: BTreeMap::new(),
            pending: BTreeMap::new(),
            last_generation: 0,
            retired_entries: 0,
            cursor: ScanCursor::default(),
        }
    }

    /// Records a peer's subscriber count, in the set that it is sending if there is one.
    pub(crate) fn set(
        &mut self,
        peer: Origin,
        kind: SubscriptionKind,
        name: &[u8],
        subscribers: u32,
    ) {
        let generation = self.pending.get_mut(&peer).unwrap_or_else(|| {
            let next = || Generation::next(&mut self.last_generation);
            self.active.entry(peer).or_insert_with(next)
        });
        let entries = self.names.get_or_insert_with(kind, name, Entries::new);
        generation.entries -= remove(entries, |it| it.generation == generation.number);
        if subscribers > 0 {
            let entry = Entry {
                peer,
                generation: generation.number,
                subscribers,
            };
            entries.insert(entries.partition_point(|it| it.peer < peer), entry);
            generation.entries += 1;
        } else if entries.is_empty() {
            self.names.remove(kind, name);
        }
    }

    /// Begins a new set of a peer's names. The old one counts until [`end_set`](Self::end_set).
    pub(crate) fn begin_set(&mut self, peer: Origin) {
        let generation = Generation::next(&mut self.last_generation);
        let unfinished = self.pending.insert(peer, generation);
        self.retire(unfinished);
    }

    pub(crate) fn end_set(&mut self, peer: Origin) {
        if let Some(generation) = self.pending.remove(&peer) {
            let replaced = self.active.insert(peer, generation);
            self.retire(replaced);
        }
    }

    /// Forgets a peer.
    pub(crate) fn forget(&mut self, peer: Origin) {
        for generation in [self.active.remove(&peer), self.pending.remove(&peer)] {
            self.retire(generation);
        }
    }

    fn retire(&mut self, generation: Option<Generation>) {
        self.retired_entries += generation.map_or(0, |it| it.entries);
    }

    /// Whether [`sweep`](Self::sweep) has work.
    pub(crate) fn has_retired_entries(&self) -> bool {
        self.retired_entries > 0
    }

    /// Removes the retired entries of about `budget` names.
    pub(crate) fn sweep(&mut self, budget: usize) {
        let (active, pending) = (&self.active, &self.pending);
        let is_retired = |entry: &Entry| !entry.is_in(active) && !entry.is_in(pending);
        let mut visited = 0;
        while self.retired_entries > 0 && visited < budget {
            let mut found = Vec::new();
            visited += 1;
            let next = self.names.scan(self.cursor, |kind, name, entries| {
                visited += 1;
                if entries.iter().any(is_retired) {
                    found.push((kind, name.clone()));
                }
            });
            self.cursor = next.unwrap_or_default();
            for (kind, name) in found {
                let entries = self.names.get_or_insert_with(kind, &name, Entries::new);
                self.retired_entries -= remove(entries, is_retired);
                entries.shrink_to_fit();
                if entries.is_empty() {
                    self.names.remove(kind, &name);
                }
            }
        }
    }

    /// The peers subscribed to a topic, in order, each with its number of matching subscriptions.
    pub(crate) fn subscribed_peers(&self, topic: &[u8]) -> SmallVec<(Origin, u32), 8> {
        let exact = self.names.get(SubscriptionKind::Topic, topic);
        let entries = exact
            .into_iter()
            .chain(self.names.matching(topic))
            .flatten();
        let mut subscribed = SmallVec::<(Origin, u32), 8>::new();
        for entry in entries.filter(|it| it.is_in(&self.active)) {
            match subscribed.binary_search_by_key(&entry.peer, |(peer, _)| *peer) {
                Ok(index) => subscribed[index].1 += entry.subscribers,
                Err(index) => subscribed.insert(index, (entry.peer, entry.subscribers)),
            }
        }
        subscribed
    }

    /// How many subscribers the selected peers have to exactly this topic.
    pub(crate) fn subscribers(&self, topic: &[u8], is_selected: impl Fn(Origin) -> bool) -> usize {
        self.names
            .get(SubscriptionKind::Topic, topic)
            .into_iter()
            .flatten()
            .filter(|entry| entry.is_in(&self.active) && is_selected(entry.peer))
            .map(|entry| entry.subscribers as usize)
            .sum()
    }

    /// Topics and patterns that one of the selected peers is subscribed to.
    pub(crate) fn names(
        &self,
        is_selected: impl Fn(Origin) -> bool,
    ) -> impl Iterator<Item = (SubscriptionKind, &Blob)> {
        let counts = move |entry: &Entry| entry.is_in(&self.active) && is_selected(entry.peer);
        self.names
            .iter()
            .filter(move |(.., entries)| entries.iter().any(&counts))
            .map(|(kind, name, _)| (kind, name))
    }

    /// If this is true, no peer has any subscription.
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }
}

impl Entry {
    fn is_in(&self, generations: &BTreeMap<Origin, Generation>) -> bool {
        (generations.get(&self.peer)).is_some_and(|it| it.number == self.generation)
    }
}

impl Generation {
    /// Numbers are unique among all peers.
    fn next(last: &mut u32) -> Self {
        *last = last.wrapping_add(1);
        Self {
            number: *last,
            entries: 0,
        }
    }
}

/// Returns how many entries it has removed.
fn remove(entries: &mut Entries, is_removed: impl Fn(&Entry) -> bool) -> usize {
    let before = entries.len();
    entries.retain(|entry| !is_removed(entry));
    before - entries.len()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Names = BTreeMap<(SubscriptionKind, String), u32>;

    proptest! {
        #[test]
        fn only_active_names_count_and_the_sweep_removes_all_others(
            steps in prop::collection::vec((0..16_u8, 0..3_u64, 0..90_u32), 0..400),
        ) {
            let mut interest = PeerInterest::new(1);
            let (mut active, mut pending) = (BTreeMap::<_, Names>::new(), BTreeMap::new());
            for (action, peer, number) in steps {
                let (peer, topic) = (Origin(peer), (number / 3).to_string());
                match action {
                    0 => {
                        interest.begin_set(peer);
                        pending.insert(peer, Names::new());
                    }
                    1 => {
                        interest.end_set(peer);
                        active.extend(pending.remove_entry(&peer));
                    }
                    2 => {
                        interest.forget(peer);
                        active.remove(&peer);
                        pending.remove(&peer);
                    }
                    3 => interest.sweep(1),
                    _ => {
                        let kind = if action < 8 { SubscriptionKind::Pattern } else { SubscriptionKind::Topic };
                        interest.set(peer, kind, topic.as_bytes(), number % 3);
                        let names = pending.get_mut(&peer).unwrap_or_else(|| active.entry(peer).or_default());
                        names.insert((kind, topic.clone()), number % 3);
                    }
                }
                let count = |names: &Names| names.iter().filter(|((_, name), _)| *name == topic).map(|it| it.1).sum();
                let expected = active.iter().map(|(peer, names)| (*peer, count(names))).filter(|it: &(_, u32)| it.1 > 0);
                prop_assert_eq!(interest.subscribed_peers(topic.as_bytes()).to_vec(), expected.collect::<Vec<_>>());
            }
            (0..3).for_each(|peer| interest.forget(Origin(peer)));
            interest.sweep(10_000);
            prop_assert!(interest.is_empty() && !interest.has_retired_entries());
        }
    }
}

//! Presence totals for operators: the sessions on each node, and the fullest topics.
//!
//! Neither uses the index. The sessions are counted by the ledger. The fullest topics are found by a
//! scan of the keyspace in slices, which takes a topic's size from its hash and visits no session.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_cluster::{NodeId, WallMs};

use crate::format::dot::Tag;
use crate::replica::Replica;
use crate::replica::presences::keys::KEY_PREFIX;
use crate::replica::store::containers::register::Register;

/// The tracked sessions of the whole cluster, as one node sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PresenceTotals {
    /// The visible sessions. If a program has given a topic's reserved key an expiry, its sessions
    /// count until the key is removed.
    pub sessions: usize,
    /// Those of them that are away.
    pub away_sessions: usize,
    /// The connected ones that were tracked on this node, by its application or its Redis clients.
    pub local_sessions: usize,
    /// The same for each node that has any. `None` stands for the nodes whose names are not known.
    pub by_node: BTreeMap<Option<NodeId>, usize>,
    /// The stored topics, including those whose sessions are all hidden.
    pub topics: usize,
}

/// A scan for the topics with the most sessions. Each topic is counted when the scan reaches it.
#[derive(Debug)]
pub struct TopicScan {
    /// The next segment of the keyspace. `None` after the last.
    cursor: Option<u32>,
    limit: usize,
    /// The fullest topics so far with their numbers of sessions, by size and then by name.
    pub fullest: Vec<(Bytes, usize)>,
    /// How many topics with a visible session it has found.
    pub occupied: usize,
}

impl TopicScan {
    /// Starts a scan for at most `limit` topics.
    pub fn new(limit: usize) -> Self {
        Self {
            cursor: Some(0),
            limit,
            fullest: Vec::new(),
            occupied: 0,
        }
    }

    /// Whether it has visited all keys.
    pub fn is_finished(&self) -> bool {
        self.cursor.is_none()
    }

    fn add(&mut self, topic: &[u8], sessions: usize) {
        self.occupied += 1;
        let rank = (self.fullest).partition_point(|(name, size)| {
            (Reverse(*size), &name[..]) < (Reverse(sessions), topic)
        });
        // A key is visited twice if its segment was merged with the next between two slices.
        if rank < self.limit && self.fullest.iter().all(|(name, _)| name != topic) {
            (self.fullest).insert(rank, (Bytes::copy_from_slice(topic), sessions));
            self.fullest.truncate(self.limit);
        }
    }
}

impl Replica {
    /// Takes time in proportion to the number of nodes, and of sessions that two nodes hold.
    pub fn presence_totals(&self) -> PresenceTotals {
        let counts = self.keyspace.ledger.sessions();
        let mut totals = PresenceTotals {
            topics: counts.topics(),
            ..PresenceTotals::default()
        };
        let mut visible = counts.entries().clone();
        visible.retain(|(origin, owner), _| self.origins.shows(*origin, *owner));
        for (key, field) in counts.with_several_entries() {
            for tag in self.losing_entries(key, field) {
                let owner = (tag.origin, tag.owner.visibility_class());
                visible.entry(owner).and_modify(|count| *count -= 1);
            }
        }
        for ((origin, owner), sessions) in visible.into_iter().filter(|(_, count)| *count > 0) {
            totals.sessions += sessions;
            if self.origins.is_away(origin, owner) {
                totals.away_sessions += sessions;
            } else {
                let node = self.author(self.origins.name(origin)).node;
                *totals.by_node.entry(node).or_default() += sessions;
                totals.local_sessions += if origin == self.me { sessions } else { 0 };
            }
        }
        totals
    }

    /// The visible entries of a field, except the latest.
    fn losing_entries(&self, key: &[u8], field: &[u8]) -> Vec<Tag> {
        let tags = self.stored_field(key, field).into_iter();
        let mut tags: Vec<Tag> = tags.flat_map(Register::tags).collect();
        tags.retain(|tag| self.origins.is_visible(tag));
        tags.sort_unstable_by_key(|tag| self.origins.write_order(tag));
        tags.pop();
        tags
    }

    /// Continues a scan, and visits about `budget` keys and fields.
    pub fn scan_topics(&self, scan: &mut TopicScan, mut budget: usize, now: WallMs) {
        if self.keyspace.ledger.sessions().topics() == 0 {
            scan.cursor = None;
        }
        while let Some(cursor) = scan.cursor.filter(|_| budget > 0) {
            let (keys, next) = self.keyspace.keys.segment_entries(cursor);
            scan.cursor = (next != 0).then_some(next);
            budget = budget.saturating_sub(keys.len().max(1));
            for (key, state) in keys {
                let Some((topic, hash)) = key.strip_prefix(KEY_PREFIX).zip(state.hash()) else {
                    continue;
                };
                if self.is_expired(state, now) {
                    continue;
                }
                budget = budget.saturating_sub(hash.cost_of_len(&self.origins));
                match hash.len(&self.origins) {
                    0 => {}
                    sessions => scan.add(topic, sessions),
                }
            }
        }
    }
}

//! Candidate index: finds the tickets near a rating that agree on a pool's attributes.
//!
//! A *bucket* holds the tickets that have the same value for each `equal` attribute and share one
//! element of each `overlapping` attribute. A ticket is in one bucket for each combination of its
//! elements. Any tickets of one bucket may play together, so the search ignores attributes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;

use super::{Criteria, Party, Ticket};

/// Numbers the buckets in order of first use, so that no result depends on a hash.
#[derive(Default)]
pub(super) struct BucketNumbers<'a>(HashMap<Vec<&'a Value>, usize>);

/// For each bucket and party size, the rating and rank of each party.
pub(super) struct Index(Vec<BTreeMap<usize, BTreeSet<(i64, usize)>>>);

impl<'a> BucketNumbers<'a> {
    /// Returns the buckets of a ticket.
    pub(super) fn of(&mut self, criteria: &Criteria, ticket: &'a Ticket) -> Vec<usize> {
        let equal = criteria.equal.iter().map(|name| &ticket.attributes[name]);
        let mut keys: Vec<Vec<&Value>> = vec![equal.collect()];
        for name in &criteria.overlapping {
            let extend = |key: &Vec<&'a Value>| {
                let elements = ticket.elements(name).iter();
                elements
                    .map(|element| [key, &[element][..]].concat())
                    .collect::<Vec<_>>()
            };
            keys = keys.iter().flat_map(extend).collect();
        }
        let number = |key| {
            let next = self.0.len();
            *self.0.entry(key).or_insert(next)
        };
        let mut buckets: Vec<usize> = keys.into_iter().map(number).collect();
        buckets.sort_unstable();
        buckets.dedup();
        buckets
    }

    /// Returns the buckets that all of these tickets are in.
    pub(super) fn shared_by(&mut self, criteria: &Criteria, tickets: &'a [Ticket]) -> Vec<usize> {
        let each = tickets.iter().map(|ticket| self.of(criteria, ticket));
        each.reduce(|mut shared, buckets| {
            shared.retain(|bucket| buckets.contains(bucket));
            shared
        })
        .unwrap_or_default()
    }
}

impl Index {
    pub(super) fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn insert(&mut self, rank: usize, party: &Party<'_>) {
        for bucket in &party.buckets {
            if self.0.len() <= *bucket {
                self.0.resize_with(bucket + 1, BTreeMap::new);
            }
            let parties = self.0[*bucket].entry(party.size).or_default();
            parties.insert((party.rating, rank));
        }
    }

    pub(super) fn remove(&mut self, rank: usize, party: &Party<'_>) {
        for bucket in &party.buckets {
            let sizes = self.0.get_mut(*bucket);
            if let Some(parties) = sizes.and_then(|sizes| sizes.get_mut(&party.size)) {
                parties.remove(&(party.rating, rank));
            }
        }
    }

    /// Returns the ranks of the nearest `limit(size)` parties of each size on each side of a
    /// rating, up to a distance. Each size has its own limit, so that one cannot hide another.
    pub(super) fn nearest(
        &self,
        bucket: usize,
        rating: i64,
        distance: i64,
        limit: impl Fn(usize) -> usize,
    ) -> Vec<usize> {
        let mut ranks = Vec::new();
        let is_near = |(other, _): &&(i64, usize)| (other - rating).abs() <= distance;
        for (size, parties) in self.0.get(bucket).into_iter().flatten() {
            let below = parties.range(..(rating, 0)).rev().take_while(is_near);
            let above = parties.range((rating, 0)..).take_while(is_near);
            let nearest = below.take(limit(*size)).chain(above.take(limit(*size)));
            ranks.extend(nearest.map(|(_, rank)| rank));
        }
        ranks
    }
}

//! Candidate index: finds the tickets near a rating that agree on a pool's attributes.
//!
//! A *bucket* holds the tickets that have the same value for each `equal` attribute and share one
//! element of each `overlapping` attribute. A ticket is in one bucket for each combination of its
//! elements. Any tickets of one bucket may play together, so the search ignores attributes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;

use super::ticket::{allows, elements};
use super::{Criteria, Party, Site};

/// Numbers the buckets in order of first use, so that no result depends on a hash.
#[derive(Default)]
pub(crate) struct BucketNumbers<'a>(HashMap<Vec<&'a Value>, usize>);

/// For each bucket and party size, the rating and rank of each party.
pub(crate) struct Index(Vec<BTreeMap<usize, BTreeSet<(i64, usize)>>>);

impl<'a> BucketNumbers<'a> {
    /// Returns the buckets of a ticket or a match with these attributes.
    pub(crate) fn of(&mut self, criteria: &Criteria, values: &'a Value) -> Vec<usize> {
        let equal = criteria.equal.iter().map(|name| &values[name]);
        let mut key = Vec::with_capacity(criteria.equal.len() + criteria.overlapping.len());
        key.extend(equal);
        let mut buckets = Vec::new();
        self.combine(values, &criteria.overlapping, &mut key, &mut buckets);
        buckets.sort_unstable();
        buckets.dedup();
        buckets
    }

    /// Adds the buckets whose keys continue with one element of each of these attributes.
    fn combine(
        &mut self,
        values: &'a Value,
        attributes: &[String],
        key: &mut Vec<&'a Value>,
        buckets: &mut Vec<usize>,
    ) {
        let Some((name, rest)) = attributes.split_first() else {
            let next = self.0.len();
            let known = self.0.get(key).copied();
            return buckets
                .push(known.unwrap_or_else(|| *self.0.entry(key.clone()).or_insert(next)));
        };
        for element in elements(&values[name]) {
            key.push(element);
            self.combine(values, rest, key, buckets);
            key.pop();
        }
    }

    /// Returns, for each bucket, the positions of the sites that can run its matches.
    pub(crate) fn sites(&self, criteria: &Criteria, sites: &[Site]) -> Vec<Vec<usize>> {
        let mut suitable = vec![Vec::new(); self.0.len()];
        for (key, bucket) in &self.0 {
            suitable[*bucket].extend((0..sites.len()).filter(|site| {
                let mut values = criteria.compared().zip(key);
                values.all(|(name, value)| allows(&sites[*site].attributes[name], value))
            }));
        }
        suitable
    }
}

impl Index {
    /// Sorting is several times faster than inserting the parties one by one.
    pub(crate) fn new(parties: &[Party<'_>]) -> Self {
        let mut lists: Vec<BTreeMap<usize, Vec<(i64, usize)>>> = Vec::new();
        for (rank, party) in parties.iter().enumerate() {
            for bucket in &party.buckets {
                lists.resize_with(lists.len().max(bucket + 1), BTreeMap::new);
                let list = lists[*bucket].entry(party.size).or_default();
                list.push((party.rating, rank));
            }
        }
        let sort = |(size, list): (usize, Vec<_>)| (size, BTreeSet::from_iter(list));
        let buckets = lists.into_iter();
        Self(
            buckets
                .map(|it| it.into_iter().map(sort).collect())
                .collect(),
        )
    }

    pub(crate) fn insert(&mut self, rank: usize, party: &Party<'_>) {
        for bucket in &party.buckets {
            if self.0.len() <= *bucket {
                self.0.resize_with(bucket + 1, BTreeMap::new);
            }
            let parties = self.0[*bucket].entry(party.size).or_default();
            parties.insert((party.rating, rank));
        }
    }

    pub(crate) fn remove(&mut self, rank: usize, party: &Party<'_>) {
        for bucket in &party.buckets {
            let sizes = self.0.get_mut(*bucket);
            if let Some(parties) = sizes.and_then(|sizes| sizes.get_mut(&party.size)) {
                parties.remove(&(party.rating, rank));
            }
        }
    }

    /// Returns the ranks of the nearest `limit(size)` parties of each size on each side of a
    /// rating, up to a distance. Each size has its own limit, so that one cannot hide another.
    pub(crate) fn nearest(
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
            let mut below: Vec<_> = below.take(limit(*size)).collect();
            // If the limit cuts through the parties of one rating, keep the oldest.
            if let Some(&&(farthest, _)) = below.last() {
                let ties = below.iter().rev().take_while(|it| it.0 == farthest).count();
                below.truncate(below.len() - ties);
                below.extend(parties.range((farthest, 0)..).take(ties));
            }
            let above = parties.range((rating, 0)..).take_while(is_near);
            let nearest = below.into_iter().chain(above.take(limit(*size)));
            ranks.extend(nearest.map(|(_, rank)| rank));
        }
        ranks
    }
}

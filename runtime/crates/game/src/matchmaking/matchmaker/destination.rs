//! Destinations: the hosts, servers and running matches to which a group can go.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::formation::MatchPlan;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::matchmaking) enum Destination {
    AnyHost,
    Server(String),
    Match(String),
}

/// An amount of room at each destination, in matches.
#[derive(Clone, Default)]
pub(in crate::matchmaking) struct Tally(BTreeMap<Destination, usize>);

impl Destination {
    pub(in crate::matchmaking) fn of(plan: &MatchPlan) -> Self {
        match (&plan.backfill, &plan.server) {
            (Some(open), _) => Self::Match(open.id.clone()),
            (None, Some(address)) => Self::Server(address.clone()),
            (None, None) => Self::AnyHost,
        }
    }
}

impl Tally {
    pub(in crate::matchmaking) fn iter(&self) -> impl Iterator<Item = (&Destination, usize)> {
        self.0
            .iter()
            .map(|(destination, count)| (destination, *count))
    }

    pub(in crate::matchmaking) fn get(&self, destination: &Destination) -> usize {
        self.0.get(destination).copied().unwrap_or(0)
    }

    pub(in crate::matchmaking) fn add(&mut self, destination: Destination, count: usize) {
        let total = self.0.entry(destination).or_default();
        *total = total.saturating_add(count);
    }
}

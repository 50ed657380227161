//! The expected counter totals, which every node must show at the end of the demo.
//!
//! An increment is recorded only after the node has acknowledged it. A failed increment is not
//! expected in the total, and an acknowledged one must not be lost.

use std::collections::BTreeMap;
use std::fmt;

use headcount::{ClusterPresence, Presence as _};

use super::DemoError;

/// A counter in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counter {
    /// A counter stored in a key.
    Key(&'static str),
    /// A counter stored in a hash field.
    Field(&'static str, String),
}

impl Counter {
    /// Reads the counter on one node. A missing counter is zero.
    pub(super) async fn read(&self, presence: &ClusterPresence) -> Result<i64, DemoError> {
        let value = match self {
            Self::Key(key) => presence.get(*key).await?,
            Self::Field(key, field) => presence.hget(*key, field).await?,
        };
        Ok(value
            .and_then(|value| std::str::from_utf8(&value).ok()?.parse().ok())
            .unwrap_or(0))
    }

    async fn add(&self, presence: &ClusterPresence, by: i64) -> Result<(), DemoError> {
        match self {
            Self::Key(key) => presence.incrby(*key, by).await?,
            Self::Field(key, field) => presence.hincrby(*key, field, by).await?,
        };
        Ok(())
    }
}

impl fmt::Display for Counter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => f.write_str(key),
            Self::Field(key, field) => write!(f, "{key} {field}"),
        }
    }
}

/// The expected total of every counter.
#[derive(Debug, Default)]
pub(super) struct ExpectedTotals {
    sums: BTreeMap<Counter, i64>,
}

impl ExpectedTotals {
    /// Increments a counter through a node, and records the increment once the node has
    /// acknowledged it.
    pub(super) async fn add(
        &mut self,
        presence: &ClusterPresence,
        counter: Counter,
        by: i64,
    ) -> Result<(), DemoError> {
        counter.add(presence, by).await?;
        *self.sums.entry(counter).or_default() += by;
        Ok(())
    }

    /// All counters with their sums.
    pub(super) fn sums(&self) -> impl Iterator<Item = (&Counter, i64)> {
        self.sums.iter().map(|(counter, sum)| (counter, *sum))
    }

    /// How many counters there are.
    pub(super) fn len(&self) -> usize {
        self.sums.len()
    }
}

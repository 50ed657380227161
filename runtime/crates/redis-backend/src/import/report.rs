//! Import results.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_presence::Type;
use headcount_presence::internal::Contents;

/// The maximum number of example keys for each reason.
const MAX_EXAMPLES: usize = 10;

/// The results of an import so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportReport {
    /// The number of keys in Redis at the start. `None` with a pattern or key prefix, for which
    /// Redis has no count.
    pub total: Option<u64>,
    /// Keys that were copied, by type. Sorted sets count as hashes, and streams as lists.
    pub copied: BTreeMap<Type, u64>,
    /// How many of the copied keys are sorted sets.
    pub sorted_sets: u64,
    /// How many of the copied keys are streams.
    pub streams: u64,
    /// Keys that already existed in full in the target.
    pub present: u64,
    /// Keys that were deleted or expired in Redis before they were read.
    pub gone: u64,
    /// Ownership records of a `RedisPresence`, which are skipped because they have no meaning
    /// elsewhere.
    pub skipped: u64,
    /// Keys that could not be imported, by reason.
    pub refused: BTreeMap<ImportRefusal, ImportRefusedKeys>,
}

/// The keys that could not be imported for one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportRefusedKeys {
    /// The number of keys.
    pub count: u64,
    /// Up to ten of the keys.
    pub examples: Vec<Bytes>,
}

/// The reason why a key could not be imported.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[non_exhaustive]
pub enum ImportRefusal {
    /// The key has a type that headcount does not support. Contains the type's Redis name.
    #[error("type {0}, which this import does not copy")]
    ForeignType(String),
    /// The key or one of its values exceeds the named limit.
    #[error("over the limit `{0}`")]
    Limit(&'static str),
    /// The target has conflicting data under this key.
    #[error("the key has a different value in the cluster")]
    Occupied,
    /// The key is a hash with TTLs on individual fields. In headcount, a hash can only expire as a
    /// whole.
    #[error("a hash with per-field expiry; in headcount only whole keys expire")]
    ExpiringFields,
    /// The key is a sorted set with a score that is NaN.
    #[error("a sorted set with a score that is not a number")]
    Fractions,
    /// The key is a stream with consumer groups, whose positions would be lost.
    #[error("a stream with consumer groups, which headcount does not have")]
    ConsumerGroups,
}

impl ImportReport {
    /// Returns the number of keys that were copied.
    pub fn copied(&self) -> u64 {
        self.copied.values().sum()
    }

    /// Returns the number of keys that could not be imported.
    pub fn refused(&self) -> u64 {
        self.refused.values().map(|refused| refused.count).sum()
    }

    /// Returns the number of keys processed.
    pub fn seen(&self) -> u64 {
        self.copied() + self.present + self.gone + self.skipped + self.refused()
    }

    pub(super) fn record(&mut self, key: Bytes, outcome: KeyOutcome) {
        match outcome {
            KeyOutcome::Copied(kind) => *self.copied.entry(kind).or_default() += 1,
            KeyOutcome::CopiedSortedSet => {
                self.sorted_sets += 1;
                self.record(key, KeyOutcome::Copied(Type::Hash));
            }
            KeyOutcome::CopiedStream => {
                self.streams += 1;
                self.record(key, KeyOutcome::Copied(Type::List));
            }
            KeyOutcome::Present => self.present += 1,
            KeyOutcome::Gone => self.gone += 1,
            KeyOutcome::Skipped => self.skipped += 1,
            KeyOutcome::Refused(refusal) => {
                let refused = self.refused.entry(refusal).or_default();
                refused.count += 1;
                if refused.examples.len() < MAX_EXAMPLES {
                    refused.examples.push(key);
                }
            }
        }
    }
}

/// The result for one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyOutcome {
    Copied(Type),
    CopiedSortedSet,
    CopiedStream,
    Present,
    Gone,
    Skipped,
    Refused(ImportRefusal),
}

impl KeyOutcome {
    pub(super) fn copied(contents: &Contents) -> Self {
        match contents {
            Contents::String(_) => Self::Copied(Type::String),
            Contents::Set(_) => Self::Copied(Type::Set),
            Contents::Hash(_) => Self::Copied(Type::Hash),
            Contents::List(_) => Self::Copied(Type::List),
            Contents::SortedSet(_) => Self::CopiedSortedSet,
            Contents::Stream(_) => Self::CopiedStream,
        }
    }
}

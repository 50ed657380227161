//! Cluster-wide identifiers of list elements.

use headcount_cluster::{Hlc, Origin};
use serde::{Deserialize, Serialize};

/// An end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum End {
    /// The head.
    Left,
    /// The tail.
    Right,
}

/// Identifies a list element and defines its position. Lists are sorted by this key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ElementKey {
    pub(crate) position: i64,
    pub(crate) stamp: Hlc,
    pub(crate) origin: Origin,
    pub(crate) seq: u64,
    /// Its index among the elements of its push, in the order of the list.
    pub(crate) index: u32,
}

impl ElementKey {
    /// A lower bound for the elements at a position.
    pub(crate) fn first_at(position: i64) -> Self {
        Self {
            position,
            stamp: Hlc(0),
            origin: Origin(0),
            seq: 0,
            index: 0,
        }
    }
}

//! Change events for watchers.

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};

use crate::pubsub::MailboxEvent;
use crate::types::reply::Type;

/// How an entry changed. An entry is a string value, hash field, set member or list element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ChangeKind {
    /// A string or hash field was set to `new`. `old` is `None` if it did not exist.
    Set,
    /// The member `field` was added to a set.
    Added,
    /// The element `new` was added to a list. Its position is not reported.
    Pushed,
    /// An entry was removed. `field` is its name, if it has one, and `old` is its value.
    Removed,
    /// As [`Removed`](Self::Removed), because the key's deadline has passed.
    Expired,
    /// The key's expiry changed. `new` is the Unix time in decimal milliseconds, as returned by
    /// Redis's `PEXPIRETIME`, or `None` if the key no longer expires. Removing a key does
    /// not produce this change.
    Deadline,
}

/// The node that wrote a change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Author {
    /// The node's origin, which is different after each start.
    pub origin: Origin,
    /// The node's name. `None` if this node no longer knows it, or if there is no cluster.
    pub node: Option<NodeId>,
}

/// A change to a key, as visible to readers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// What happened.
    pub kind: ChangeKind,
    /// The type of the entry, or of the key for an expiry change.
    pub shape: Type,
    /// A hash's field or a set's member; `None` for strings, elements and deadlines.
    pub field: Option<Bytes>,
    /// The previous value or deadline.
    pub old: Option<Bytes>,
    /// The new value or deadline.
    pub new: Option<Bytes>,
    /// The node that wrote the change. `None` if no write caused it (a key expired, or a
    /// node failed or returned), or if it arrived in a snapshot, which does not identify authors.
    pub author: Option<Author>,
}

/// An item of a [`Watch`](crate::Watch).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// The data visible to readers on this node changed.
    Change(Change),
    /// Changes were dropped at this point, for example because the watcher was too slow. Call
    /// [`Watch::current`](crate::Watch::current) to resynchronize.
    Gap {
        /// The number of dropped changes.
        missed: u64,
    },
}

impl MailboxEvent for WatchEvent {
    fn bytes(&self) -> usize {
        match self {
            Self::Change(Change {
                field, old, new, ..
            }) => [field, old, new]
                .into_iter()
                .flatten()
                .map(Bytes::len)
                .sum(),
            Self::Gap { .. } => 0,
        }
    }

    fn gap(missed: u64) -> Self {
        Self::Gap { missed }
    }
}

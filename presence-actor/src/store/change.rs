//! The changes that a watcher gets.

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin};

use crate::pubsub::Lossy;
use crate::reply::Type;

/// What became of a slot of a key. A slot is a string's value, a hash's field, a set's member or a list's element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ChangeKind {
    /// A string or a hash's field has another value: `new`; `old` is `None` when it was not there.
    Set,
    /// A member is in a set: `field`.
    Added,
    /// An element is in a list: `new`. The change does not say at which place.
    Pushed,
    /// A slot is no longer there: its `field` when it has one, and its value in `old`.
    Removed,
    /// As [`Removed`](Self::Removed), because the key's deadline has passed.
    Expired,
    /// The key has another deadline: `new`, milliseconds since 1970 in decimal, as Redis's `PEXPIRETIME` gives them;
    /// `None` when the key does not expire any more. A key that is removed has no such change: its deadline goes with
    /// it.
    Deadline,
}

/// The node that wrote a change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Author {
    /// The node's origin, which it draws anew at each start.
    pub origin: Origin,
    /// The node's name; `None` when this node does not know it any more, and for a presence without a cluster.
    pub node: Option<NodeId>,
}

/// One change of what readers see of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// What happened.
    pub kind: ChangeKind,
    /// The type of the slot; for a deadline, of the key.
    pub shape: Type,
    /// A hash's field or a set's member; `None` for strings, elements and deadlines.
    pub field: Option<Bytes>,
    /// The value before, or the deadline.
    pub old: Option<Bytes>,
    /// The value now, or the deadline.
    pub new: Option<Bytes>,
    /// The node that wrote the change. `None` when no write caused it (a deadline passed, or a node died or came back),
    /// and when it came with a snapshot, which does not name authors.
    pub author: Option<Author>,
}

/// An item of a [`Watch`](crate::Watch).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// Readers on this node see something else than before.
    Change(Change),
    /// This watcher was slow, and changes were dropped at this place. [`Watch::current`](crate::Watch::current) starts
    /// anew.
    Gap {
        /// How many.
        missed: u64,
    },
}

impl Lossy for WatchEvent {
    fn bytes(&self) -> usize {
        match self {
            Self::Change(Change { field, old, new, .. }) => {
                [field, old, new].into_iter().flatten().map(Bytes::len).sum()
            }
            Self::Gap { .. } => 0,
        }
    }

    fn gap(missed: u64) -> Self {
        Self::Gap { missed }
    }
}

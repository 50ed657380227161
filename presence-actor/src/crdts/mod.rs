//! The CRDTs: the rules by which replicas converge, one data type in each file.
//!
//! | file | algorithm | concurrent writes |
//! |---|---|---|
//! | [`set`] | observed-remove set without tombstones | an addition wins over a removal |
//! | [`register`] | multi-value register, read as last-writer-wins | the later timestamp wins |
//! | [`counter`] | observed-reset counter | all increments count, unless a removal saw them |
//! | [`list`] | observed-remove set, sorted by fixed positions | all elements stay, in one order |
//! | [`deadline`] | multi-value register, read as a maximum | the later deadline wins |
//!
//! Start with [`set`]. All data consists of *entries*, each with a [`Tag`] whose origin and sequence
//! number (its *dot*) name the operation that wrote it. The entries of every type are removed by
//! the set's rules, and the other files add what an entry holds and how a read resolves several.
//!
//! # Hashes and keys
//!
//! A hash is no CRDT of its own. It maps each field to a [`register`], whose entries are values
//! (`HSET`) and [`counter`] contributions (`HINCRBY`). A field exists while it has a visible entry,
//! so fields merge independently, and a write to a field survives a concurrent `HDEL` or `DEL`. A
//! string is one such register, and a sorted set is a hash of scores.
//!
//! A key has a [`deadline`] beside its data. If nodes write different types to it concurrently, all
//! are kept, and `KeyState::winning_type` chooses the one that readers see.
//!
//! # Operations and merges
//!
//! Each type has rules for both ways in which a write arrives:
//!
//! - An *operation* is applied once, after its origin's earlier ones and after those that wrote what
//!   it observed. Concurrent operations commute.
//! - A *merge* takes another replica's entries from a snapshot. It is commutative, associative and
//!   idempotent, and has the same result as applying the operations that the snapshot covers.
//!
//! A replica has one version vector for all its data, and a snapshot is merged in slices. So the
//! rules are functions over the entries of one item, which are told what a vector covers, and not
//! methods that merge whole states. [`replica`](crate::replica) owns the tables, accounting and
//! slicing, and calls them.

pub(crate) mod counter;
pub(crate) mod deadline;
pub(crate) mod list;
pub(crate) mod register;
pub(crate) mod set;
#[cfg(test)]
mod tests;

use headcount_cluster::{Hlc, Origin};
use smallvec::SmallVec;

use self::counter::ErasedCount;
use crate::format::dot::{OriginIx, Owner, Tag};

/// A sequence number for each of some origins. They are sorted, because a long-lived key can have
/// entries from thousands of origins.
pub(crate) type Dots = SmallVec<(OriginIx, u64), 1>;

/// Which entries an operation removes within its scope: those that its author had observed.
#[derive(Debug)]
pub(crate) struct Erasure<'a> {
    /// The author of the removal. It has observed all its own earlier writes.
    pub(crate) author: OriginIx,
    /// The removing operation's sequence number.
    pub(crate) seq: u64,
    /// If set, the author's other owners keep their entries.
    pub(crate) only_owner: Option<Owner>,
    /// For each other origin, the latest entry that was observed.
    pub(crate) dots: Dots,
    pub(crate) counts: Vec<ErasedCount<'a>>,
}

impl Tag {
    /// Whether one operation wrote both entries.
    pub(crate) fn has_same_dot(&self, other: &Self) -> bool {
        self.origin == other.origin && self.seq == other.seq
    }

    /// Whether one origin wrote both entries, for the same owner.
    pub(crate) fn has_same_writer(&self, other: &Self) -> bool {
        self.origin == other.origin && self.owner == other.owner
    }

    /// Whether it is a later write than `known`, of the same origin for the same owner.
    pub(crate) fn supersedes(&self, known: &Self) -> bool {
        self.has_same_writer(known) && self.seq > known.seq
    }

    /// Whether it is the same write as `other`, or a later one of the same origin.
    pub(crate) fn is_at_or_after(&self, other: &Self) -> bool {
        self.origin == other.origin && self.seq >= other.seq
    }

    /// The order of concurrent writes: by timestamp, then by the origin's `name`. Never by its
    /// index, which differs between nodes.
    pub(crate) fn write_order(&self, name: impl Fn(OriginIx) -> Origin) -> (Hlc, Origin) {
        (self.stamp, name(self.origin))
    }
}

//! The entries that an operation erases, which are those that its author had observed. Their
//! origins are resolved to this node's indices.

use smallvec::SmallVec;

use crate::format::dot::{OriginIx, Owner, Tag};

/// An observed contribution, resolved.
#[derive(Debug)]
pub(crate) struct ErasedCount<'a> {
    pub(crate) field: Option<&'a [u8]>,
    pub(crate) origin: OriginIx,
    pub(crate) owner: Owner,
    pub(crate) epoch: u64,
    pub(crate) seq: u64,
    pub(crate) total: i64,
}

/// Which entries an operation removes within its scope.
#[derive(Debug)]
pub(crate) struct Erasure<'a> {
    /// The author of the removal. It has observed all its own earlier writes.
    pub(crate) author: OriginIx,
    /// The removing operation's sequence number.
    pub(crate) seq: u64,
    /// If set, the author's other owners keep their entries.
    pub(crate) only_owner: Option<Owner>,
    /// Sorted, because a long-lived key can have entries from thousands of origins.
    pub(crate) dots: SmallVec<[(OriginIx, u64); 1]>,
    pub(crate) counts: Vec<ErasedCount<'a>>,
}

impl Erasure<'_> {
    /// Whether the operation had observed the write of this entry.
    pub(crate) fn covers(&self, tag: &Tag) -> bool {
        if tag.origin == self.author {
            return tag.seq < self.seq && self.only_owner.is_none_or(|owner| owner == tag.owner);
        }
        let next = self
            .dots
            .partition_point(|dot| *dot < (tag.origin, tag.seq));
        self.dots
            .get(next)
            .is_some_and(|(origin, _)| *origin == tag.origin)
    }

    /// How much of a contribution that has grown since was observed.
    pub(crate) fn observed_part(
        &self,
        field: Option<&[u8]>,
        tag: &Tag,
        epoch: u64,
    ) -> Option<&ErasedCount<'_>> {
        self.counts.iter().find(|count| {
            count.origin == tag.origin
                && count.owner == tag.owner
                && count.epoch == epoch
                && count.field == field
        })
    }
}

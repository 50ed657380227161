//! Operations that have no [`Action`] of their own.
//!
//! | meaning | encoding |
//! |---|---|
//! | [fence] | `Srem` without members, on the empty key |
//! | [`TransactionMarker`] | `Srem` without members, on the key `(` or `)` |
//! | [expiry] | `Del` with timestamp zero |
//! | [witness] | a repeated `ResultsAcked` |
//! | [`OwnerRestriction`] | an observed contribution of the author, with epoch zero |
//! | [dependency of a fold](fold_dependency) | an observed contribution with sequence number zero |
//!
//! None of them adds an entry, so their timestamps order nothing.

use std::sync::LazyLock;

use headcount_cluster::primitives::codec;
use headcount_cluster::{Hlc, Origin};

use super::stream::ElementKind;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::dot::Owner;
use crate::format::element::ElementKey;
use crate::format::op::{Action, ObservedContribution, ObservedEntries, Op};
use crate::types::reserved_keys::HISTORY_PREFIX;

const NO_STAMP: Hlc = Hlc(0);

/// What an operation means, where its [`Action`] alone does not say so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpKind<'a> {
    /// Changes nothing, and only orders its stream after what it has observed. A
    /// [`TransactionMarker`] is a fence that has observed nothing.
    Fence,
    /// Removes a key whose deadline has passed.
    Expiry { key: &'a [u8] },
    /// Removes an element of an ordinary list, which may have to be requeued. An element of a
    /// history or a stream never is, so its removal is `Plain`.
    ListPop {
        key: &'a [u8],
        element: &'a ElementKey,
    },
    /// Does what its action says, and nothing else.
    Plain,
}

impl<'a> OpKind<'a> {
    #[inline]
    pub(crate) fn of(op: &'a Op<'_>) -> Self {
        if let Action::Srem { members, .. } = &op.action
            && members.0.is_empty()
        {
            Self::Fence
        } else if let Action::Del { key, .. } = &op.action
            && op.stamp == NO_STAMP
        {
            Self::Expiry { key: key.0 }
        } else if let Action::Pop { key, element, .. } = &op.action
            && !key.0.starts_with(HISTORY_PREFIX)
            && ElementKind::of(element) == ElementKind::List
        {
            let key = key.0;
            Self::ListPop { key, element }
        } else {
            Self::Plain
        }
    }
}

/// Encodes an [`OpKind::Fence`] that every node applies only after `dots`.
pub(crate) fn fence(dots: Vec<(Origin, u64)>) -> Op<'static> {
    empty_removal(b"", dots)
}

/// Encodes an [`OpKind::Expiry`].
pub(crate) fn expiry<'a>(key: &'a [u8], observed: ObservedEntries<'a>) -> Op<'a> {
    let key = Raw(key);
    without_stamp(Action::Del { key, observed })
}

/// Encodes an operation that only takes a sequence number, given the last call whose result the
/// author has already acknowledged.
pub(crate) fn witness(through: u64) -> Action<'static> {
    Action::ResultsAcked { through }
}

/// Encodes an observation that erases nothing, and makes peers wait for the first step of a
/// contribution.
pub(crate) fn fold_dependency(
    origin: Origin,
    owner: Owner,
    epoch: u64,
) -> ObservedContribution<'static> {
    without_steps(origin, owner, epoch)
}

/// The operations that enclose writes which must be applied together.
///
/// A node applies the operations between two markers only when it has all of them, whether they
/// come from a peer or from its data file. A crash therefore never leaves half of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransactionMarker {
    Begin,
    Commit,
}

impl TransactionMarker {
    /// The encoded operation.
    pub(crate) fn encoded(self) -> &'static [u8] {
        static ENCODED: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
            [b"(", b")"].map(|key| {
                let mut bytes = Vec::new();
                codec::append(&empty_removal(key, Vec::new()), &mut bytes);
                bytes
            })
        });
        &ENCODED[self as usize]
    }

    /// Whether an encoded operation is this marker. Buffers hold operations undecoded.
    pub(crate) fn matches(self, op: &[u8]) -> bool {
        op == self.encoded()
    }
}

/// Restricts a removal to the entries of one of its author's owners.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OwnerRestriction(pub(crate) Owner);

impl OwnerRestriction {
    /// No contribution has this epoch, because sequence numbers start at one.
    const EPOCH: u64 = 0;

    pub(crate) fn encode(self, author: Origin) -> ObservedEntries<'static> {
        ObservedEntries {
            dots: Vec::new(),
            counts: vec![without_steps(author, self.0, Self::EPOCH)],
        }
    }

    pub(crate) fn decode(observed: &ObservedEntries<'_>, author: Origin) -> Option<Self> {
        let first = observed.counts.first()?;
        (first.origin == author && first.epoch == Self::EPOCH).then_some(Self(first.owner))
    }
}

fn empty_removal(key: &[u8], dots: Vec<(Origin, u64)>) -> Op<'_> {
    let counts = Vec::new();
    without_stamp(Action::Srem {
        key: Raw(key),
        members: RawList(std::iter::empty().collect()),
        observed: ObservedEntries { dots, counts },
    })
}

fn without_stamp(action: Action<'_>) -> Op<'_> {
    Op {
        stamp: NO_STAMP,
        result: None,
        action,
    }
}

fn without_steps(origin: Origin, owner: Owner, epoch: u64) -> ObservedContribution<'static> {
    ObservedContribution {
        field: None,
        origin,
        owner,
        epoch,
        seq: 0,
        total: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::wire::decode_op;

    fn bytes_of(value: &impl serde::Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::append(value, &mut bytes);
        bytes
    }

    #[track_caller]
    fn assert_decodes_as(op: &Op<'_>, kind: OpKind<'_>) {
        let bytes = bytes_of(op);
        assert_eq!(OpKind::of(&decode_op(&mut &bytes[..]).unwrap()), kind);
    }

    #[test]
    fn fences_and_expiries_differ_from_ordinary_removals() {
        assert_decodes_as(&fence(vec![(Origin(7), 9)]), OpKind::Fence);
        let mut del = expiry(b"k", ObservedEntries::default());
        assert_decodes_as(&del, OpKind::Expiry { key: b"k" });
        del.stamp = Hlc(1);
        assert_decodes_as(&del, OpKind::Plain);
        let srem = without_stamp(Action::Srem {
            key: Raw(b"("),
            members: RawList([Raw(b"")].as_slice().into()),
            observed: ObservedEntries::default(),
        });
        assert_decodes_as(&srem, OpKind::Plain);
        assert!(!TransactionMarker::Begin.matches(&bytes_of(&srem)));
    }

    #[test]
    fn a_marker_is_a_fence_that_matches_only_itself() {
        let markers = [TransactionMarker::Begin, TransactionMarker::Commit];
        for marker in markers {
            let op = decode_op(&mut marker.encoded()).unwrap();
            assert_eq!(OpKind::of(&op), OpKind::Fence);
            for other in markers {
                assert_eq!(other.matches(&bytes_of(&op)), other == marker);
            }
            assert!(!marker.matches(&bytes_of(&fence(Vec::new()))));
        }
    }

    #[test]
    fn removals_from_histories_and_streams_are_not_list_pops() {
        let pop = |key, position| {
            without_stamp(Action::Pop {
                key: Raw(key),
                element: ElementKey::first_at(position),
                observed: ObservedEntries::default(),
            })
        };
        let element = &ElementKey::first_at(1);
        assert_decodes_as(&pop(b"k", 1), OpKind::ListPop { key: b"k", element });
        assert_decodes_as(&pop(b"headcount:history:1:t", 1), OpKind::Plain);
        assert_decodes_as(&pop(b"k", 1 << 60), OpKind::Plain);
        assert_decodes_as(&pop(b"k", -(1 << 60)), OpKind::Plain);
    }

    #[test]
    fn only_a_contribution_of_the_author_with_epoch_zero_restricts_a_removal() {
        let author = Origin(7);
        let restriction = OwnerRestriction(Owner::NODE);
        let mut observed = restriction.encode(author);
        assert_eq!(
            OwnerRestriction::decode(&observed, author),
            Some(restriction)
        );
        assert_eq!(OwnerRestriction::decode(&observed, Origin(8)), None);
        observed.counts = vec![fold_dependency(author, Owner::NODE, 3)];
        assert_eq!(OwnerRestriction::decode(&observed, author), None);
    }

    #[test]
    fn witnesses_and_fold_dependencies_keep_their_bytes() {
        assert_eq!(bytes_of(&witness(5)), [9, 5]);
        let dependency = fold_dependency(Origin(7), Owner::NODE, 3);
        assert_eq!(bytes_of(&dependency), [0, 7, 1, 3, 0, 0]);
    }
}

//! Transaction markers: the operations that enclose writes which must be applied together.
//!
//! A node applies the operations between two markers only when it has all of them, whether they come
//! from a peer or from its data file. A crash therefore never leaves half of a transaction.
//!
//! Like a fence, a marker is a set removal with no members. Older releases apply it as an operation
//! that changes nothing, so it needs no new wire or file version.

use std::sync::LazyLock;

use headcount_cluster::{Hlc, codec};

use crate::borrowed_bytes::{Raw, RawList};
use crate::op::{Action, ObservedEntries, Op};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransactionMarker {
    Begin,
    Commit,
}

impl TransactionMarker {
    /// The encoded operation.
    pub(crate) fn encoded(self) -> &'static [u8] {
        static ENCODED: LazyLock<[Vec<u8>; 2]> =
            LazyLock::new(|| [b"(", b")"].map(|key| encode(key)));
        &ENCODED[self as usize]
    }

    /// Whether an encoded operation is this marker.
    pub(crate) fn matches(self, op: &[u8]) -> bool {
        op == self.encoded()
    }
}

fn encode(key: &[u8]) -> Vec<u8> {
    let op = Op {
        stamp: Hlc::default(),
        result: None,
        action: Action::Srem {
            key: Raw(key),
            members: RawList(std::iter::empty().collect()),
            observed: ObservedEntries::default(),
        },
    };
    let mut bytes = Vec::new();
    codec::append(&op, &mut bytes);
    bytes
}

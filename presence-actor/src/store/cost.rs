//! Memory accounting for stored entries, in bytes.
//!
//! The total is estimated from the sizes of the data, not measured at the allocator. It is therefore the same on every
//! node and for every order of writes, costs one addition, and returns to zero when everything is removed. The
//! benchmark compares it with the process's actual memory use.

use super::ledger::Slot;
use crate::blob::Blob;

/// A key, with room for a string.
const KEY: usize = 62;
const MEMBER: usize = 53;
const FIELD: usize = 72;
const ELEMENT: usize = 110;
const EXPIRY: usize = 200;
const TOMBSTONE: usize = 53;
/// An entry of a string beyond its key.
const STRING: usize = 10;
/// A location in the index of an owner's entries.
const OWNED: usize = 110;
/// The overhead of a heap-allocated byte string: its length, its reference count and the allocation itself.
const ALLOCATION: usize = 32;

/// The cost of a value of `bytes` bytes, beyond an entry's inline storage.
pub(super) fn of_value(bytes: usize) -> usize {
    heap(bytes)
}

pub(super) fn of_key(key: &[u8]) -> usize {
    KEY + heap(key.len())
}

pub(super) fn of_tombstone(name: &[u8]) -> usize {
    TOMBSTONE + heap(name.len())
}

/// The cost of an entry at a slot, with a value of `value` bytes.
pub(super) fn of_row(key: &[u8], slot: Slot<'_>, is_owned: bool, value: usize) -> usize {
    let (row, name) = match slot {
        Slot::String => (STRING, 0),
        Slot::Member(member) => (MEMBER, heap(member.len())),
        Slot::Field(field) => (FIELD, heap(field.len())),
        Slot::Element(_) => (ELEMENT, 0),
        Slot::Expiry => (EXPIRY, heap(key.len())),
    };
    let owned = if is_owned { OWNED + heap(key.len()) + name } else { 0 };
    row + name + of_value(value) + owned
}

/// Bytes beyond those that an entry has room for.
fn heap(bytes: usize) -> usize {
    if bytes > Blob::INLINE { bytes + ALLOCATION } else { 0 }
}

//! Memory accounting for stored entries, in bytes.
//!
//! The total is estimated from the sizes of the data, not measured at the allocator. It is
//! therefore the same on every node and for every order of writes, costs one addition, and returns
//! to zero when everything is removed. The long test `large_data` compares it with the resident
//! size of a process for each shape of data. The constants include the allocator's overhead and the
//! usual spare capacity of tables and trees.

use super::ledger::Slot;
use super::owner_index::MAX_FEW_NAMES;
use crate::collections::blob::Blob;
use crate::crdts::deadline::ValueExpiry;
use crate::crdts::register::Content;
use crate::replica::store::containers::register::Register;
use crate::replica::store::key_state::KeyState;

/// A key, with room for a string.
const KEY_BYTES: usize = 62;
/// A member, and part of its entry in the cached member list, which exists only once the set has
/// been read.
const MEMBER_BYTES: usize = 64;
const FIELD_BYTES: usize = 72;
const ELEMENT_BYTES: usize = 110;
/// The entry of an `EXPIRE` or `PERSIST`, with the larger representation of its key.
const EXPIRY_BYTES: usize = 112;
/// A key's entries in the two indexes of the deadline queue.
const DEADLINE: usize = 85;
/// The out-of-line part of a counter contribution, or of a value with an expiry.
const BOXED: usize = 48;
/// An empty set or hash.
const TABLE: usize = 128;
/// An empty list.
const LIST: usize = 64;
/// The vector of a string that has several entries, and each entry in it.
const VECTOR_BYTES: usize = 64;
const VECTOR_ENTRY_BYTES: usize = 40;
const TOMBSTONE_BYTES: usize = 53;
/// An entry of a string beyond its key.
const STRING_BYTES: usize = 10;
/// An owner in the owner index.
const OWNER_BYTES: usize = 35;
/// A key in the owner index, with room for one slot.
const OWNED_KEY_BYTES: usize = 115;
/// The tree of an owner's slots in a key if there are more than a few, and each slot in it.
const OWNED_TREE_BYTES: usize = 160;
const OWNED_SLOT_BYTES: usize = 38;

/// The cost of a value of `bytes` bytes, beyond an entry's inline storage.
pub(super) fn of_value(bytes: usize) -> usize {
    heap_bytes(bytes)
}

pub(in crate::replica::store) fn of_key(key: &[u8]) -> usize {
    KEY_BYTES + heap_bytes(key.len())
}

pub(in crate::replica::store) fn of_tombstone(name: &[u8]) -> usize {
    TOMBSTONE_BYTES + heap_bytes(name.len())
}

/// The cost of an entry at a slot, with a value of `value` bytes.
pub(super) fn of_entry(key: &[u8], slot: Slot<'_>, value: usize) -> usize {
    let (entry, name) = match slot {
        Slot::String => (STRING_BYTES, 0),
        Slot::Member(member) => (MEMBER_BYTES, heap_bytes(member.len())),
        Slot::Field(field) => (FIELD_BYTES, heap_bytes(field.len())),
        Slot::Element(_) => (ELEMENT_BYTES, 0),
        Slot::Expiry => (EXPIRY_BYTES + DEADLINE, heap_bytes(key.len())),
    };
    entry + name + of_value(value)
}

/// The cost in the owner index of an owner that has entries at this many locations, without the
/// locations.
pub(super) fn of_owner(locations: usize) -> usize {
    if locations > 0 { OWNER_BYTES } else { 0 }
}

/// The cost in the owner index of an owner's slots in one key. Their names cost nothing, because
/// they are shared.
pub(super) fn of_owned_slots(key: &[u8], slots: usize) -> usize {
    let first = OWNED_KEY_BYTES + heap_bytes(key.len());
    match slots {
        0 => 0,
        1 => first,
        2..=MAX_FEW_NAMES => first + slots * OWNED_SLOT_BYTES,
        _ => first + OWNED_TREE_BYTES + slots * OWNED_SLOT_BYTES,
    }
}

/// What the content of a string's or field's entry costs in addition to [`of_entry`].
pub(in crate::replica::store) fn of_content(key: &[u8], content: Content<'_>) -> usize {
    match content {
        Content::Value {
            expiry: ValueExpiry::Never,
            ..
        } => 0,
        Content::Value {
            expiry: ValueExpiry::Superseded,
            ..
        }
        | Content::Count(_) => BOXED,
        Content::Value {
            expiry: ValueExpiry::At(_),
            ..
        } => BOXED + DEADLINE + heap_bytes(key.len()),
    }
}

/// The cost of a key's containers, without the entries in them.
pub(crate) fn of_containers(key_state: &KeyState) -> usize {
    let entries = key_state.string().entries.len();
    let string = if entries > 1 {
        VECTOR_BYTES + entries * VECTOR_ENTRY_BYTES
    } else {
        0
    };
    string
        + key_state.set().map_or(0, |_| TABLE)
        + key_state.hash().map_or(0, |_| TABLE)
        + key_state.list().map_or(0, |_| LIST)
}

/// The cost of a whole key, extrapolated from at most `samples` of its items.
pub(crate) fn estimate(key: &[u8], state: &KeyState, samples: usize) -> usize {
    let of_register = |slot: Slot<'_>, register: &Register| -> usize {
        let costs = register.entries.iter().map(|entry| {
            let bytes = match entry.content() {
                Content::Value { value, .. } => value.len(),
                Content::Count(_) => 0,
            };
            of_entry(key, slot, bytes) + of_content(key, entry.content())
        });
        costs.sum()
    };
    let members = state.set().into_iter().flat_map(|it| it.entries.iter());
    let fields = state.hash().into_iter().flat_map(|it| it.registers.iter());
    let elements = state.list().into_iter().flat_map(|it| &it.elements);
    let items = members
        .map(|(member, tags)| tags.len() * of_entry(key, Slot::Member(member), 0))
        .chain(fields.map(|(field, it)| of_register(Slot::Field(field), it)))
        .chain(elements.map(|(name, it)| of_entry(key, Slot::Element(name), it.value.len())));
    let count = state.stored_items();
    items.take(samples).sum::<usize>().saturating_mul(count) / samples.min(count).max(1)
        + of_key(key)
        + of_containers(state)
        + of_register(Slot::String, state.string())
        + state.expiry().len() * of_entry(key, Slot::Expiry, 0)
}

/// Bytes beyond those that an entry has room for.
fn heap_bytes(bytes: usize) -> usize {
    Blob::heap_bytes(bytes)
}

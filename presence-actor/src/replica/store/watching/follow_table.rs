//! The followed players of one topic, each with their followers and their sessions as last read.
//!
//! A follower keeps the numbers of its slots, so it looks up a player only when it begins to follow them. A
//! player is read once after each change, however many follow them. Invariant: a slot exists while it has a
//! follower.

use std::sync::Arc;

use slab::Slab;
use smallvec::SmallVec;

use crate::collections::blob::Blob;
use crate::replica::presences::keys::parse_field;
use crate::replica::presences::{Player, Present};
use crate::replica::store::accounting::index_memory::IndexMemory;

/// The memory of a slot, without its player and a long key's allocation.
const SLOT_BYTES: usize = 96;

/// The memory of one follower of a slot, here and in the follower.
const FOLLOW_BYTES: usize = 28;

/// Unique among a table's current slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SlotId(u32);

/// `Id` names a follower.
#[derive(Debug)]
pub(crate) struct FollowTable<Id> {
    /// It is only looked up, so its order cannot affect a simulation.
    by_key: foldhash::HashMap<Blob, SlotId>,
    slots: Slab<Slot<Id>>,
    bytes: usize,
    memory: IndexMemory,
}

#[derive(Debug)]
pub(crate) struct Slot<Id> {
    pub(crate) key: Blob,
    /// In ascending order.
    pub(crate) followers: SmallVec<Id, 4>,
    pub(crate) player: Option<Arc<Player>>,
    /// Whether the player may have changed since they were read.
    pub(crate) is_stale: bool,
}

impl<Id: Copy + Ord> FollowTable<Id> {
    pub(crate) fn new(memory: IndexMemory) -> Self {
        Self {
            by_key: foldhash::HashMap::default(),
            slots: Slab::new(),
            bytes: 0,
            memory,
        }
    }

    pub(crate) fn slot(&self, id: SlotId) -> &Slot<Id> {
        &self.slots[id.0 as usize]
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<SlotId> {
        self.by_key.get(key).copied()
    }

    /// `None` if it already follows the key. A new slot is stale.
    pub(crate) fn follow(&mut self, key: &Blob, follower: Id) -> Option<SlotId> {
        let id = *self.by_key.entry(key.clone()).or_insert_with(|| {
            self.bytes += SLOT_BYTES + Blob::heap_bytes(key.len());
            SlotId(self.slots.insert(Slot {
                key: key.clone(),
                followers: SmallVec::new(),
                player: None,
                is_stale: true,
            }) as u32)
        });
        let followers = &mut self.slots[id.0 as usize].followers;
        followers.insert(followers.binary_search(&follower).err()?, follower);
        self.bytes += FOLLOW_BYTES;
        Some(id)
    }

    pub(crate) fn unfollow(&mut self, id: SlotId, follower: Id) {
        let followers = &mut self.slots[id.0 as usize].followers;
        followers.remove(
            followers
                .binary_search(&follower)
                .expect("it follows the slot"),
        );
        self.bytes -= FOLLOW_BYTES;
        if followers.is_empty() {
            let slot = self.slots.remove(id.0 as usize);
            self.by_key.remove(&slot.key);
            self.bytes -= SLOT_BYTES + Blob::heap_bytes(slot.key.len());
            self.bytes -= slot.player.map_or(0, |it| it.bytes());
        }
    }

    /// Marks the player of a field as stale, or with `None` all. It visits the slots that were not.
    pub(crate) fn invalidate(
        &mut self,
        field: Option<&[u8]>,
        mut visit: impl FnMut(SlotId, &[Id]),
    ) {
        let mut mark = |id: SlotId, slot: &mut Slot<Id>| {
            if !std::mem::replace(&mut slot.is_stale, true) {
                visit(id, &slot.followers);
            }
        };
        let Some(field) = field else {
            let all = self.slots.iter_mut();
            return all.for_each(|(index, slot)| mark(SlotId(index as u32), slot));
        };
        if let Some(id) = parse_field(field).and_then(|(_, key)| self.find(key)) {
            mark(id, &mut self.slots[id.0 as usize]);
        }
    }

    /// Reads a slot's player if they are stale. A player who has not changed keeps their JSON.
    pub(crate) fn refresh(&mut self, id: SlotId, read: impl FnOnce(&[u8]) -> Vec<Present>) {
        let slot = &mut self.slots[id.0 as usize];
        if !std::mem::take(&mut slot.is_stale) {
            return;
        }
        let current = Player::new(slot.key.clone(), read(&slot.key));
        if current != slot.player {
            self.bytes += current.as_ref().map_or(0, |it| it.bytes());
            self.bytes -= std::mem::replace(&mut slot.player, current).map_or(0, |it| it.bytes());
        }
    }

    /// Adds the changes so far to the node's memory use.
    pub(crate) fn account(&mut self) {
        self.memory.set(self.bytes);
    }
}

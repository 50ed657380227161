//! Commands that are composed of additions and removals: copying a key, replacing it with a hash,
//! and changing the middle of a list.
//!
//! None has an operation of its own, so all releases can apply and store what they write. They are
//! correct only while no other node writes the same keys. The entries that they write are shared,
//! even if the originals were ephemeral.

use headcount_cluster::{Hlc, WallMs};

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::dot::Owner;
use crate::format::element::ElementKey;
use crate::format::op::{Action, ObservedEntries};
use crate::replica::Replica;
use crate::replica::store::containers::list::List;
use crate::replica::writes::write::split_into_ops;
use crate::types::error::Result;
use crate::types::limits::{MAX_OP_BATCH_BYTES, MAX_POSITION};

/// A change at an index of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListEdit {
    /// Replaces the element.
    Replace,
    /// Inserts a value before the element.
    InsertBefore,
    /// Inserts a value after the element.
    InsertAfter,
}

impl Replica {
    /// Replaces `target` with the contents and the expiry of `source`, which must be another key.
    /// Does nothing if `source` does not exist.
    pub fn copy_key(&mut self, source: &[u8], target: &[u8], now: WallMs) -> Result<()> {
        self.check_key_and_memory(target)?;
        self.duplicate(source, target, now)
    }

    /// Like [`copy_key`](Self::copy_key), and deletes `source`. This needs no additional memory, so
    /// it also works at the memory limit.
    pub fn rename_key(&mut self, source: &[u8], target: &[u8], now: WallMs) -> Result<()> {
        self.check_key(target)?;
        self.duplicate(source, target, now)?;
        self.end_season(source, now);
        self.remove_observed(source, now);
        Ok(())
    }

    fn duplicate(&mut self, source: &[u8], target: &[u8], now: WallMs) -> Result<()> {
        if let Some(dump) = self.dump_entries(source, now, |tag| self.origins.is_visible(tag)) {
            self.clear(target, now)?;
            self.write_dump(target, &dump, now);
        }
        Ok(())
    }

    /// Replaces a key with a sorted set of any size, whose members must be distinct.
    pub fn store_sorted_set(
        &mut self,
        key: &[u8],
        fields: &[(Blob, Blob)],
        now: WallMs,
    ) -> Result<()> {
        self.check_key_and_memory(key)?;
        self.clear(key, now)?;
        self.add_all_fields(key, fields, now);
        self.mark_sorted_set(key, now);
        Ok(())
    }

    /// Removes a key, including hidden entries that would later appear among its new ones.
    fn clear(&mut self, key: &[u8], now: WallMs) -> Result<()> {
        self.purge_expired(key, now)?;
        if self.keyspace.keys.get(key).is_some() {
            self.remove_observed(key, now);
        }
        Ok(())
    }

    /// Adds fields to a key that has none.
    pub(super) fn add_all_fields(&mut self, key: &[u8], mut fields: &[(Blob, Blob)], now: WallMs) {
        self.prepare_fields(key, fields.iter().map(|(field, _)| &**field), now);
        self.in_bulk(key, fields.len(), now, |replica| {
            while !fields.is_empty() {
                let mut pairs = RawList(smallvec::SmallVec::new());
                let mut bytes = 0;
                while bytes < MAX_OP_BATCH_BYTES / 2
                    && let Some((field, value)) = fields.split_off_first()
                {
                    bytes += field.len() + value.len() + 2 * size_of::<u32>();
                    pairs.0.extend([Raw(field), Raw(value)]);
                }
                let action = Action::Hset {
                    key: Raw(key),
                    pairs,
                    owner: Owner::SHARED,
                    observed: ObservedEntries::default(),
                };
                replica.commit(now, action);
            }
        });
    }

    /// Adds elements at the given positions, behind any that those positions already have.
    pub(super) fn push_at_positions(&mut self, key: &[u8], elements: &[(i64, Blob)], now: WallMs) {
        for group in elements.chunk_by(|left, right| left.0 == right.0) {
            let values: Vec<&[u8]> = group.iter().map(|(_, value)| &**value).collect();
            for batch in split_into_ops(&values) {
                let action = Action::Push {
                    key: Raw(key),
                    position: group[0].0,
                    values: RawList(batch.iter().map(|value| Raw(value)).collect()),
                    owner: Owner::SHARED,
                };
                self.commit(now, action);
            }
        }
    }

    /// Writes the additions of `LSET` or `LINSERT`, and returns the elements that the caller must
    /// then remove. Does nothing if the list has no element `at`.
    ///
    /// The elements of one push share a position, and a new element sorts last at its position. So
    /// the elements that must follow it there are written again. If the next positions are free,
    /// each gets its own, and a later edit rewrites none of them. If fewer elements precede the
    /// edit than follow it, those move to the end of the previous position instead.
    pub(crate) fn add_for_edit(
        &mut self,
        key: &[u8],
        at: ElementKey,
        edit: ListEdit,
        value: &[u8],
        now: WallMs,
    ) -> Result<Vec<ElementKey>> {
        self.check_key_and_memory(key)?;
        self.limits.check_value(value)?;
        let stamp = self.clock.tick(now);
        let Some(list) = self.list(key, now)? else {
            return Ok(Vec::new());
        };
        let Some(element) = list.elements.get(&at) else {
            return Ok(Vec::new());
        };
        if should_move_preceding(list, at, stamp) {
            let (mut removed, mut values): (Vec<ElementKey>, Vec<(i64, Blob)>) = list
                .range(at.position..at.position + 1, &self.origins)
                .take_while(|(name, _)| {
                    **name < at || **name == at && edit == ListEdit::InsertAfter
                })
                .map(|(name, element)| (*name, (at.position - 1, element.value.clone())))
                .unzip();
            values.push((at.position - 1, value.into()));
            removed.extend((edit == ListEdit::Replace).then_some(at));
            self.push_at_positions(key, &values, now);
            return Ok(removed);
        }
        // A timestamp from a clock that is far ahead sorts after new ones, so such elements are
        // written again even if they precede the edit.
        let is_ahead = at.stamp >= stamp;
        let (mut removed, mut values): (Vec<ElementKey>, Vec<Blob>) = list
            .iter(&self.origins)
            .take_while(|(name, _)| is_ahead && **name < at)
            .filter(|(name, _)| name.position == at.position)
            .map(|(name, element)| (*name, element.value.clone()))
            .unzip();
        let old = element.value.clone();
        let new = Blob::from(value);
        if edit == ListEdit::InsertAfter && !is_ahead {
            values.push(new);
        } else {
            removed.push(at);
            match edit {
                ListEdit::Replace => values.push(new),
                ListEdit::InsertBefore => values.extend([new, old]),
                ListEdit::InsertAfter => values.extend([old, new]),
            }
        }
        let mut next_position = MAX_POSITION + 1;
        for (name, element) in list.after(Some(at)) {
            if name.position != at.position {
                next_position = name.position;
                break;
            }
            if self.origins.is_visible(&element.tag(name)) {
                removed.push(*name);
                values.push(element.value.clone());
            }
        }
        let step = i64::from(values.len() as i64 <= next_position - at.position);
        let positions = (0..).map(|offset| at.position + offset * step);
        self.push_at_positions(key, &positions.zip(values).collect::<Vec<_>>(), now);
        Ok(removed)
    }
}

/// Whether fewer elements precede `at` at its position than follow it, and elements with this
/// timestamp would sort last at the previous position. It counts only as far as the shorter side.
fn should_move_preceding(list: &List, at: ElementKey, stamp: Hlc) -> bool {
    if at.position <= -MAX_POSITION {
        return false;
    }
    let [previous, first] = [at.position - 1, at.position].map(ElementKey::first_at);
    let last_before = list.elements.range(previous..first).next_back();
    let mut preceding = list.elements.range(first..at);
    last_before.is_none_or(|(name, _)| name.stamp < stamp)
        && list
            .after(Some(at))
            .take_while(|(name, _)| name.position == at.position)
            .any(|_| preceding.next().is_none())
}

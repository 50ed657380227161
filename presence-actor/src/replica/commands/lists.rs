//! List commands: `RPUSH`, `LPUSH`, `RPOP`, `LPOP`, `LLEN`, `LRANGE`.
//!
//! A pop here acts immediately on the local replica. The leader ensures that no other node
//! pops the same element: see [`crate::protocol::atomic`].

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_cluster::primitives::codec;

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::atomic::AtomicReply;
use crate::format::dot::Owner;
use crate::format::element::{ElementKey, End};
use crate::format::op::{Action, ObservedEntries, Op};
use crate::replica::store::containers::list::List;
use crate::replica::writes::observe::Observed;
use crate::replica::{CallContext, Replica};
use crate::types::error::Result;
use crate::types::reply::Type;

impl Replica {
    pub(crate) fn list(&self, key: &[u8], now: WallMs) -> Result<Option<&List>> {
        self.check_open()?;
        Ok(self
            .lookup_typed(key, Type::List, now)?
            .and_then(|key_state| key_state.list()))
    }

    /// `RPUSH key value..`, `LPUSH key value..`: the last value given ends up outermost.
    pub fn push(
        &mut self,
        owner: Owner,
        end: End,
        key: &[u8],
        values: &[&[u8]],
        now: WallMs,
    ) -> Result<usize> {
        self.check_key_and_memory(key)?;
        self.limits
            .check_values(if end == End::Left { "lpush" } else { "rpush" }, values)?;
        self.purge_expired(key, now)?;
        let list = self.list(key, now)?;
        let length = list.map_or(0, |list| list.len(&self.origins)) + values.len();
        let stored = self
            .keyspace
            .keys
            .get(key)
            .and_then(|key_state| key_state.list());
        let position = List::push_position(stored, end);
        let values = values.iter().map(|value| Raw(value));
        let values = RawList(if end == End::Left {
            values.rev().collect()
        } else {
            values.collect()
        });
        self.commit(
            now,
            Action::Push {
                key: Raw(key),
                position,
                values,
                owner,
            },
        );
        Ok(length)
    }

    /// `RPOP key` and `LPOP key`, on the local replica.
    pub(crate) fn pop(
        &mut self,
        end: End,
        key: &[u8],
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        let Some((name, element)) = self
            .list(key, now)?
            .and_then(|list| list.at_end(end, &self.origins))
        else {
            return Ok(AtomicReply::Nil);
        };
        let (name, reply) = (*name, AtomicReply::Value(element.value.clone()));
        self.remove_element(key, name, call.zip(Some(&reply)), now);
        Ok(reply)
    }

    /// Removes an element, if the list has it.
    pub(crate) fn remove_element(
        &mut self,
        key: &[u8],
        name: ElementKey,
        reply_to: Option<(CallContext, &AtomicReply)>,
        now: WallMs,
    ) {
        let Some(element) = self
            .keyspace
            .keys
            .lookup_for_write(key)
            .and_then(|key_state| key_state.list()?.elements.get(&name))
        else {
            return;
        };
        let mut observed = Observed::new(self.me);
        observed.add(&element.tag(&name));
        let seen = observed.seen(&self.origins);
        self.commit_with_reply(
            now,
            Action::Pop {
                key: Raw(key),
                element: name,
                observed: seen,
            },
            reply_to,
        );
        self.clear_expiry_if_empty(key, now);
    }

    /// Removes stored elements with the same operations as [`Self::remove_element`], at a fraction
    /// of its cost: the list is modified once, and neither watchers nor atomic commands are notified of
    /// individual elements.
    pub(crate) fn remove_elements_in_bulk(
        &mut self,
        key: &[u8],
        names: &[ElementKey],
        now: WallMs,
    ) {
        self.fence();
        self.notify_expired(now);
        let me = self.writer();
        let mut observed = ObservedEntries::default();
        for name in names {
            observed.dots.clear();
            observed
                .dots
                .extend((name.origin != me).then_some((name.origin, name.seq)));
            let action = Action::Pop {
                key: Raw(key),
                element: *name,
                observed,
            };
            let op = Op {
                stamp: self.clock.tick(now),
                result: None,
                action,
            };
            let seq = self.append_op(op.action.key(), |bytes| codec::append(&op, bytes));
            if !self.has_dependencies_applied(&op) {
                self.defer_erasure(self.me, seq, &op);
            }
            // Keeps the allocation for the next operation.
            observed = if let Action::Pop { observed, .. } = op.action {
                observed
            } else {
                ObservedEntries::default()
            };
        }
        self.staged_bytes += names.len() * (Action::OVERHEAD_BYTES + key.len());
        self.keyspace.save_elements(key, names);
        self.keyspace.watches.skip(key, names.len());
        self.keyspace
            .update(key, &self.origins, |key_state, ledger, _| {
                if let Some(list) = key_state.list_mut() {
                    for name in names {
                        list.remove(key, name, ledger);
                    }
                }
            });
        self.notify_watchers(None, now);
        self.clear_expiry_if_empty(key, now);
    }

    /// The elements of a list with their identifiers, starting at the head.
    pub fn elements(
        &self,
        key: &[u8],
        now: WallMs,
    ) -> Result<impl DoubleEndedIterator<Item = (ElementKey, &[u8])> + use<'_>> {
        let elements = self
            .list(key, now)?
            .into_iter()
            .flat_map(|list| list.iter(&self.origins));
        Ok(elements.map(|(name, element)| (*name, &*element.value)))
    }

    /// `LLEN key`.
    pub fn llen(&self, key: &[u8], now: WallMs) -> Result<usize> {
        Ok(self
            .list(key, now)?
            .map_or(0, |list| list.len(&self.origins)))
    }

    /// `LRANGE key start stop`. Both indexes are inclusive, and negative ones count from the end.
    pub fn lrange(&self, key: &[u8], start: i64, stop: i64, now: WallMs) -> Result<Vec<Bytes>> {
        let Some(list) = self.list(key, now)? else {
            return Ok(Vec::new());
        };
        let length = i64::try_from(list.len(&self.origins)).unwrap_or(i64::MAX);
        let from_head = |index: i64| {
            if index < 0 {
                index.saturating_add(length)
            } else {
                index
            }
        };
        let (start, stop) = (from_head(start).max(0), from_head(stop).min(length - 1));
        let Ok(count) = usize::try_from(stop.saturating_sub(start).saturating_add(1)) else {
            return Ok(Vec::new());
        };
        if count == 0 {
            return Ok(Vec::new());
        }
        let (before, after) = (start as usize, (length - 1 - stop) as usize);
        let values = list.iter(&self.origins).map(|(_, element)| &element.value);
        if before <= after {
            return Ok(values
                .skip(before)
                .take(count)
                .map(Blob::to_bytes)
                .collect());
        }
        let from_tail = values.rev().skip(after).take(count);
        let mut found: Vec<Bytes> = from_tail.map(Blob::to_bytes).collect();
        found.reverse();
        Ok(found)
    }
}

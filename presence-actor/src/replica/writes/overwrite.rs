//! Fast path for overwriting this node's own entry, the most common kind of write.
//!
//! A game server repeatedly sets the same few fields, strings and members. If the only entry there
//! is this node's own, with the same owner, in a key of a single type without a deadline, it is
//! updated in place with the new value, timestamp and sequence number. There is then nothing to
//! observe, nothing to purge and no watcher to notify. Every other case falls through to the
//! general path with nothing changed.
//!
//! Invariant: both paths produce the same entries, ledger, reply and replicated operation.

use headcount_cluster::WallMs;
use headcount_cluster::primitives::codec;

use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::crdts::register;
use crate::format::dot::{Owner, Tag};
use crate::format::op::{Action, ObservedEntries, Op};
use crate::replica::Replica;
use crate::replica::store::accounting::ledger::Ledger;
use crate::replica::store::key_state::KeyState;
use crate::replica::store::keyspace::Keyspace;

impl Replica {
    /// `SET` without a deadline. Returns whether the fast path applied.
    #[inline]
    pub(crate) fn try_overwrite_string(
        &mut self,
        owner: Owner,
        key: &[u8],
        value: &[u8],
        now: WallMs,
    ) -> bool {
        let rewrite = |key_state: &mut KeyState, tag, ledger: &mut Ledger| {
            let KeyState::String(string) = key_state else {
                return false;
            };
            string.overwrite(tag, value, ledger)
        };
        let seen = ObservedEntries::default;
        let action = || Action::Set {
            key: Raw(key),
            value: Raw(value),
            deadline: None,
            owner,
            observed: seen(),
        };
        self.try_overwrite(owner, key, now, rewrite, action)
    }

    /// `HSET` of one field. Returns whether the fast path applied, in which case the field already
    /// existed.
    #[inline]
    pub(crate) fn try_overwrite_field(
        &mut self,
        owner: Owner,
        key: &[u8],
        pair: [&[u8]; 2],
        now: WallMs,
    ) -> bool {
        let rewrite = |key_state: &mut KeyState, tag, ledger: &mut Ledger| {
            let KeyState::Hash(hash) = key_state else {
                return false;
            };
            hash.invalidate_cache()
                .registers
                .get_mut(pair[0])
                .is_some_and(|register| register.overwrite(tag, pair[1], ledger))
        };
        let pairs = || RawList(pair.map(Raw).into());
        let action = || Action::Hset {
            key: Raw(key),
            pairs: pairs(),
            owner,
            observed: ObservedEntries::default(),
        };
        self.try_overwrite(owner, key, now, rewrite, action)
    }

    /// `SADD` of one member. Returns whether the fast path applied, in which case the member
    /// already existed.
    #[inline]
    pub(crate) fn try_overwrite_member(
        &mut self,
        owner: Owner,
        key: &[u8],
        member: &[u8],
        now: WallMs,
    ) -> bool {
        let renew = |key_state: &mut KeyState, tag, _: &mut Ledger| {
            let KeyState::Set(set) = key_state else {
                return false;
            };
            set.overwrite(member, tag)
        };
        let members = || RawList([Raw(member)].as_slice().into());
        self.try_overwrite(owner, key, now, renew, || Action::Sadd {
            key: Raw(key),
            members: members(),
            owner,
        })
    }

    /// `INCRBY`. Returns the sum if the fast path applied.
    #[inline]
    pub(crate) fn try_overwrite_counter(
        &mut self,
        owner: Owner,
        key: &[u8],
        by: i64,
        now: WallMs,
    ) -> Option<i64> {
        let add = |key_state: &mut KeyState, tag, _: &mut Ledger| {
            let KeyState::String(string) = key_state else {
                return None;
            };
            register::increment_own(&mut string.entries, tag, by)
        };
        let action = |(_, step)| Action::Incr {
            key: Raw(key),
            field: None,
            owner,
            step,
        };
        let (sum, _) = self.try_rewrite(owner, key, now, add, action)?;
        Some(sum)
    }

    /// Like [`try_rewrite`](Self::try_rewrite), for a write without a result.
    #[inline]
    fn try_overwrite<'a>(
        &mut self,
        owner: Owner,
        key: &[u8],
        now: WallMs,
        rewrite: impl FnOnce(&mut KeyState, Tag, &mut Ledger) -> bool,
        action: impl FnOnce() -> Action<'a>,
    ) -> bool {
        let rewrite = |key_state: &mut KeyState, tag, ledger: &mut Ledger| {
            rewrite(key_state, tag, ledger).then_some(())
        };
        self.try_rewrite(owner, key, now, rewrite, |()| action())
            .is_some()
    }

    /// Lets `rewrite` update the entry if the owner's entries are visible and no watcher or
    /// blocking pop covers the key. On success, numbers and logs the operation.
    #[inline]
    fn try_rewrite<'a, T: Copy>(
        &mut self,
        owner: Owner,
        key: &[u8],
        now: WallMs,
        rewrite: impl FnOnce(&mut KeyState, Tag, &mut Ledger) -> Option<T>,
        action: impl FnOnce(T) -> Action<'a>,
    ) -> Option<T> {
        let stamp = self.clock.peek(now);
        if self.is_staging() || !self.unfenced.is_empty() {
            return None;
        }
        self.start_writing();
        let tag = Tag {
            origin: self.me,
            owner,
            seq: self.last_seq() + 1,
            stamp,
        };
        let Keyspace {
            keys,
            ledger,
            watches,
            awaited,
            ..
        } = &mut self.keyspace;
        let is_watched = watches.covers(key) || !awaited.is_empty() && awaited.contains(key);
        if is_watched || !self.origins.is_visible(&tag) {
            return None;
        }
        let result = rewrite(keys.get_mut(key)?, tag, ledger)?;
        self.keyspace.change_count += 1;
        self.hot_keys.record(key);
        self.notify_expired(now);
        let stamp = self.clock.tick(now);
        self.append_op(Some(key), |bytes| {
            codec::append(
                &Op {
                    stamp,
                    result: None,
                    action: action(result),
                },
                bytes,
            );
        });
        Some(result)
    }
}

//! Set commands: `SADD`, `SREM`, `SMEMBERS`, `SISMEMBER`, `SCARD`, `SINTER`.

use std::collections::BTreeSet;

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::atomic::AtomicReply;
use crate::format::dot::Owner;
use crate::format::op::Action;
use crate::replica::store::containers::set::Members;
use crate::replica::store::key_state::KeyState;
use crate::replica::writes::observe::Observed;
use crate::replica::writes::write::split_into_ops;
use crate::replica::{CallContext, Replica};
use crate::types::error::Result;
use crate::types::reply::Type;
use crate::types::values::Values;

impl Replica {
    pub(in crate::replica) fn members(&self, key: &[u8], now: WallMs) -> Result<Option<&Members>> {
        self.check_open()?;
        Ok(self
            .lookup_typed(key, Type::Set, now)?
            .and_then(|key_state| key_state.set()))
    }

    /// `SADD key member..`
    pub fn sadd(
        &mut self,
        owner: Owner,
        key: &[u8],
        members: &[&[u8]],
        now: WallMs,
    ) -> Result<usize> {
        self.check_key_and_memory(key)?;
        self.limits.check_values("sadd", members)?;
        if let [member] = members
            && self.try_overwrite_member(owner, key, member, now)
        {
            return Ok(0);
        }
        self.write_members(owner, key, members, now)
    }

    pub(crate) fn write_members(
        &mut self,
        owner: Owner,
        key: &[u8],
        members: &[&[u8]],
        now: WallMs,
    ) -> Result<usize> {
        self.purge_expired(key, now)?;
        let is_set = self.lookup_for_write(key, Type::Set, now)?.is_some();
        let mut set = self
            .keyspace
            .keys
            .get_mut(key)
            .filter(|_| is_set)
            .and_then(KeyState::set_mut);
        let mut is_new = |member: &[u8]| {
            !set.as_deref_mut()
                .is_some_and(|set| set.contains_for_write(member, &self.origins))
        };
        let added = match members {
            [one] => usize::from(is_new(one)),
            several => several
                .iter()
                .filter(|member| is_new(member))
                .collect::<BTreeSet<_>>()
                .len(),
        };
        self.fold_members(key, members, now);
        // An existing member is written again, because the addition must win over a concurrent
        // removal.
        let members = RawList(members.iter().map(|member| Raw(member)).collect());
        self.commit(
            now,
            Action::Sadd {
                key: Raw(key),
                members,
                owner,
            },
        );
        Ok(added)
    }

    /// Replaces a key with a set of any size, as `SUNIONSTORE` does.
    pub fn store_set(&mut self, key: &[u8], members: &[&[u8]], now: WallMs) -> Result<()> {
        self.check_key_and_memory(key)?;
        self.del(&[key], now)?;
        if !members.is_empty() {
            self.purge_expired(key, now)?;
        }
        self.add_all_members(key, members, now);
        Ok(())
    }

    /// Adds members to a key that has none.
    pub(super) fn add_all_members(&mut self, key: &[u8], members: &[&[u8]], now: WallMs) {
        self.in_bulk(key, members.len(), now, |replica| {
            for batch in split_into_ops(members) {
                let members = RawList(batch.iter().map(|member| Raw(member)).collect());
                replica.commit(
                    now,
                    Action::Sadd {
                        key: Raw(key),
                        members,
                        owner: Owner::SHARED,
                    },
                );
            }
        });
    }

    /// `SREM key member..`
    pub fn srem(&mut self, key: &[u8], members: &[&[u8]], now: WallMs) -> Result<usize> {
        self.limits.check_values("srem", members)?;
        self.remove_members(key, members, None, now)
    }

    /// Like [`srem`](Self::srem), without a limit on the number of members.
    pub fn drop_members(&mut self, key: &[u8], members: &[&[u8]], now: WallMs) -> Result<usize> {
        self.in_bulk(key, members.len(), now, |replica| {
            split_into_ops(members)
                .map(|batch| replica.remove_members(key, batch, None, now))
                .sum()
        })
    }

    pub(super) fn remove_members(
        &mut self,
        key: &[u8],
        members: &[&[u8]],
        reply_to: Option<(CallContext, &AtomicReply)>,
        now: WallMs,
    ) -> Result<usize> {
        let Some(set) = self.members(key, now)? else {
            return Ok(0);
        };
        let mut observed = Observed::new(self.me);
        let mut removed: BTreeSet<&[u8]> = BTreeSet::new();
        for member in members
            .iter()
            .filter(|member| set.contains(member, &self.origins))
        {
            removed.insert(member);
            if let Some(tags) = set.entries.get(member) {
                observed.add_all(tags);
            }
        }
        if !removed.is_empty() {
            let seen = observed.seen(&self.origins);
            let members = RawList(removed.iter().map(|member| Raw(member)).collect());
            self.commit_with_reply(
                now,
                Action::Srem {
                    key: Raw(key),
                    members,
                    observed: seen,
                },
                reply_to,
            );
            self.clear_expiry_if_empty(key, now);
        }
        Ok(removed.len())
    }

    /// `SMEMBERS key`.
    pub fn smembers(&self, key: &[u8], now: WallMs) -> Result<Values> {
        Ok(self
            .members(key, now)?
            .map_or_default(|set| set.list(&self.origins)))
    }

    /// `SISMEMBER key member`.
    pub fn sismember(&self, key: &[u8], member: &[u8], now: WallMs) -> Result<bool> {
        Ok(self
            .members(key, now)?
            .is_some_and(|set| set.contains(member, &self.origins)))
    }

    /// Whether a set has a member, even one that is hidden because its owner is Down.
    pub fn has_stored_member(&self, key: &[u8], member: &[u8]) -> bool {
        let set = self.keyspace.keys.get(key).and_then(|it| it.set());
        set.is_some_and(|set| set.entries.get(member).is_some())
    }

    /// `SCARD key`.
    pub fn scard(&self, key: &[u8], now: WallMs) -> Result<usize> {
        Ok(self
            .members(key, now)?
            .map_or(0, |set| set.len(&self.origins)))
    }

    /// `SINTER key..`
    pub fn sinter(&self, keys: &[&[u8]], now: WallMs) -> Result<Vec<Bytes>> {
        self.limits.check_values("sinter", keys)?;
        let mut sets = Vec::with_capacity(keys.len());
        // Check all keys before returning early for a missing one, because a wrong type is an error
        // in any position.
        for key in keys {
            sets.push(self.members(key, now)?);
        }
        let Some(mut sets) = sets.into_iter().collect::<Option<Vec<&Members>>>() else {
            return Ok(Vec::new());
        };
        sets.sort_by_key(|set| set.entries.len());
        let Some((smallest, others)) = sets.split_first() else {
            return Ok(Vec::new());
        };
        let in_all = |member: &&Blob| others.iter().all(|set| set.contains(member, &self.origins));
        Ok(smallest
            .iter(&self.origins)
            .filter(in_all)
            .map(Blob::to_bytes)
            .collect())
    }
}

//! Writes of a client that depend on who has written an entry since.
//!
//! Several clients may write the same value in turn, as game servers do when a player moves. The
//! previous writer does not know at once, and must neither restore nor remove the value then.

use headcount_cluster::{Hlc, WallMs};

use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::dot::{Owner, Tag};
use crate::format::encoding::op::OwnerRestriction;
use crate::format::op::{Action, ObservedEntries};
use crate::replica::Replica;
use crate::replica::store::containers::register::Register;
use crate::replica::writes::observe::Observed;
use crate::types::database::Database;
use crate::types::error::{Error, Result};
use crate::types::reply::Type;

/// The part of a key that a client can own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientSlot<'a> {
    /// The value of a string.
    String,
    /// A member of a set.
    Member(&'a [u8]),
    /// A field of a hash.
    Field(&'a [u8]),
}

impl Replica {
    /// How many entries a session of this node owns.
    pub fn count_owned(&self, owner: Owner) -> usize {
        self.keyspace.ledger.location_count(self.me, owner)
    }

    /// This node's owners that have entries in any of these databases.
    pub fn owners_in(&self, databases: &[Database]) -> Vec<Owner> {
        let ledger = &self.keyspace.ledger;
        let mut owners = ledger.owners(self.me);
        owners.retain(|owner| {
            let mut used = ledger
                .keys_of(self.me, *owner)
                .filter_map(|key| Database::of(key));
            used.any(|it| databases.contains(&it))
        });
        owners
    }

    /// Whether a session of this node has an entry in a slot.
    pub fn owns(&self, owner: Owner, key: &[u8], slot: ClientSlot<'_>) -> bool {
        let is_own = |tag: Tag| tag.origin == self.me && tag.owner == owner;
        let in_register = |field| {
            self.stored_register(key, field)
                .is_some_and(|register| register.tags().any(is_own))
        };
        match slot {
            ClientSlot::String => in_register(None),
            ClientSlot::Field(field) => in_register(Some(field)),
            ClientSlot::Member(member) => {
                let set = self.keyspace.keys.get(key).and_then(|state| state.set());
                set.and_then(|set| set.entries.get(member))
                    .is_some_and(|tags| tags.iter().copied().any(is_own))
            }
        }
    }

    /// Writes a string, or with `field` a hash field, unless it has a different value. Returns
    /// whether it wrote.
    ///
    /// Another node may have accepted a different value that has not arrived yet. So the entry
    /// keeps the timestamp of the one that it replaces, or gets the lowest if there is none, and
    /// thus loses against that write on all nodes.
    pub fn reclaim(
        &mut self,
        owner: Owner,
        key: &[u8],
        field: Option<&[u8]>,
        value: &[u8],
        now: WallMs,
    ) -> Result<bool> {
        self.check_key(key)?;
        self.limits.check_value(field.unwrap_or_default())?;
        self.limits.check_value(value)?;
        self.purge_expired(key, now)?;
        self.lookup_for_write(key, field.map_or(Type::String, |_| Type::Hash), now)?;
        let mut observed = Observed::new(self.me);
        let mut stamp = Hlc::default();
        if let Some(register) = self.stored_register(key, field) {
            // A hidden value counts too, because its owner may return.
            let latest = register.winner(&self.origins, |_| true);
            let visible = register.view(&self.origins);
            if latest.is_some_and(|(_, latest, _)| **latest != *value)
                || visible.is_some_and(|visible| *visible.as_bytes() != *value)
            {
                return Ok(false);
            }
            stamp = latest.map_or(stamp, |(tag, ..)| tag.stamp);
            observed.add_register(field, register, &self.origins);
        } else {
            // Only a new entry needs memory.
            self.check_memory()?;
        }
        let observed = observed.seen(&self.origins);
        let action = match field {
            Some(field) => Action::Hset {
                key: Raw(key),
                pairs: RawList([Raw(field), Raw(value)].into()),
                owner,
                observed,
            },
            None => Action::Set {
                key: Raw(key),
                value: Raw(value),
                deadline: None,
                owner,
                observed,
            },
        };
        self.commit_with_stamp(stamp, action, now);
        Ok(true)
    }

    /// Removes a member, field or string if a session of this node owns it. Returns whether it did.
    pub fn remove_owned(
        &mut self,
        owner: Owner,
        key: &[u8],
        slot: ClientSlot<'_>,
        now: WallMs,
    ) -> Result<bool> {
        self.check_key(key)?;
        if !self.owns(owner, key, slot) {
            return Ok(false);
        }
        let field = match slot {
            ClientSlot::Member(member) => return self.remove_owned_member(owner, key, member, now),
            ClientSlot::Field(field) => Some(field),
            ClientSlot::String => None,
        };
        let is_latest = self
            .stored_register(key, field)
            .and_then(|register| register.winner(&self.origins, |_| true))
            .is_some_and(|(tag, ..)| tag.origin == self.me);
        // If a concurrent write has won, observe nothing, which removes only this node's entry.
        let observed = ObservedEntries::default();
        match (field, is_latest) {
            (Some(field), true) => self.remove_fields(key, &[field], now),
            (None, true) => self.remove_observed(key, now),
            (Some(field), false) => {
                let fields = RawList([Raw(field)].as_slice().into());
                let action = Action::Hdel {
                    key: Raw(key),
                    fields,
                    observed,
                };
                self.commit(now, action);
            }
            (None, false) => {
                let key = Raw(key);
                self.commit(now, Action::Del { key, observed });
            }
        }
        self.clear_expiry_if_empty(key, now);
        Ok(is_latest)
    }

    fn remove_owned_member(
        &mut self,
        owner: Owner,
        key: &[u8],
        member: &[u8],
        now: WallMs,
    ) -> Result<bool> {
        if !self.sismember(key, member, now)? {
            return Ok(false);
        }
        let observed = OwnerRestriction(owner).encode(self.origin());
        let action = Action::Srem {
            key: Raw(key),
            members: RawList([Raw(member)].as_slice().into()),
            observed,
        };
        self.commit(now, action);
        self.clear_expiry_if_empty(key, now);
        Ok(true)
    }

    /// Adds members as [`sadd`](Self::sadd) does. If all are stored already, that also works at the
    /// memory limit, because the entries of the previous connection are about to be removed.
    pub fn reclaim_members(
        &mut self,
        owner: Owner,
        key: &[u8],
        members: &[&[u8]],
        now: WallMs,
    ) -> Result<()> {
        self.check_key(key)?;
        self.limits.check_values("sadd", members)?;
        let set = self.keyspace.keys.get(key).and_then(|state| state.set());
        if !set.is_some_and(|set| members.iter().all(|it| set.entries.get(it).is_some())) {
            self.check_memory()?;
        }
        self.write_members(owner, key, members, now).map(drop)
    }

    /// Fails if a string, or with `field` a hash field, has an ephemeral value.
    pub fn check_value_is_shared(
        &self,
        key: &[u8],
        field: Option<&[u8]>,
        now: WallMs,
    ) -> Result<()> {
        let register = self
            .lookup(key, now)
            .and_then(|(state, _)| state.register(field));
        match register.and_then(|register| self.ephemeral_value(register)) {
            Some(_) => Err(Error::EphemeralValue),
            None => Ok(()),
        }
    }

    /// The tag of a register's visible value, if that has an owner.
    pub(in crate::replica) fn ephemeral_value(&self, register: &Register) -> Option<Tag> {
        let (tag, ..) = register.winner(&self.origins, |tag| self.origins.is_visible(tag))?;
        (!tag.owner.is_shared()).then_some(*tag)
    }

    fn stored_register(&self, key: &[u8], field: Option<&[u8]>) -> Option<&Register> {
        let register = self.keyspace.keys.get(key)?.register(field);
        register.filter(|register| !register.is_empty())
    }
}

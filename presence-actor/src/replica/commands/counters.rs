//! Counter commands: `INCRBY`, `HINCRBY`, and Colyseus' `hincrbyex`.

use headcount_cluster::WallMs;

use crate::collections::borrowed_bytes::Raw;
use crate::crdts::counter;
use crate::crdts::register::VisibleValue;
use crate::format::atomic::AtomicReply;
use crate::format::dot::Owner;
use crate::format::op::{Action, CounterStep};
use crate::replica::checks::{expiry, positive_deadline};
use crate::replica::store::containers::register::Register;
use crate::replica::store::key_state::KeyState;
use crate::replica::{CallContext, Replica};
use crate::types::error::{Error, Result};
use crate::types::reply::Type;

impl Replica {
    /// `INCRBY key by`.
    pub fn incrby(&mut self, owner: Owner, key: &[u8], by: i64, now: WallMs) -> Result<i64> {
        self.check_key_and_memory(key)?;
        match self.try_overwrite_counter(owner, key, by, now) {
            Some(sum) => Ok(sum),
            None => self.increment(owner, key, None, by, None, now),
        }
    }

    /// `INCRBY` and `EXPIRE .. NX`.
    pub(crate) fn incrby_expire_nx(
        &mut self,
        owner: Owner,
        key: &[u8],
        by: i64,
        seconds: i64,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<i64> {
        let deadline = positive_deadline("incrby_expire_nx", seconds, now)?;
        let sum = self.increment(owner, key, None, by, call, now)?;
        // An existing deadline is written again, because a concurrent `DEL` removes it, but not the latest
        // increment.
        let deadline = self.expires_at(key, now).flatten().unwrap_or(deadline);
        self.expire_at(key, deadline, now)?;
        Ok(sum)
    }

    /// `HINCRBY key field by`.
    pub fn hincrby(
        &mut self,
        owner: Owner,
        key: &[u8],
        field: &[u8],
        by: i64,
        now: WallMs,
    ) -> Result<i64> {
        self.increment(owner, key, Some(field), by, None, now)
    }

    /// Increments a string or a hash field.
    pub(crate) fn increment(
        &mut self,
        owner: Owner,
        key: &[u8],
        field: Option<&[u8]>,
        by: i64,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<i64> {
        self.check_key_and_memory(key)?;
        field.map_or(Ok(()), |field| self.limits.check_counter_field(field))?;
        self.purge_expired(key, now)?;
        if let Some(field) = field {
            self.prepare_fields(key, [field], now);
        }
        let register = match field {
            None => self
                .lookup_for_write(key, Type::String, now)?
                .map(KeyState::string),
            Some(field) => self
                .lookup_for_write(key, Type::Hash, now)?
                .and_then(|key_state| key_state.hash()?.registers.get(field)),
        };
        let not_a_number = || field.map_or(Error::NotAnInteger, |_| Error::HashValueNotAnInteger);
        let owner = match register.and_then(|register| self.ephemeral_value(register)) {
            Some(value) if owner.is_shared() => {
                // Only the owner's own process can make the increment end with the value.
                if value.origin != self.me || value.owner.is_client() || call.is_some() {
                    return Err(Error::EphemeralValue);
                }
                value.owner
            }
            Some(_) | None => owner,
        };
        let (sum, mut increment) = self.next_increment(register, owner, by, not_a_number)?;
        if increment.epoch > self.last_seq() {
            // A new epoch is the sequence number of its first increment, so write any preceding
            // operations first.
            self.fence();
            if owner.is_shared() {
                self.fold_counter(key, field, now);
            }
            increment.epoch = self.last_seq() + 1;
        }
        let action = Action::Incr {
            key: Raw(key),
            field: field.map(Raw),
            owner,
            step: increment,
        };
        self.commit_with_reply(now, action, call.zip(Some(&AtomicReply::Number(sum))));
        Ok(sum)
    }

    /// `HINCRBY` and `EXPIRE` of the whole hash.
    pub fn hincrbyex(
        &mut self,
        owner: Owner,
        key: &[u8],
        field: &[u8],
        by: i64,
        seconds: i64,
        now: WallMs,
    ) -> Result<i64> {
        // The deadline is checked before anything is written: both happen or neither.
        expiry("hincrbyex", seconds, now)?;
        let sum = self.hincrby(owner, key, field, by, now)?;
        self.expire(key, seconds, now)?;
        Ok(sum)
    }

    /// The sum that readers will see, and the increment to this node's contribution.
    fn next_increment(
        &self,
        register: Option<&Register>,
        owner: Owner,
        by: i64,
        not_a_number: impl FnOnce() -> Error,
    ) -> Result<(i64, CounterStep)> {
        let seen = register
            .and_then(|register| register.view(&self.origins))
            .map(VisibleValue::integer);
        let current = match seen {
            None => 0,
            Some(Some(number)) => number,
            Some(None) => return Err(not_a_number()),
        };
        let next = self.last_seq() + 1;
        let mine = register.and_then(|register| register.contribution(self.me, owner));
        let step = counter::next_step(mine, next, by);
        current.checked_add(by).zip(step).ok_or(Error::Overflow)
    }
}

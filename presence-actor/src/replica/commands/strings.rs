//! String commands: `SET`, `SETEX`, `GET`.

use std::borrow::Cow;

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::collections::borrowed_bytes::Raw;
use crate::crdts::register::VisibleValue;
use crate::format::atomic::{AtomicReply, SetExpiry};
use crate::format::dot::Owner;
use crate::format::op::Action;
use crate::replica::checks::{deadline_at, positive_deadline};
use crate::replica::{CallContext, Replica};
use crate::types::error::Result;
use crate::types::reply::Type;

impl Replica {
    /// `SET key value [EX seconds]`.
    pub fn set(
        &mut self,
        owner: Owner,
        key: &[u8],
        value: &[u8],
        seconds: Option<i64>,
        now: WallMs,
    ) -> Result<()> {
        let deadline = self.check_set("setex", key, value, seconds, now)?;
        self.replace_value(owner, key, value, deadline, now);
        Ok(())
    }

    /// `SET key value [PX ms | PXAT ms | KEEPTTL]`.
    pub fn set_with_expiry(
        &mut self,
        key: &[u8],
        value: &[u8],
        expiry: SetExpiry,
        now: WallMs,
    ) -> Result<()> {
        self.check_set("set", key, value, None, now)?;
        let deadline = self.deadline_of(key, expiry, now)?;
        self.replace_value(Owner::SHARED, key, value, deadline, now);
        self.keep_renewable(key, expiry, deadline, now);
        Ok(())
    }

    /// `MSET key value..`. Sets all keys, or none on error.
    pub fn set_all(&mut self, pairs: &[[&[u8]; 2]], now: WallMs) -> Result<()> {
        pairs
            .iter()
            .try_for_each(|[key, value]| self.check_set("mset", key, value, None, now).map(drop))?;
        for [key, value] in pairs {
            self.replace_value(Owner::SHARED, key, value, None, now);
        }
        Ok(())
    }

    #[inline]
    fn replace_value(
        &mut self,
        owner: Owner,
        key: &[u8],
        value: &[u8],
        deadline: Option<WallMs>,
        now: WallMs,
    ) {
        if deadline.is_some() || !self.try_overwrite_string(owner, key, value, now) {
            self.write_value(owner, key, value, deadline, None, now);
        }
    }

    /// The deadline that results from giving a key this `expiry` now.
    pub(super) fn deadline_of(
        &self,
        key: &[u8],
        expiry: SetExpiry,
        now: WallMs,
    ) -> Result<Option<WallMs>> {
        match expiry {
            SetExpiry::Never => Ok(None),
            SetExpiry::Keep => Ok(self.expires_at(key, now).flatten()),
            SetExpiry::AfterMs(span_ms) => {
                deadline_at("set", now.0.saturating_add(span_ms)).map(Some)
            }
            SetExpiry::At(at) => deadline_at("set", at.0).map(Some),
        }
    }

    /// Follows a write that has kept a key's deadline. A value's own deadline would win over a
    /// concurrent renewal, whereas an expiry entry loses to a later one.
    pub(super) fn keep_renewable(
        &mut self,
        key: &[u8],
        expiry: SetExpiry,
        deadline: Option<WallMs>,
        now: WallMs,
    ) {
        if expiry == SetExpiry::Keep && deadline.is_some() {
            self.write_expiry(key, deadline, now);
        }
    }

    /// Validates a `SET`, and converts its TTL in seconds to a deadline.
    #[inline]
    pub(super) fn check_set(
        &self,
        command: &'static str,
        key: &[u8],
        value: &[u8],
        seconds: Option<i64>,
        now: WallMs,
    ) -> Result<Option<WallMs>> {
        self.check_key_and_memory(key)?;
        self.limits.check_value(value)?;
        seconds
            .map(|seconds| positive_deadline(command, seconds, now))
            .transpose()
    }

    pub(crate) fn write_value(
        &mut self,
        owner: Owner,
        key: &[u8],
        value: &[u8],
        deadline: Option<WallMs>,
        reply_to: Option<(CallContext, &AtomicReply)>,
        now: WallMs,
    ) {
        let observed = self.observe_key(key, now);
        let seen = observed.seen(&self.origins);
        self.commit_with_reply(
            now,
            Action::Set {
                key: Raw(key),
                value: Raw(value),
                deadline,
                owner,
                observed: seen,
            },
            reply_to,
        );
    }

    /// `GET key`.
    #[inline]
    pub fn get(&self, key: &[u8], now: WallMs) -> Result<Option<Bytes>> {
        Ok(self.string_view(key, now)?.map(VisibleValue::to_bytes))
    }

    /// Like [`get`](Self::get), without copying the value.
    pub fn value(&self, key: &[u8], now: WallMs) -> Result<Option<Cow<'_, [u8]>>> {
        Ok(self.string_view(key, now)?.map(VisibleValue::as_bytes))
    }

    #[inline]
    fn string_view(&self, key: &[u8], now: WallMs) -> Result<Option<VisibleValue<'_>>> {
        self.check_open()?;
        let key_state = self.lookup_typed(key, Type::String, now)?;
        Ok(key_state.and_then(|key_state| key_state.string().view(&self.origins)))
    }
}

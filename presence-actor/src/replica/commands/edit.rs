//! Execution of [`Edit`]s on the leader. The operation that an edit writes carries its
//! reply.

use headcount_cluster::WallMs;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::collections::blob::Blob;
use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::atomic::{AtomicReply, Edit, SetExpiry, WriteCondition};
use crate::format::dot::Owner;
use crate::format::op::Action;
use crate::replica::writes::observe::Observed;
use crate::replica::{CallContext, Replica};
use crate::types::error::Result;
use crate::types::score::{Score, ScoreUpdate};

impl Replica {
    pub(in crate::replica) fn edit(
        &mut self,
        key: &[u8],
        edit: &Edit,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        match edit {
            Edit::Set {
                value,
                condition,
                expiry,
                get,
            } => {
                self.check_set("set", key, value, None, now)?;
                let (is_allowed, reply) = self.compare_string(key, condition, *get, now)?;
                if is_allowed {
                    let deadline = self.deadline_of(key, *expiry, now)?;
                    self.write_value(
                        Owner::SHARED,
                        key,
                        value,
                        deadline,
                        call.zip(Some(&reply)),
                        now,
                    );
                    self.keep_renewable(key, *expiry, deadline, now);
                }
                Ok(reply)
            }
            Edit::GetDel => {
                let reply = AtomicReply::from_value(self.value(key, now)?.as_deref());
                if reply != AtomicReply::Nil {
                    self.remove_with_reply(key, call.zip(Some(&reply)), now);
                }
                Ok(reply)
            }
            Edit::Splice { offset, bytes } => self.splice(key, *offset, bytes, call, now),
            Edit::SetField {
                field,
                value,
                condition,
            } => self.set_field(key, field, value.as_deref(), condition, call, now),
            Edit::PopMember { seed } => self.pop_member(key, *seed, call, now),
            Edit::AppendMessage {
                payload,
                max_len,
                max_age_ms,
            } => self.append_message(key, payload, *max_len, *max_age_ms, call, now),
            Edit::AppendEntry(entry) => self.append_entry(key, entry, call, now),
            Edit::ClearHistory => self.clear_history(key, call, now),
            Edit::UpdateScore { field, update } => {
                self.update_score(key, field, *update, call, now)
            }
            Edit::IncrementExpireNx { by, seconds } => self
                .incrby_expire_nx(Owner::SHARED, key, *by, *seconds, call, now)
                .map(AtomicReply::Number),
        }
    }

    /// Whether a string may be set, and the reply. A key of another type is an error only if its
    /// value is needed.
    fn compare_string(
        &self,
        key: &[u8],
        condition: &WriteCondition,
        get: bool,
        now: WallMs,
    ) -> Result<(bool, AtomicReply)> {
        if !get && condition.expected().is_none() {
            let is_allowed = condition.allows(self.lookup(key, now).map(|_| &[][..]));
            return Ok((is_allowed, AtomicReply::Flag(is_allowed)));
        }
        let previous = self.value(key, now)?;
        let is_allowed = condition.allows(previous.as_deref());
        Ok((
            is_allowed,
            if get {
                AtomicReply::from_value(previous.as_deref())
            } else {
                AtomicReply::Flag(is_allowed)
            },
        ))
    }

    fn splice(
        &mut self,
        key: &[u8],
        offset: Option<u64>,
        bytes: &[u8],
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        self.check_key_and_memory(key)?;
        let mut value = self.value(key, now)?.unwrap_or_default().into_owned();
        self.check_value_is_shared(key, None, now)?;
        if offset.is_some() && bytes.is_empty() {
            return Ok(AtomicReply::Number(value.len() as i64));
        }
        let from = offset.map_or(value.len(), |offset| {
            usize::try_from(offset).unwrap_or(usize::MAX)
        });
        let end = from.saturating_add(bytes.len());
        self.limits.check_value_bytes(end)?;
        value.resize(end.max(value.len()), 0);
        value[from..end].copy_from_slice(bytes);
        let (reply, deadline) = (
            AtomicReply::Number(value.len() as i64),
            self.deadline_of(key, SetExpiry::Keep, now)?,
        );
        self.write_value(
            Owner::SHARED,
            key,
            &value,
            deadline,
            call.zip(Some(&reply)),
            now,
        );
        self.keep_renewable(key, SetExpiry::Keep, deadline, now);
        Ok(reply)
    }

    fn set_field(
        &mut self,
        key: &[u8],
        field: &[u8],
        value: Option<&[u8]>,
        condition: &WriteCondition,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        let reply = AtomicReply::from_value(self.hash(key, now)?.get(field).as_deref());
        if !condition.allows(reply.value().map(|previous| &**previous)) {
            return Ok(reply);
        }
        if value.is_some() {
            self.check_key_and_memory(key)?;
            self.purge_expired(key, now)?;
            self.prepare_fields(key, [field], now);
        }
        let mut observed = Observed::new(self.me);
        if let Some(register) = self
            .keyspace
            .keys
            .get(key)
            .and_then(|key_state| key_state.register(Some(field)))
        {
            observed.add_register(Some(field), register, &self.origins);
        }
        let seen = observed.seen(&self.origins);
        let action = match value {
            Some(value) => {
                let pairs = RawList([Raw(field), Raw(value)].into());
                Action::Hset {
                    key: Raw(key),
                    pairs,
                    owner: Owner::SHARED,
                    observed: seen,
                }
            }
            None => Action::Hdel {
                key: Raw(key),
                fields: RawList([Raw(field)].as_slice().into()),
                observed: seen,
            },
        };
        self.commit_with_reply(now, action, call.zip(Some(&reply)));
        self.clear_expiry_if_empty(key, now);
        Ok(reply)
    }

    fn update_score(
        &mut self,
        key: &[u8],
        field: &[u8],
        update: ScoreUpdate,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        let previous = self.hash(key, now)?.get(field);
        if update.is_increment {
            self.check_value_is_shared(key, Some(field), now)?;
        }
        let score = previous.as_deref().map(Score::parse).transpose();
        // The caller repeats this calculation on the reply, and reports any error.
        let Ok(Some(new)) = score.and_then(|score| update.apply(score)) else {
            return Ok(AtomicReply::from_value(previous.as_deref()));
        };
        let new = new.to_string();
        self.limits.check_values("zadd", &[new.as_bytes()])?;
        self.set_field(
            key,
            field,
            Some(new.as_bytes()),
            &WriteCondition::ALWAYS,
            call,
            now,
        )
    }

    fn pop_member(
        &mut self,
        key: &[u8],
        seed: u64,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        let chosen = self
            .members_of(key, now)?
            .random(&mut SmallRng::seed_from_u64(seed));
        let Some(member) = chosen.map(|(member, _)| Blob::from(member)) else {
            return Ok(AtomicReply::Nil);
        };
        let reply = AtomicReply::Value(member.clone());
        self.remove_members(key, &[&member], call.zip(Some(&reply)), now)?;
        Ok(reply)
    }
}

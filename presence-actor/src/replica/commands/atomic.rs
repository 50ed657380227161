//! Execution of atomic commands on the leader: pops, `SET NX`, `GETSET`, compare-and-set and
//! increments.
//!
//! The operation that a command writes carries its reply.

use headcount_cluster::WallMs;

use crate::format::atomic::{AtomicCommand, AtomicReply};
use crate::format::dot::Owner;
use crate::replica::checks::{expiry, positive_deadline};
use crate::replica::{CallContext, Replica};
use crate::types::error::Result;
use crate::types::reserved_keys::MemoryExemption;

impl Replica {
    /// Validates a command before it is sent, so that invalid arguments fail on the caller's node.
    pub(crate) fn check_atomic(&self, command: &AtomicCommand, now: WallMs) -> Result<()> {
        self.check_key(command.key())?;
        let (value, seconds) = match command {
            AtomicCommand::Pop { .. } => (None, None),
            AtomicCommand::SetNx { value, seconds, .. } => (Some(value), *seconds),
            AtomicCommand::Getset { value, .. } => (Some(value), None),
            AtomicCommand::CompareAndSet { new, seconds, .. } => (new.as_ref(), *seconds),
            AtomicCommand::Edit { edit, .. } => {
                return edit.values().try_for_each(|it| self.limits.check_value(it));
            }
            AtomicCommand::Increment { field, seconds, .. } => {
                seconds
                    .map(|seconds| expiry("hincrbyex", seconds, now))
                    .transpose()?;
                return field
                    .as_deref()
                    .map_or(Ok(()), |field| self.limits.check_counter_field(field));
            }
        };
        seconds
            .map(|seconds| positive_deadline("set", seconds, now))
            .transpose()?;
        value.map_or(Ok(()), |value| self.limits.check_value(value))
    }

    /// Executes a command on the local replica. Without a `call`, the operation carries no reply.
    pub(crate) fn execute_atomic(
        &mut self,
        command: &AtomicCommand,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        match command {
            AtomicCommand::Pop { end, key, .. } => self.pop(*end, key, call, now),
            AtomicCommand::SetNx {
                key,
                value,
                seconds,
            } => self.set_nx(key, value, *seconds, call, now),
            AtomicCommand::Getset { key, value } => self.getset(key, value, call, now),
            AtomicCommand::CompareAndSet {
                key,
                expected,
                new,
                seconds,
            } => self.compare_and_set(
                key,
                expected.as_deref(),
                new.as_deref(),
                *seconds,
                call,
                now,
            ),
            AtomicCommand::Edit { key, edit } => self.edit(key, edit, call, now),
            AtomicCommand::Increment {
                key,
                field,
                by,
                seconds,
            } => {
                // The deadline is checked before anything is written: both happen or neither.
                seconds
                    .map(|seconds| expiry("hincrbyex", seconds, now))
                    .transpose()?;
                let sum = self.increment(Owner::SHARED, key, field.as_deref(), *by, call, now)?;
                seconds
                    .map(|seconds| self.expire(key, seconds, now))
                    .transpose()?;
                Ok(AtomicReply::Number(sum))
            }
        }
    }

    /// `SET key value NX [EX seconds]`.
    pub(crate) fn set_nx(
        &mut self,
        key: &[u8],
        value: &[u8],
        seconds: Option<i64>,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        let deadline = self.check_set("set", key, value, seconds, now)?;
        if self.lookup(key, now).is_some() {
            return Ok(AtomicReply::Flag(false));
        }
        let reply = AtomicReply::Flag(true);
        self.write_value(
            Owner::SHARED,
            key,
            value,
            deadline,
            call.zip(Some(&reply)),
            now,
        );
        Ok(reply)
    }

    /// `GETSET key value`.
    fn getset(
        &mut self,
        key: &[u8],
        value: &[u8],
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        self.check_set("getset", key, value, None, now)?;
        let reply = AtomicReply::from_value(self.value(key, now)?.as_deref());
        self.write_value(Owner::SHARED, key, value, None, call.zip(Some(&reply)), now);
        Ok(reply)
    }

    /// Sets or removes a key if it holds the expected value. `None` stands for a missing key.
    pub(crate) fn compare_and_set(
        &mut self,
        key: &[u8],
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
        seconds: Option<i64>,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        let deadline = match new {
            Some(new) if is_needed_to_free_memory(key, expected, new) => {
                self.beyond_memory_limit(|it| it.check_set("set", key, new, seconds, now))?
            }
            Some(new) => self.check_set("set", key, new, seconds, now)?,
            None => self.check_key(key).map(|()| None)?,
        };
        if self.expected_value(key, now)?.as_deref() != expected {
            return Ok(AtomicReply::Flag(false));
        }
        let reply = AtomicReply::Flag(true);
        match new {
            Some(new) => self.write_value(
                Owner::SHARED,
                key,
                new,
                deadline,
                call.zip(Some(&reply)),
                now,
            ),
            None if expected.is_some() => self.remove_with_reply(key, call.zip(Some(&reply)), now),
            None => {}
        }
        Ok(reply)
    }
}

/// Whether a `compare_and_set` is exempt from the memory limit. None of these accumulates data.
fn is_needed_to_free_memory(key: &[u8], expected: Option<&[u8]>, new: &[u8]) -> bool {
    if MemoryExemption::Replace.covers(key) {
        // An actor can end only while it runs, so it must be able to wake, move and fail over.
        expected.is_some()
    } else if MemoryExemption::NoGrowth.covers(key) {
        // The records of a deleted leaderboard are confirmed before they are deleted.
        expected.is_some_and(|old| new.len() <= old.len())
    } else {
        // A job that deletes data may need a lock, which is stored only while it is held.
        MemoryExemption::CompareAndSet.covers(key)
    }
}

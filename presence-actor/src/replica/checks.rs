//! Command validation that does not depend on stored data.
//!
//! It covers sizes, counts and expiry times. The node's own state machine and every other backend
//! of [`Presence`](crate::Presence) call these functions, so that all backends reject a call with
//! the same error.

use headcount_cluster::WallMs;

use crate::pubsub::direct::is_direct;
use crate::types::database::Database;
use crate::types::error::{Error, Result};
use crate::types::limits::{Limits, MAX_COUNTED_FIELD_BYTES};

#[doc(hidden)]
impl Limits {
    /// Checks a key.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    #[inline]
    pub fn check_key(&self, key: &[u8]) -> Result<()> {
        if key.len() <= self.max_key_bytes {
            return Ok(());
        }
        // The limit is the same in every database.
        let bytes = Database::name_of(key).len();
        check_size("key", bytes, self.max_key_bytes, "max_key_bytes")
    }

    /// Checks a member, field or value.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    #[inline]
    pub fn check_value(&self, value: &[u8]) -> Result<()> {
        self.check_value_bytes(value.len())
    }

    #[doc(hidden)]
    #[inline]
    pub fn check_value_bytes(&self, bytes: usize) -> Result<()> {
        check_size("value", bytes, self.max_value_bytes, "max_value_bytes")
    }

    /// Checks the field of a counter.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    pub fn check_counter_field(&self, field: &[u8]) -> Result<()> {
        check_size(
            "counter's field",
            field.len(),
            MAX_COUNTED_FIELD_BYTES,
            "MAX_COUNTED_FIELD_BYTES",
        )
    }

    /// Checks the values of a variadic command. An empty list is an arity error.
    ///
    /// # Errors
    /// [`Error::WrongArity`], [`Error::TooMany`], [`Error::TooLarge`].
    #[inline]
    pub fn check_values(&self, command: &'static str, values: &[&[u8]]) -> Result<()> {
        if values.is_empty() {
            return Err(Error::WrongArity {
                command: command.to_owned(),
            });
        }
        check_count(
            "arguments",
            values.len(),
            self.max_arguments,
            "max_arguments",
        )?;
        let mut bytes = 0;
        for value in values {
            self.check_value(value)?;
            bytes += value.len();
        }
        check_size(
            "command",
            bytes,
            self.max_command_bytes,
            "max_command_bytes",
        )
    }

    /// Checks a topic or pattern of a user.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::ReservedTopic`].
    #[inline]
    pub fn check_topic(&self, topic: &[u8]) -> Result<()> {
        self.check_topic_bytes(topic)?;
        if is_direct(topic) {
            Err(Error::ReservedTopic)
        } else {
            Ok(())
        }
    }

    /// Checks the length of any topic or pattern.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    pub fn check_topic_bytes(&self, topic: &[u8]) -> Result<()> {
        check_size(
            "topic",
            topic.len(),
            self.max_topic_bytes,
            "max_topic_bytes",
        )
    }

    /// Checks a message.
    ///
    /// # Errors
    /// [`Error::TooLarge`].
    #[inline]
    pub fn check_message(&self, message: &[u8]) -> Result<()> {
        check_size(
            "message",
            message.len(),
            self.max_message_bytes,
            "max_message_bytes",
        )
    }

    /// Checks that another subscription is allowed when `existing` already exist.
    ///
    /// # Errors
    /// [`Error::TooMany`].
    pub fn check_subscriptions(&self, existing: usize) -> Result<()> {
        check_count(
            "subscriptions",
            existing + 1,
            self.max_subscriptions,
            "max_subscriptions",
        )
    }

    /// Checks that another blocked pop is allowed when `existing` already exist.
    ///
    /// # Errors
    /// [`Error::TooMany`].
    pub fn check_blocked_pops(&self, existing: usize) -> Result<()> {
        check_count(
            "blocked pops",
            existing + 1,
            self.max_blocked_pops,
            "max_blocked_pops",
        )
    }
}

/// Checks a topic whose key begins with a prefix, and reports an excess as that of the topic.
///
/// # Errors
/// [`Error::TooLarge`].
#[doc(hidden)] // for rosters
pub fn check_prefixed_topic(bytes: usize, prefix_bytes: usize, max_key_bytes: usize) -> Result<()> {
    let limit = max_key_bytes.saturating_sub(prefix_bytes);
    check_size("topic", bytes, limit, "max_key_bytes")
}

#[inline]
pub(crate) fn check_count(
    what: &'static str,
    count: usize,
    limit: usize,
    name: &'static str,
) -> Result<()> {
    if count > limit {
        Err(Error::TooMany {
            what,
            count,
            limit,
            name,
        })
    } else {
        Ok(())
    }
}

#[inline]
pub(crate) fn check_size(
    what: &'static str,
    bytes: usize,
    limit: usize,
    name: &'static str,
) -> Result<()> {
    if bytes > limit {
        Err(Error::TooLarge {
            what,
            bytes,
            limit,
            name,
        })
    } else {
        Ok(())
    }
}

/// The deadline `seconds` from now.
///
/// # Errors
/// [`Error::InvalidExpiry`] if it is in the past or beyond the clock's range.
pub fn deadline(command: &'static str, seconds: i64, now: WallMs) -> Result<WallMs> {
    let span_ms = u64::try_from(seconds).map_or(u64::MAX, |seconds| seconds.saturating_mul(1000));
    deadline_at(command, now.0.saturating_add(span_ms))
}

/// An absolute deadline, from Unix time in milliseconds.
///
/// # Errors
/// [`Error::InvalidExpiry`] if it is beyond the clock's range.
pub fn deadline_at(command: &'static str, at_ms: u64) -> Result<WallMs> {
    // As in Redis.
    if i64::try_from(at_ms).is_ok() {
        Ok(WallMs(at_ms))
    } else {
        Err(Error::InvalidExpiry { command })
    }
}

/// The deadline `seconds` from now, or `None` if it is not in the future: the command then deletes
/// the key.
///
/// # Errors
/// As [`deadline`], and, as in Redis, if it is too far in the past for the clock's range.
pub fn expiry(command: &'static str, seconds: i64, now: WallMs) -> Result<Option<WallMs>> {
    match seconds {
        1.. => deadline(command, seconds, now).map(Some),
        _ if seconds < i64::MIN / 1000 => Err(Error::InvalidExpiry { command }),
        _ => Ok(None),
    }
}

/// The deadline `seconds` from now, for commands that require at least one second.
///
/// # Errors
/// As [`deadline`].
pub fn positive_deadline(command: &'static str, seconds: i64, now: WallMs) -> Result<WallMs> {
    if seconds <= 0 {
        Err(Error::InvalidExpiry { command })
    } else {
        deadline(command, seconds, now)
    }
}

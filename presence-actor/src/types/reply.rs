//! Command replies, with the same shapes as in Redis.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::values::Values;

/// The name of the type of Redis streams. They are stored as lists, and have no [`Type`].
pub(crate) const STREAM_TYPE_NAME: &str = "stream";

/// The types a key can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Type {
    /// Bytes, or a counter.
    String,
    /// Distinct members.
    Set,
    /// Fields with values.
    Hash,
    /// An ordered sequence of elements.
    List,
}

impl Type {
    /// The name that Redis's `TYPE` returns.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Set => "set",
            Self::Hash => "hash",
            Self::List => "list",
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The time until a key expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ttl {
    /// The key does not exist. Redis returns `-2`.
    Missing,
    /// The key does not expire. Redis returns `-1`.
    Never,
    /// The key expires after this time.
    Remaining(Duration),
}

impl Ttl {
    /// The value that Redis's `TTL` returns: the nearest whole number of seconds, or `-1` or `-2`.
    pub fn as_seconds(self) -> i64 {
        match self {
            Self::Missing => -2,
            Self::Never => -1,
            Self::Remaining(left) => (left.as_millis() as i64 + 500) / 1000,
        }
    }
}

/// The reply to a [`Command`](crate::api::parsed_command::Command).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Success, with no value.
    Ok,
    /// A number.
    Integer(i64),
    /// A value.
    Bulk(Bytes),
    /// No value.
    Nil,
    /// A list of values.
    Array(Values),
    /// Field-value pairs.
    Map(Vec<(Bytes, Bytes)>),
}

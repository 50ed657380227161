//! The checks of a history's topic and limits, which the Redis backend shares.

use std::time::Duration;

use crate::replica::checks::check_prefixed_topic;
use crate::types::error::{Error, Result};
use crate::types::limits::{MAX_HISTORY_AGE, MAX_HISTORY_LEN};
use crate::types::reserved_keys::HISTORY_PREFIX;

/// What a history keeps.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)]
pub struct Retention {
    pub max_len: usize,
    pub max_age: Option<Duration>,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            max_len: 1000,
            max_age: None,
        }
    }
}

impl Retention {
    /// # Errors
    /// [`Error::InvalidHistory`] for a limit that is out of range.
    pub fn check(self) -> Result<()> {
        let invalid = |reason| Err(Error::InvalidHistory { reason });
        if !(1..=MAX_HISTORY_LEN).contains(&self.max_len) {
            return invalid("a history's max_len must be between 1 and 100000 messages");
        }
        let ages = Duration::from_millis(1)..=MAX_HISTORY_AGE;
        if self.max_age.is_some_and(|age| !ages.contains(&age)) {
            return invalid("a history's max_age must be between one millisecond and ten years");
        }
        Ok(())
    }
}

/// # Errors
/// [`Error::EmptyName`], and [`Error::TooLarge`] if its key would exceed the limit.
pub fn check_history_topic(topic: &[u8], max_key_bytes: usize) -> Result<()> {
    if topic.is_empty() {
        return Err(Error::EmptyName { what: "topic" });
    }
    check_prefixed_topic(topic.len(), HISTORY_PREFIX.len(), max_key_bytes)
}

//! The names of the hash and of the fields in which a topic's tracked sessions are stored.

use bytes::Bytes;

use super::reference::StoredRef;
use crate::replica::checks::check_prefixed_topic;
use crate::types::error::Result;
use crate::types::limits::Limits;
pub use crate::types::reserved_keys::COUNTS_CHANNEL_PREFIX;
pub(crate) use crate::types::reserved_keys::{MARKS_PREFIX, PRESENCE_PREFIX as KEY_PREFIX};

/// The channel on which the Redis port and the console send a topic's diffs.
pub const DIFFS_CHANNEL_PREFIX: &[u8] = KEY_PREFIX;

/// The key of a topic's entries.
pub fn topic_key(topic: &[u8]) -> Bytes {
    join(KEY_PREFIX, topic)
}

/// The field of a session that is tracked under a key.
pub fn session_field(reference: StoredRef, key: &[u8]) -> Bytes {
    join(&reference.digits(), key)
}

/// Unlike `concat`, it is inlined, so that a constant length is copied without a call.
#[inline]
fn join(first: &[u8], second: &[u8]) -> Bytes {
    let mut joined = Vec::with_capacity(first.len() + second.len());
    joined.extend_from_slice(first);
    joined.extend_from_slice(second);
    joined.into()
}

/// The key of a topic's offline marks.
pub fn marks_key(topic: &[u8]) -> Bytes {
    [MARKS_PREFIX, topic].concat().into()
}

/// The field of a player's offline mark. It has the form of a session's, so the same streams read it.
pub fn mark_field(key: &[u8]) -> Bytes {
    session_field(StoredRef::MIN, key)
}

/// A name for something in a key: the key's length, a colon, the key, and the rest.
pub fn join_names(key: &[u8], rest: &[u8]) -> Vec<u8> {
    [key.len().to_string().as_bytes(), b":", key, rest].concat()
}

/// The inverse of [`join_names`].
pub fn split_names(joined: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = joined.split_at(joined.iter().position(|it| *it == b':')?);
    rest[1..].split_at_checked(str::from_utf8(length).ok()?.parse().ok()?)
}

/// The key and the field of the presence that a client tracks under `key` and `id`.
pub fn client_presence_location(topic: &[u8], key: &[u8], id: &[u8]) -> (Bytes, Bytes) {
    let reference = StoredRef::of_client(topic, key, id);
    (topic_key(topic), session_field(reference, key))
}

/// Splits a field into its session identifier and key. `None` if the field was not written by
/// tracking.
pub fn parse_field(field: &[u8]) -> Option<(StoredRef, &[u8])> {
    let (digits, key) = field.split_at_checked(StoredRef::DIGITS)?;
    Some((StoredRef::parse(digits)?, key))
}

#[doc(hidden)]
impl Limits {
    /// Checks the length of a topic's key, and reports an excess as that of the topic.
    ///
    /// # Errors
    /// [`Error::TooLarge`](crate::Error::TooLarge).
    pub fn check_topic_key(&self, topic_key: &[u8]) -> Result<()> {
        let bytes = topic_key.len().saturating_sub(KEY_PREFIX.len());
        check_prefixed_topic(bytes, KEY_PREFIX.len(), self.max_key_bytes)
    }
}

#[cfg(test)]
mod tests {
    use headcount_cluster::Origin;

    use super::*;

    #[test]
    fn topics_and_keys_may_contain_any_bytes_without_colliding() {
        assert_ne!(topic_key(b"a:b"), topic_key(b"a"));
        let reference = StoredRef::new(Origin(u64::MAX), 7);
        for key in [
            &b""[..],
            b":",
            b"\xff\0",
            b"0123456789abcdef0123456789abcdef",
        ] {
            assert_eq!(
                parse_field(&session_field(reference, key)),
                Some((reference, key))
            );
        }
        for strange in [&b""[..], b"alice", b"zzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzalice"] {
            assert_eq!(parse_field(strange), None, "{strange:?}");
        }
    }
}

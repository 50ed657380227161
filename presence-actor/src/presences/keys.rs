//! The names of the hash and of the fields in which a topic's tracked sessions are stored.

use bytes::Bytes;

use super::types::PresenceRef;

/// The prefix of every topic's key.
pub(crate) const KEY_PREFIX: &[u8] = b"headcount:presence:";

/// The key of a topic's entries.
pub(crate) fn topic_key(topic: &[u8]) -> Bytes {
    [KEY_PREFIX, topic].concat().into()
}

/// The field of a session that is tracked under a key.
pub(crate) fn session_field(reference: PresenceRef, key: &[u8]) -> Bytes {
    [reference.to_string().as_bytes(), key].concat().into()
}

/// Splits a field into its session identifier and key. `None` if the field was not written by
/// tracking.
pub(crate) fn parse_field(field: &[u8]) -> Option<(PresenceRef, &[u8])> {
    let (digits, key) = field.split_at_checked(PresenceRef::DIGITS)?;
    Some((PresenceRef::parse(digits)?, key))
}

#[cfg(test)]
mod tests {
    use headcount_cluster::Origin;

    use super::*;

    #[test]
    fn topics_and_keys_may_contain_any_bytes_without_colliding() {
        assert_ne!(topic_key(b"a:b"), topic_key(b"a"));
        let reference = PresenceRef::new(Origin(u64::MAX), 7);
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

//! The JSON form of diffs, pages and counts, for browsers and for clients of the Redis port.
//!
//! Names and metadata are strings, in which bytes that are not valid UTF-8 become U+FFFD. A session's
//! node is left out, because players need not know the names of servers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Serialize, Serializer};

use super::types::Presences;

#[derive(Serialize)]
struct SessionJson<'a> {
    meta: Cow<'a, str>,
    reference: String,
}

pub(super) fn text<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&String::from_utf8_lossy(bytes))
}

#[allow(clippy::ref_option)] // serde passes a reference to the field
pub(super) fn optional_text<S: Serializer>(
    bytes: &Option<Bytes>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let text = bytes.as_deref().map(String::from_utf8_lossy);
    text.serialize(serializer)
}

pub(super) fn texts<S: Serializer>(all: &[Bytes], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(all.iter().map(|bytes| String::from_utf8_lossy(bytes)))
}

/// Keys that become equal as text are merged, so that no session is lost.
pub(super) fn presences<S: Serializer>(all: &Presences, serializer: S) -> Result<S::Ok, S::Error> {
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    for (key, sessions) in all {
        let sessions = sessions.iter().map(|session| SessionJson {
            meta: String::from_utf8_lossy(&session.meta),
            reference: session.reference.to_string(),
        });
        let key = String::from_utf8_lossy(key);
        by_key.entry(key).or_default().extend(sessions);
    }
    by_key.serialize(serializer)
}

//! The JSON form of diffs, pages and counts, for browsers and for clients of the Redis port.
//!
//! Names and metadata are strings, in which bytes that are not valid UTF-8 become U+FFFD. A session's
//! node is left out, because players need not know the names of servers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::reference::{PresenceRef, StoredRef};
use super::types::{Presences, Present};

/// As its 32 hexadecimal digits.
impl Serialize for PresenceRef {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&String::from_utf8_lossy(&self.hashed().digits()))
    }
}

impl<'de> Deserialize<'de> for PresenceRef {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StoredRef::parse(String::deserialize(deserializer)?.as_bytes())
            .map(Self::from)
            .ok_or_else(|| D::Error::custom("a session's reference has 32 hexadecimal digits"))
    }
}

#[derive(Serialize, Deserialize)]
struct SessionJson<'a> {
    meta: Cow<'a, str>,
    reference: PresenceRef,
}

impl Serialize for Present {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let session = SessionJson {
            meta: String::from_utf8_lossy(&self.meta),
            reference: self.reference,
        };
        session.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Present {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let SessionJson { meta, reference } = SessionJson::deserialize(deserializer)?;
        Ok(Self {
            reference,
            node: None,
            meta: meta.into_owned().into(),
            is_away: false,
        })
    }
}

pub(super) mod text {
    use super::{Bytes, Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&String::from_utf8_lossy(bytes))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        String::deserialize(from).map(Bytes::from)
    }
}

pub(super) mod optional_text {
    use super::{Bytes, Deserialize, Deserializer, Serialize, Serializer};

    #[allow(clippy::ref_option)] // serde passes a reference to the field
    pub(crate) fn serialize<S: Serializer>(
        bytes: &Option<Bytes>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        bytes.as_deref().map(String::from_utf8_lossy).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Bytes>, D::Error> {
        Ok(Option::<String>::deserialize(from)?.map(Bytes::from))
    }
}

pub(super) mod texts {
    use super::{Bytes, Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(all: &[Bytes], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(all.iter().map(|bytes| String::from_utf8_lossy(bytes)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Bytes>, D::Error> {
        let all = Vec::<String>::deserialize(from)?;
        Ok(all.into_iter().map(Bytes::from).collect())
    }
}

pub(super) mod presences {
    use super::{BTreeMap, Deserialize, Deserializer, Presences, Present, Serialize, Serializer};

    /// Keys that become equal as text are merged, so that no session is lost.
    pub(crate) fn serialize<S: Serializer>(all: &Presences, to: S) -> Result<S::Ok, S::Error> {
        let mut by_key = BTreeMap::<_, Vec<&Present>>::new();
        for (key, sessions) in all {
            let key = String::from_utf8_lossy(key);
            by_key.entry(key).or_default().extend(sessions);
        }
        by_key.serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Presences, D::Error> {
        let all = BTreeMap::<String, Vec<Present>>::deserialize(from)?;
        Ok(all.into_iter().map(|(key, it)| (key.into(), it)).collect())
    }
}

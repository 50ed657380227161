//! A typed hash of last-writer-wins fields.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

use headcount_presence::api::json;
use headcount_presence::{Presence as _, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Key, parse_text};
#[cfg(doc)]
use crate::Error;

/// A shared hash with fields of type `K` and values of type `V`, from
/// [`AnyNode::hash`](crate::AnyNode::hash). It is cheap to create and to clone. If two servers write one
/// field, the later value wins.
pub struct Hash<K, V> {
    key: Key,
    field: PhantomData<fn(K) -> K>,
    value: PhantomData<fn(V) -> V>,
}

impl<K, V> Hash<K, V> {
    pub(crate) fn new(key: Key) -> Self {
        Self {
            key,
            field: PhantomData,
            value: PhantomData,
        }
    }

    /// Its key.
    pub fn name(&self) -> &str {
        &self.key.name
    }

    /// Sets a field, and returns whether it is new to this node.
    ///
    /// # Errors
    /// [`Error::NotSerializable`], also for a number that is NaN or infinite.
    pub async fn insert<Q: Display + ?Sized>(&self, field: &Q, value: &V) -> Result<bool>
    where
        K: Borrow<Q>,
        V: Serialize,
    {
        let value = json::encode(value)?;
        self.key
            .presence
            .hset(self.name(), field.to_string(), value)
            .await
    }

    /// A field's value, or `None` if the field does not exist.
    ///
    /// # Errors
    /// [`Error::Undecodable`] if the value is not the JSON of a `V`, so that a server with an older type
    /// does not overwrite it with a default.
    pub async fn get<Q: Display + ?Sized>(&self, field: &Q) -> Result<Option<V>>
    where
        K: Borrow<Q>,
        V: DeserializeOwned,
    {
        let stored = self
            .key
            .presence
            .hget(self.name(), field.to_string())
            .await?;
        let decode = |value: &[u8]| json::parse(value).map_err(|_| self.key.undecodable::<V>());
        stored.as_deref().map(decode).transpose()
    }

    /// Returns whether the field existed.
    pub async fn remove<Q: Display + ?Sized>(&self, field: &Q) -> Result<bool>
    where
        K: Borrow<Q>,
    {
        Ok(self
            .key
            .presence
            .hdel(self.name(), field.to_string())
            .await?
            > 0)
    }

    /// Whether the field exists, whatever its value.
    pub async fn contains<Q: Display + ?Sized>(&self, field: &Q) -> Result<bool>
    where
        K: Borrow<Q>,
    {
        self.key
            .presence
            .hexists(self.name(), field.to_string())
            .await
    }

    /// The number of fields, including those that cannot be decoded.
    pub async fn len(&self) -> Result<usize> {
        self.key.presence.hlen(self.name()).await
    }

    /// All fields and their values. Those that cannot be decoded are skipped, with a warning.
    pub async fn entries(&self) -> Result<BTreeMap<K, V>>
    where
        K: FromStr + Display + Ord,
        V: DeserializeOwned,
    {
        let stored = self.key.presence.hgetall(self.name()).await?;
        let decoded = stored
            .iter()
            .map(|(field, value)| parse_text(field).zip(json::parse(value).ok()));
        Ok(decoded.filter_map(|entry| self.key.listed(entry)).collect())
    }

    /// Deletes the key. A field that another server writes at the same time stays.
    pub async fn clear(&self) -> Result<()> {
        self.key.clear().await
    }
}

impl<K> Hash<K, i64> {
    /// Adds to a field, which starts at 0, and returns its value on this node. Concurrent increments
    /// all count, but two callers can get the same result.
    pub async fn increment<Q: Display + ?Sized>(&self, field: &Q, by: i64) -> Result<i64>
    where
        K: Borrow<Q>,
    {
        self.key
            .presence
            .hincrby(self.name(), field.to_string(), by)
            .await
    }
}

impl<K, V> Clone for Hash<K, V> {
    fn clone(&self) -> Self {
        Self::new(self.key.clone())
    }
}

impl<K, V> fmt::Debug for Hash<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Hash").field(&self.key).finish()
    }
}

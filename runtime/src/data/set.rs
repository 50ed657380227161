//! A typed add-wins set.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

use headcount_presence::{Presence as _, Result};

use super::{Key, parse_text};

/// A shared set with members of type `T`, from [`AnyNode::set`](crate::AnyNode::set). It is cheap to
/// create and to clone. If one server adds a member while another removes it, the addition wins.
pub struct Set<T> {
    key: Key,
    member: PhantomData<fn(T) -> T>,
}

impl<T> Set<T> {
    pub(crate) fn new(key: Key) -> Self {
        let member = PhantomData;
        Self { key, member }
    }

    /// Its key.
    pub fn name(&self) -> &str {
        &self.key.name
    }

    /// Returns whether the member is new to this node. Two servers can both get `true`.
    pub async fn add<Q: Display + ?Sized>(&self, member: &Q) -> Result<bool>
    where
        T: Borrow<Q>,
    {
        Ok(self
            .key
            .presence
            .sadd(self.name(), member.to_string())
            .await?
            > 0)
    }

    /// Returns whether it was a member.
    pub async fn remove<Q: Display + ?Sized>(&self, member: &Q) -> Result<bool>
    where
        T: Borrow<Q>,
    {
        Ok(self
            .key
            .presence
            .srem(self.name(), member.to_string())
            .await?
            > 0)
    }

    /// Whether it is a member.
    pub async fn contains<Q: Display + ?Sized>(&self, member: &Q) -> Result<bool>
    where
        T: Borrow<Q>,
    {
        self.key
            .presence
            .sismember(self.name(), member.to_string())
            .await
    }

    /// The number of members, including those that are not a `T`.
    pub async fn len(&self) -> Result<usize> {
        self.key.presence.scard(self.name()).await
    }

    /// All members. Those that are not the text of a `T` are skipped, with a warning.
    pub async fn members(&self) -> Result<BTreeSet<T>>
    where
        T: FromStr + Display + Ord,
    {
        let stored = self.key.presence.smembers(self.name()).await?;
        Ok(stored
            .iter()
            .filter_map(|it| self.key.listed(parse_text(it)))
            .collect())
    }

    /// Deletes the key. A member that another server adds at the same time stays.
    pub async fn clear(&self) -> Result<()> {
        self.key.clear().await
    }
}

impl<T> Clone for Set<T> {
    fn clone(&self) -> Self {
        Self::new(self.key.clone())
    }
}

impl<T> fmt::Debug for Set<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Set").field(&self.key).finish()
    }
}

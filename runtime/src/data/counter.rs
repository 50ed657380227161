//! A counter whose concurrent increments sum.

use headcount_presence::{Presence as _, Result};

use super::{Key, parse_text};

/// A shared counter, from [`AnyNode::counter`](crate::AnyNode::counter). It is cheap to create and to
/// clone.
#[derive(Debug, Clone)]
pub struct Counter(pub(crate) Key);

impl Counter {
    /// Its key.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Adds to it, and returns its value on this node. Concurrent additions all count, but two callers
    /// can get the same result. For unique numbers, use [`atomic`](crate::Presence::atomic).
    pub async fn add(&self, amount: i64) -> Result<i64> {
        self.0.presence.incrby(self.name(), amount).await
    }

    /// Its value, which starts at 0.
    ///
    /// # Errors
    /// [`Error::Undecodable`](crate::Error::Undecodable) if the key holds other text.
    pub async fn get(&self) -> Result<i64> {
        let stored = self.0.presence.get(self.name()).await?;
        stored.map_or(Ok(0), |it| {
            parse_text(&it).ok_or_else(|| self.0.undecodable::<i64>())
        })
    }

    /// Deletes the key. What another server adds at the same time stays.
    pub async fn clear(&self) -> Result<()> {
        self.0.clear().await
    }
}

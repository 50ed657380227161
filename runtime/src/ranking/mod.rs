//! Rankings: the fields of a hash, in the order of their numbers.
//!
//! - `index`: that order, on a node that asks for it
//! - `award`: points that are given once

pub(crate) mod award;
mod index;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use headcount_presence::integer::integer;
use headcount_presence::{Error, Presence as _};
use tokio::sync::OnceCell;

pub(crate) use self::index::{Follower, Order};
use crate::site::{Site, at_once};

/// The players of a hash by their points, the highest first. It answers from this node's replica.
///
/// Fields that are no whole numbers are left out. Clones are cheap. The node keeps the order while any clone lives.
#[derive(Clone)]
pub struct Ranking {
    site: Arc<Site>,
    key: Arc<str>,
    follower: Arc<OnceCell<Follower>>,
}

/// A player in a [`Ranking`].
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Ranked {
    /// From 1. Players with equal points share a place, and stand in the order of their names.
    pub place: usize,
    /// The field.
    pub player: String,
    /// Its value.
    pub points: i64,
}

impl Ranking {
    pub(crate) async fn open(site: &Arc<Site>, key: &str) -> Result<Self, Error> {
        at_once(site.presence.hlen(key))?;
        let follower = site.part(key, OnceCell::new);
        follower.get_or_try_init(async || Follower::start(&site.presence, key.as_bytes())).await?;
        Ok(Self { site: Arc::clone(site), key: key.into(), follower })
    }

    /// The best players.
    pub fn top(&self, count: usize) -> Vec<Ranked> {
        self.read(|order| order.stretch(0, count))
    }

    /// A player's place and points; `None` for one without any.
    pub fn place(&self, player: &str) -> Option<Ranked> {
        self.read(|order| {
            let points = self.points(player)?;
            Some(Ranked { place: order.place_of(points), player: player.to_owned(), points })
        })
    }

    /// A player, with up to `count` neighbours on each side; nothing for one without points.
    pub fn around(&self, player: &str, count: usize) -> Vec<Ranked> {
        let around = |order: &Order| {
            let at = order.position_of(self.points(player)?, Bytes::copy_from_slice(player.as_bytes()))?;
            Some(order.stretch(at.saturating_sub(count), count.saturating_add(at.min(count) + 1)))
        };
        // The player's points may change between the look at the order and the one at the hash.
        (0..16).find_map(|_| self.read(around)).unwrap_or_default()
    }

    /// How many players have points.
    pub fn players(&self) -> usize {
        self.read(Order::len)
    }

    /// Gives a player points for a match, unless it is among the player's last 64. Returns the player's points.
    ///
    /// From the first award on, change a player's points only by this and [`remove`](Self::remove).
    ///
    /// # Errors
    /// Those of [`compare_and_set`](headcount_presence::Presence::compare_and_set). The caller may repeat the call.
    pub async fn award(&self, player: &str, for_match: &str, points: i64) -> Result<i64, Error> {
        award::award(&self.site.presence, &self.key, player, for_match, points).await
    }

    /// Removes a player, and the record of the player's awards.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn remove(&self, player: &str) -> Result<(), Error> {
        self.site.presence.del(award::record_key(&self.key, player)).await?;
        self.site.presence.hdel(&*self.key, player).await.map(drop)
    }

    fn points(&self, player: &str) -> Option<i64> {
        integer(&at_once(self.site.presence.hget(&*self.key, player)).ok()??).ok()
    }

    fn read<T>(&self, read: impl FnOnce(&Order) -> T) -> T {
        self.follower.get().expect("`open` has made it").read(read)
    }
}

impl fmt::Debug for Ranking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ranking").field("key", &self.key).finish_non_exhaustive()
    }
}

//! Leaderboards: the fields of a hash, sorted by their integer values.
//!
//! - `index`: the sorted index, built only on nodes that use it
//! - `award`: idempotent awards

pub(crate) mod award;
mod index;

use std::fmt;
use std::sync::Arc;

use headcount_presence::integer::integer;
use headcount_presence::{Error, Presence as _};
use tokio::sync::OnceCell;

pub(crate) use self::index::{Follower, Order};
use crate::game::lease::{Site, at_once};

/// A leaderboard: the players in a hash, sorted by points in descending order. Reads use the local replica.
///
/// Fields whose values are not integers are ignored. Clones are cheap. The node maintains the sorted index until the
/// last clone is dropped.
///
/// # Examples
/// Award points once for each match, and read the ranks:
///
/// ```
/// use headcount::Node;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// node.ready().await?;
///
/// let wins = node.leaderboard("wins").await?;
/// wins.award("alice", "match-1", 3).await?;
/// wins.award("bob", "match-2", 5).await?;
/// assert_eq!(wins.award("bob", "match-2", 5).await?, 5, "a retry adds nothing");
///
/// assert_eq!(wins.top(1)[0].player, "bob");
/// assert_eq!(wins.place("alice").map(|alice| alice.place), Some(2));
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[doc(alias("Ranking", "sorted_set"))]
pub struct Leaderboard {
    site: Arc<Site>,
    key: Arc<str>,
    follower: Arc<OnceCell<Follower>>,
}

/// A player in a [`Leaderboard`].
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
#[doc(alias = "Ranked")]
pub struct LeaderboardEntry {
    /// The rank, starting at 1. Players with equal points share a rank and are listed by name.
    #[doc(alias = "rank")]
    pub place: usize,
    /// The player's name, which is the hash field.
    pub player: String,
    /// The player's score, which is the field's value.
    #[doc(alias = "score")]
    pub points: i64,
}

impl Leaderboard {
    pub(crate) async fn open(site: &Arc<Site>, key: &str) -> Result<Self, Error> {
        at_once(site.presence.hlen(key))?;
        let follower = site.part(key, OnceCell::new);
        follower.get_or_try_init(async || Follower::start(&site.presence, key.as_bytes())).await?;
        Ok(Self { site: Arc::clone(site), key: key.into(), follower })
    }

    /// Returns up to `count` players with the most points, highest first.
    pub fn top(&self, count: usize) -> Vec<LeaderboardEntry> {
        self.read(|order| order.stretch(0, count))
    }

    /// Returns a player's rank and points, or `None` if the player is not on the leaderboard.
    #[doc(alias = "rank")]
    pub fn place(&self, player: &str) -> Option<LeaderboardEntry> {
        self.read(|order| {
            let points = self.points(player)?;
            Some(LeaderboardEntry { place: order.place_of(points), player: player.to_owned(), points })
        })
    }

    /// Returns a player and up to `count` neighbours on each side. Empty if the player is not on the leaderboard.
    pub fn around(&self, player: &str, count: usize) -> Vec<LeaderboardEntry> {
        let around = |order: &Order| {
            let at = order.position_of(self.points(player)?, player.as_bytes())?;
            Some(order.stretch(at.saturating_sub(count), count.saturating_add(at.min(count) + 1)))
        };
        // Retry, because the player's points may change between reading the index and reading the hash.
        (0..16).find_map(|_| self.read(around)).unwrap_or_default()
    }

    /// Returns the number of players on the leaderboard.
    pub fn players(&self) -> usize {
        self.read(Order::len)
    }

    /// Adds points for a match and returns the player's total. The call is idempotent: it adds nothing if `for_match`
    /// is among the player's last 64 awarded matches.
    ///
    /// After the first award, change a player's points only with this method and [`remove`](Self::remove).
    ///
    /// # Errors
    /// The errors of [`compare_and_set`](headcount_presence::Presence::compare_and_set). It is safe to retry.
    pub async fn award(&self, player: &str, for_match: &str, points: i64) -> Result<i64, Error> {
        award::award(&self.site.presence, &self.key, player, for_match, points).await
    }

    /// Removes a player and the player's award history.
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
        self.follower.get().expect("`open` initializes the follower").read(read)
    }
}

impl fmt::Debug for Leaderboard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaderboard").field("key", &self.key).finish_non_exhaustive()
    }
}

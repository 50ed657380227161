//! Leaderboards: the fields of a hash, sorted by their integer values.
//!
//! - `index`: the sorted index, built only on nodes that use it
//! - `award`: idempotent awards, which are stored in a `record` for each player and in `receipts`

pub(crate) mod award;
mod index;
mod receipts;
mod record;

use std::fmt;
use std::sync::Arc;

use headcount_presence::integer::parse_integer;
use headcount_presence::{Error, Presence as _};
use tokio::sync::OnceCell;

pub(crate) use self::index::{LiveIndex, SortedScores};
use self::receipts::Receipts;
use self::record::{Record, record_key};
use crate::game::lease::{NodeServices, expect_ready};

/// A leaderboard: the players in a hash, sorted by points in descending order. Reads use the local
/// replica.
///
/// Fields whose values are not integers are ignored. Clones are cheap. The node maintains the
/// sorted index until the last clone is dropped.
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
    services: Arc<NodeServices>,
    key: Arc<str>,
    index: Arc<OnceCell<LiveIndex>>,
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
    pub(crate) async fn open(services: &Arc<NodeServices>, key: &str) -> Result<Self, Error> {
        expect_ready(services.presence.hlen(key))?;
        let index = services.shared_instance(key, OnceCell::new);
        index
            .get_or_try_init(async || LiveIndex::start(&services.presence, key.as_bytes()))
            .await?;
        Ok(Self {
            services: Arc::clone(services),
            key: key.into(),
            index,
        })
    }

    /// Returns up to `count` players with the most points, highest first.
    pub fn top(&self, count: usize) -> Vec<LeaderboardEntry> {
        self.read(|scores| scores.range(0, count))
    }

    /// Returns a player's rank and points, or `None` if the player is not on the leaderboard.
    #[doc(alias = "rank")]
    pub fn place(&self, player: &str) -> Option<LeaderboardEntry> {
        self.read(|scores| {
            let points = self.points(player)?;
            Some(LeaderboardEntry {
                place: scores.rank_of(points),
                player: player.to_owned(),
                points,
            })
        })
    }

    /// Returns a player and up to `count` neighbours on each side. Empty if the player is not on
    /// the leaderboard.
    pub fn around(&self, player: &str, count: usize) -> Vec<LeaderboardEntry> {
        let around = |scores: &SortedScores| {
            let at = scores.position_of(self.points(player)?, player.as_bytes())?;
            Some(scores.range(
                at.saturating_sub(count),
                count.saturating_add(at.min(count) + 1),
            ))
        };
        // Retry, because the player's points may change between reading the index and reading the
        // hash.
        (0..16).find_map(|_| self.read(around)).unwrap_or_default()
    }

    /// Returns the number of players on the leaderboard.
    pub fn players(&self) -> usize {
        self.read(SortedScores::len)
    }

    /// Adds points for a match and returns the player's total. The call is idempotent: it adds
    /// nothing if `for_match` was awarded to the player in the last 15 minutes, or is among the
    /// player's last 64 awarded matches.
    ///
    /// After the first award, change a player's points only with this method and
    /// [`remove`](Self::remove).
    ///
    /// # Errors
    /// The errors of [`compare_and_set`](headcount_presence::Presence::compare_and_set). It is safe
    /// to retry. [`Error::Overflow`] if the total would not fit into an `i64`.
    pub async fn award(&self, player: &str, for_match: &str, points: i64) -> Result<i64, Error> {
        award::award(
            &self.services.presence,
            &self.key,
            player,
            for_match,
            points,
        )
        .await
    }

    /// Removes a player and the player's award history. For a player with 64 or more awards, this
    /// takes time in proportion to the number of recent awards on the whole leaderboard.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub async fn remove(&self, player: &str) -> Result<(), Error> {
        let presence = &self.services.presence;
        let key = record_key(&self.key, player);
        let stored = presence.get(&key).await?;
        presence.del(&key).await?;
        presence.hdel(&*self.key, player).await?;
        Receipts::new(presence, &self.key, player).remove_all(Record::parse(stored.as_deref()))
    }

    fn points(&self, player: &str) -> Option<i64> {
        parse_integer(&expect_ready(self.services.presence.hget(&*self.key, player)).ok()??).ok()
    }

    fn read<T>(&self, read: impl FnOnce(&SortedScores) -> T) -> T {
        self.index
            .get()
            .expect("`open` initializes the follower")
            .read(read)
    }
}

impl fmt::Debug for Leaderboard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaderboard")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

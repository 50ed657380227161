//! Leaderboards: the fields of a hash, sorted by their numeric values.
//!
//! The sorted index is built only on nodes that use it.
//!
//! - `award`: idempotent awards, which are stored in a `record` for each player and in `receipts`
//! - `sweeper`: deletes the records and receipts of deleted players and leaderboards

pub(crate) mod award;
mod receipts;
mod record;
pub mod sweeper;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use headcount_presence::Error;
use headcount_presence::internal::{LiveIndex, Score, SortedScores};

use self::award::Operator;
pub use self::award::award;
use self::receipts::Receipts;
use self::record::{Record, Salt, record_key, rounded};
use crate::services::NodeServices;

/// A leaderboard: the players in a hash, sorted by score. The highest score is first, unless the
/// handle is [`lowest_first`](Self::lowest_first). Reads use the local replica.
///
/// To end a season, delete the key or let it expire.
///
/// Fields whose values are not numbers are ignored. Clones are cheap. The node maintains the
/// sorted index until the last clone is dropped.
///
/// A score is a 64-bit integer or any `f64` except NaN. An award that is concurrent with the
/// deletion of the key belongs to the old season. After one command has removed more than 100,000
/// players, reads block their thread while the index is rebuilt. To wait without blocking, open the
/// leaderboard again first.
///
/// # Memory
/// On every node, each remembered award takes about 64 bytes, so 1,000 awards a second take about
/// 60 MB. Each player also has a record of about 160 bytes, plus 8 for each of the last 64 matches.
/// Deleting the leaderboard frees this memory.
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
    index: Arc<OnceLock<Result<LiveIndex, Error>>>,
    is_lowest_first: bool,
}

/// A player in a [`Leaderboard`].
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
#[non_exhaustive]
pub struct LeaderboardEntry {
    /// The rank, starting at 1. Players with equal scores share a rank and are listed by name.
    #[doc(alias = "rank")]
    pub place: usize,
    /// The player's name, which is the hash field.
    pub player: String,
    /// The score, rounded to the nearest integer. Unlike `score`, it is exact beyond 2^53.
    pub points: i64,
    /// The player's score, which is the field's value. It is never NaN.
    pub score: f64,
}

impl Eq for LeaderboardEntry {}

impl LeaderboardEntry {
    fn new(place: usize, player: &[u8], score: Score) -> Self {
        Self {
            place,
            player: String::from_utf8_lossy(player).into_owned(),
            points: rounded(score),
            score: score.to_f64(),
        }
    }
}

impl Leaderboard {
    #[doc(hidden)]
    pub async fn open(services: &Arc<NodeServices>, key: &str) -> Result<Self, Error> {
        // Its reads are synchronous, and cannot fail.
        services.store.wait_for_ready().await?;
        services.store.hlen(key)?;
        let index = services.shared_instance(key, OnceLock::new);
        // An asynchronous cell would pass its turn to a caller that may never be polled again.
        let started = index.get_or_init(|| services.store.sorted_index(key));
        started
            .as_ref()
            .map_err(Error::clone)?
            .wait_until_built()
            .await;
        Ok(Self {
            services: Arc::clone(services),
            key: key.into(),
            index,
            is_lowest_first: false,
        })
    }

    /// Makes this handle rank the lowest score first, as for lap times. The order is not stored, so
    /// set it wherever you open the leaderboard.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// let laps = node.leaderboard("laps").await?.lowest_first();
    /// laps.keep_best("alice", "race-1", 61.25).await?;
    /// assert_eq!(laps.keep_best("alice", "race-2", 63.5).await?, 61.25);
    /// # node.leave().await;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    #[doc(alias = "ascending")]
    pub fn lowest_first(mut self) -> Self {
        self.is_lowest_first = true;
        self
    }

    /// Returns up to `count` players with the best scores, best first.
    pub fn top(&self, count: usize) -> Vec<LeaderboardEntry> {
        self.read(|scores| self.entries(scores, 0..count))
    }

    /// Returns a player's rank and score, or `None` if the player is not on the leaderboard.
    #[doc(alias = "rank")]
    pub fn place(&self, player: &str) -> Option<LeaderboardEntry> {
        let score = self.score(player)?;
        let better = self.read(|scores| self.count_better(scores, score));
        Some(LeaderboardEntry::new(better + 1, player.as_bytes(), score))
    }

    /// Returns a player and up to `count` neighbours on each side. Empty if the player is not on
    /// the leaderboard.
    pub fn around(&self, player: &str, count: usize) -> Vec<LeaderboardEntry> {
        let around = |scores: &SortedScores, score| {
            let rank = scores.rank(score, player.as_bytes());
            scores
                .get(rank)
                .filter(|entry| entry.0 == score && *entry.1 == *player.as_bytes())?;
            let at = self.count_better(scores, score) + rank - scores.count_below(score);
            Some(self.entries(
                scores,
                at.saturating_sub(count)..count.saturating_add(at + 1),
            ))
        };
        // Retry, because the player's score may change between reading the hash and reading the
        // index.
        (0..16)
            .map_while(|_| self.score(player))
            .find_map(|score| self.read(|scores| around(scores, score)))
            .unwrap_or_default()
    }

    /// Ranks the given players among themselves, such as a player and the player's friends. Players
    /// without a score are left out. The cost does not depend on the size of the leaderboard.
    ///
    /// # Examples
    /// ```
    /// use headcount::Node;
    ///
    /// #[tokio::main(flavor = "current_thread")]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    ///     let laps = node.leaderboard("laps").await?.lowest_first();
    ///
    ///     laps.keep_best("alice", "race-1", 61.25).await?;
    ///     laps.keep_best("bob", "race-1", 62.5).await?;
    ///     laps.keep_best("carol", "race-1", 59.75).await?;
    ///     assert_eq!(laps.keep_best("alice", "race-2", 64.0).await?, 61.25);
    ///
    ///     let friends = laps.among(["alice", "bob", "dave"]);
    ///     assert_eq!((friends[0].place, friends[0].player.as_str(), friends[0].score), (1, "alice", 61.25));
    ///     assert_eq!(friends.len(), 2);
    ///     node.leave().await;
    ///     Ok(())
    /// }
    /// ```
    #[doc(alias = "friends")]
    pub fn among(
        &self,
        players: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Vec<LeaderboardEntry> {
        let players: Vec<_> = players.into_iter().collect();
        let distinct: BTreeSet<&str> = players.iter().map(AsRef::as_ref).collect();
        let scores = distinct
            .into_iter()
            .filter_map(|player| Some((self.score(player)?, player.as_bytes().into())));
        self.entries(&scores.collect(), 0..usize::MAX)
    }

    /// Returns the number of players on the leaderboard.
    pub fn players(&self) -> usize {
        self.read(SortedScores::len)
    }

    /// Adds points for a match and returns the player's total. The call is idempotent: it adds
    /// nothing if `for_match` was awarded to the player in the last 15 minutes, or is among the
    /// player's last 64 awarded matches.
    ///
    /// Deleting the player or the key with any command resets the score.
    ///
    /// A retry returns the current total, rounded to an integer. A full cluster shutdown of less
    /// than a week counts as only one minute, so matches that are restored afterwards can retry
    /// safely.
    ///
    /// # Errors
    /// The errors of [`compare_and_set`](headcount_presence::Presence::compare_and_set). It is safe
    /// to retry. [`Error::Overflow`] if the total would not fit into an `i64`, and
    /// [`Error::EmptyName`].
    pub async fn award(&self, player: &str, for_match: &str, points: i64) -> Result<i64, Error> {
        award(&self.services, &self.key, player, for_match, points).await
    }

    /// Adds to a player's score, which starts at zero, and returns the sum. Like
    /// [`award`](Self::award), it takes effect once for each player and match.
    ///
    /// # Errors
    /// [`Error::NotANumber`] if the score or the sum is NaN, and the errors of
    /// [`compare_and_set`](headcount_presence::Presence::compare_and_set). It is safe to retry.
    #[doc(alias("incr", "sum"))]
    pub async fn add(&self, player: &str, for_match: &str, score: f64) -> Result<f64, Error> {
        self.commit(player, for_match, Operator::Add(Score::from_f64(score)?))
            .await
    }

    /// Replaces a player's score, and returns the current one. It takes effect once for each player
    /// and match, so a retry does not overwrite the score of a later match.
    ///
    /// # Errors
    /// As [`add`](Self::add).
    #[doc(alias = "latest")]
    pub async fn set(&self, player: &str, for_match: &str, score: f64) -> Result<f64, Error> {
        self.commit(player, for_match, Operator::Set(Score::from_f64(score)?))
            .await
    }

    /// Replaces a player's score if the new one ranks better in this handle's order, and returns the
    /// player's best score. It takes effect once for each player and match.
    ///
    /// # Errors
    /// As [`add`](Self::add).
    #[doc(alias = "best")]
    pub async fn keep_best(&self, player: &str, for_match: &str, score: f64) -> Result<f64, Error> {
        let score = Score::from_f64(score)?;
        let operator = if self.is_lowest_first {
            Operator::KeepLowest(score)
        } else {
            Operator::KeepHighest(score)
        };
        self.commit(player, for_match, operator).await
    }

    /// Removes a player and the player's award history.
    ///
    /// # Errors
    /// [`Error::Closed`].
    ///
    /// # Examples
    /// To reset all players, end the season:
    ///
    /// ```
    /// use headcount::{Node, Presence};
    ///
    /// #[tokio::main(flavor = "current_thread")]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    ///     let week = node.leaderboard("wins:week-7").await?;
    ///
    ///     week.award("alice", "match-1", 900).await?;
    ///     // Keep it for 30 days. Only a key that exists can get an expiry, so set it after an award.
    ///     node.presence().expire("wins:week-7", 30 * 24 * 3600).await?;
    ///
    ///     node.presence().del("wins:week-7").await?; // or end it now
    ///     assert_eq!(week.award("alice", "match-2", 1).await?, 1);
    ///     node.leave().await;
    ///     Ok(())
    /// }
    /// ```
    #[allow(clippy::unused_async)] // a released signature
    pub async fn remove(&self, player: &str) -> Result<(), Error> {
        let store = &self.services.store;
        let key = record_key(&self.key, player);
        let stored = store.get(&key)?;
        store.del(&key)?;
        store.hdel(&*self.key, player)?;
        let record = Record::parse(stored.as_deref());
        // No later record has the same salt, unless that is the one of release 0.1.2.
        if record.salt == Salt::default() {
            Receipts::new(store, &self.key, player, record.salt).remove_all(record)?;
        }
        Ok(())
    }

    async fn commit(
        &self,
        player: &str,
        for_match: &str,
        operator: Operator,
    ) -> Result<f64, Error> {
        let score = award::commit(&self.services, &self.key, player, for_match, operator);
        score.await.map(Score::to_f64)
    }

    fn score(&self, player: &str) -> Option<Score> {
        Score::parse(&self.services.store.hget(&*self.key, player).ok()??).ok()
    }

    fn count_better(&self, scores: &SortedScores, score: Score) -> usize {
        if self.is_lowest_first {
            scores.count_below(score)
        } else {
            scores.len() - scores.count_up_to(score)
        }
    }

    /// The entries at these positions, counted from the best. In both orders, players with equal
    /// scores are listed in ascending order of their names.
    fn entries(&self, scores: &SortedScores, positions: Range<usize>) -> Vec<LeaderboardEntry> {
        let mut entries = Vec::new();
        let mut at = positions.start;
        while at < positions.end.min(scores.len()) {
            let rank = if self.is_lowest_first {
                at
            } else {
                scores.len() - 1 - at
            };
            let Some(&(score, _)) = scores.get(rank) else {
                break;
            };
            let better = self.count_better(scores, score);
            let tied =
                scores.range(scores.count_below(score) + at - better..scores.count_up_to(score));
            let tied = tied.take(positions.end - at);
            entries
                .extend(tied.map(|(_, player)| LeaderboardEntry::new(better + 1, player, score)));
            at = positions.start + entries.len();
        }
        entries
    }

    fn read<T>(&self, read: impl Fn(&SortedScores) -> T) -> T {
        self.index
            .get()
            .and_then(|started| started.as_ref().ok())
            .expect("`open` initializes the index")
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

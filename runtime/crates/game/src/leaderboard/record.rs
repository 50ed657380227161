//! A player's award record: the total and the latest matches, in one string.
//!
//! A record is a sequence of 8-byte little-endian words: the total as an integer, then the XXH3-64
//! hash of each match's id, newest first, then the time at which the total began. A total that is not
//! an integer is rounded in the first word, and follows as a double. Last comes a trailer of 7 bytes:
//! the format's version, flags and a salt.
//!
//! The records that releases up to 0.1.4 have stored lack the time, and those of 0.1.2 also the trailer.

use headcount_cluster::WallMs;
use headcount_presence::internal::Score;
pub(super) use headcount_presence::internal::award_record::key as record_key;
use headcount_presence::internal::award_record::{IS_COPIED, IS_TOTAL_OUTDATED, VERSION};
use xxhash_rust::xxh3::xxh3_64;

/// A record keeps this many matches, or all those of its latest batch if that was larger.
const KEPT_MATCHES: usize = 64;

/// The most bytes that a record has in addition to its matches.
pub(super) const MAX_OVERHEAD_BYTES: usize = 8 + 8 + 8 + 7;

const HAS_DOUBLE: u8 = 2;
const HAS_TIME: u8 = 8;

pub(super) type MatchHash = [u8; 8];

/// Distinguishes a record's receipts from those of the player's deleted records. All zeros in
/// records of release 0.1.2.
pub(super) type Salt = [u8; 5];

pub(super) fn match_hash(for_match: &str) -> MatchHash {
    xxh3_64(for_match.as_bytes()).to_le_bytes()
}

/// Splits `PREFIX` `LENGTH:LEADERBOARD` `REST` into the leaderboard and the rest.
pub(super) fn split_key<'a>(key: &'a [u8], prefix: &str) -> Option<(&'a str, &'a str)> {
    let key = str::from_utf8(key.strip_prefix(prefix.as_bytes())?).ok()?;
    let (length, rest) = key.split_once(':')?;
    rest.split_at_checked(length.parse().ok()?)
}

/// Rounds a score to the nearest integer.
pub(super) fn rounded(score: Score) -> i64 {
    score
        .to_integer()
        .unwrap_or_else(|| score.to_f64().round() as i64)
}

#[derive(Clone, Copy, Default)]
pub(super) struct Record<'a> {
    /// `None` before the player's first award, and after a direct write to the player's field.
    pub(super) total: Option<Score>,
    pub(super) matches: &'a [MatchHash],
    pub(super) salt: Salt,
    /// Whether the player's field has been written. If it is missing, it was therefore deleted.
    pub(super) is_copied: bool,
    /// The total belongs to the season that ran at this time.
    pub(super) since: Option<WallMs>,
}

impl<'a> Record<'a> {
    pub(super) fn parse(stored: Option<&'a [u8]>) -> Self {
        let ([total, matches @ ..], trailer) = stored.unwrap_or_default().as_chunks() else {
            return Self::default();
        };
        let (flags, salt) = match <[u8; 7]>::try_from(trailer) {
            Ok([VERSION, flags, salt @ ..]) => (flags, salt),
            _ => (IS_COPIED, Salt::default()),
        };
        let (total, matches) = match matches {
            [matches @ .., double] if flags & HAS_DOUBLE != 0 => {
                (Score::from_f64(f64::from_le_bytes(*double)).ok(), matches)
            }
            _ => (Some(i64::from_le_bytes(*total).into()), matches),
        };
        let (since, matches) = match matches {
            [matches @ .., time] if flags & HAS_TIME != 0 => {
                (Some(WallMs(u64::from_le_bytes(*time))), matches)
            }
            _ => (None, matches),
        };
        Self {
            total: total.filter(|_| flags & IS_TOTAL_OUTDATED == 0),
            matches,
            salt,
            is_copied: flags & IS_COPIED != 0,
            since,
        }
    }

    /// Whether matches may have been evicted. If not, the record lists all the player's matches.
    pub(super) fn is_full(self) -> bool {
        self.matches.len() >= KEPT_MATCHES
    }

    /// Encodes the record with a new total and further matches, given oldest first. Also returns
    /// the matches that it no longer lists.
    pub(super) fn extended(self, total: Score, added: &[MatchHash]) -> (Vec<u8>, &'a [MatchHash]) {
        let room = KEPT_MATCHES.saturating_sub(added.len());
        let (kept, evicted) = self.matches.split_at(room.min(self.matches.len()));
        let matches: Vec<_> = added.iter().rev().chain(kept).copied().collect();
        let extended = Record {
            total: Some(total),
            matches: &matches,
            ..self
        };
        (extended.encode(), evicted)
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let total = self.total.unwrap_or_default();
        let mut flags = if self.is_copied { IS_COPIED } else { 0 };
        let mut encoded = rounded(total).to_le_bytes().to_vec();
        encoded.extend(self.matches.as_flattened());
        if let Some(since) = self.since {
            flags |= HAS_TIME;
            encoded.extend(since.0.to_le_bytes());
        }
        if total.to_integer().is_none() {
            flags |= HAS_DOUBLE;
            encoded.extend(total.to_f64().to_le_bytes());
        }
        encoded.extend([VERSION, flags]);
        encoded.extend(self.salt);
        encoded
    }
}

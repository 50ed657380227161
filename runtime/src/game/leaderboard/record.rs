//! A player's award record: the total and the latest matches, in one string.
//!
//! A record is a sequence of 8-byte little-endian words: the total, then the XXH3-64 hash of each
//! match's id, newest first. Release 0.1.2 reads records of any length, and cuts those that it
//! writes to 64 matches.

use xxhash_rust::xxh3::xxh3_64;

/// A record keeps this many matches, or all those of its latest batch if that was larger.
const KEPT_MATCHES: usize = 64;

pub(super) type MatchHash = [u8; 8];

pub(super) fn match_hash(for_match: &str) -> MatchHash {
    xxh3_64(for_match.as_bytes()).to_le_bytes()
}

pub(super) fn record_key(leaderboard: &str, player: &str) -> String {
    format!(
        "headcount:awarded:1:{}:{leaderboard}:{player}",
        leaderboard.len()
    )
}

#[derive(Clone, Copy, Default)]
pub(super) struct Record<'a> {
    /// `None` before the player's first award.
    pub(super) total: Option<i64>,
    pub(super) matches: &'a [MatchHash],
}

impl<'a> Record<'a> {
    pub(super) fn parse(stored: Option<&'a [u8]>) -> Self {
        let words = stored.unwrap_or_default().as_chunks().0;
        words
            .split_first()
            .map_or_else(Self::default, |(total, matches)| Self {
                total: Some(i64::from_le_bytes(*total)),
                matches,
            })
    }

    /// Whether matches may have been evicted. If not, the record lists all the player's matches.
    pub(super) fn is_full(self) -> bool {
        self.matches.len() >= KEPT_MATCHES
    }

    /// Encodes the record with a new total and further matches, given oldest first. Also returns
    /// the matches that it no longer lists.
    pub(super) fn extended(self, total: i64, added: &[MatchHash]) -> (Vec<u8>, &'a [MatchHash]) {
        let room = KEPT_MATCHES.saturating_sub(added.len());
        let (kept, evicted) = self.matches.split_at(room.min(self.matches.len()));
        let mut encoded = total.to_le_bytes().to_vec();
        encoded.extend(added.iter().rev().chain(kept).flatten());
        (encoded, evicted)
    }
}

//! The parts of a leaderboard's award record that the replica reads: its key, and two flags.
//!
//! The record belongs to one field of a hash. `headcount-game` defines the rest of its format.

use crate::types::reserved_keys::{AWARD_PREFIX, RECEIPTS_PREFIX, SEASON_END_PREFIX};

/// The first byte of the trailer, which follows a record's 8-byte words.
pub const VERSION: u8 = 2;

/// The flag in the trailer's second byte that says that the player's field has been written.
pub const IS_COPIED: u8 = 1;

/// The flag that says that the field was written directly, and so replaces the record's total.
pub const IS_TOTAL_OUTDATED: u8 = 4;

/// The key of a player's record.
pub fn key(leaderboard: &str, player: &str) -> String {
    format!("{AWARD_PREFIX}{}:{leaderboard}:{player}", leaderboard.len())
}

/// The key of the index of a leaderboard's receipts.
pub fn receipts_key(leaderboard: &str) -> String {
    format!("{RECEIPTS_PREFIX}{}:{leaderboard}", leaderboard.len())
}

/// The key of the time at which a leaderboard was deleted.
pub(crate) fn season_end_key(leaderboard: &[u8]) -> Vec<u8> {
    [SEASON_END_PREFIX, leaderboard].concat()
}

/// A record of release 0.1.2 has no trailer, and counts as copied.
pub(crate) fn is_copied(record: &[u8]) -> bool {
    !matches!(record.as_chunks::<8>().1, [VERSION, flags, ..] if flags & IS_COPIED == 0)
}

/// Returns the record with [`IS_TOTAL_OUTDATED`], unless it already has that flag.
pub(crate) fn with_outdated_total(record: &[u8]) -> Option<Vec<u8>> {
    let (words, trailer) = record.as_chunks::<8>();
    let mut trailer = <[u8; 7]>::try_from(trailer).unwrap_or([VERSION, IS_COPIED, 0, 0, 0, 0, 0]);
    let was_outdated = trailer[1] & IS_TOTAL_OUTDATED != 0;
    trailer[1] |= IS_TOTAL_OUTDATED;
    (!was_outdated).then(|| [words.as_flattened(), &trailer].concat())
}

//! The parts of a leaderboard's award record that the replica reads: its key, and one flag.
//!
//! The record belongs to one field of a hash. `headcount-game` defines the rest of its format.

/// The prefix of every record's key.
pub const KEY_PREFIX: &str = "headcount:awarded:1:";

/// The first byte of the trailer, which follows a record's 8-byte words.
pub const VERSION: u8 = 2;

/// The flag in the trailer's second byte that says that the player's field has been written.
pub const IS_COPIED: u8 = 1;

/// The key of a player's record.
pub fn key(leaderboard: &str, player: &str) -> String {
    format!("{KEY_PREFIX}{}:{leaderboard}:{player}", leaderboard.len())
}

/// A record of release 0.1.2 has no trailer, and counts as copied.
pub(crate) fn is_copied(record: &[u8]) -> bool {
    !matches!(record.as_chunks::<8>().1, [VERSION, flags, ..] if flags & IS_COPIED == 0)
}

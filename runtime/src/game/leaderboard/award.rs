//! Idempotent leaderboard awards: points are added at most once for each match.
//!
//! No operation writes two keys atomically. If a player's total and the list of matches already
//! counted were separate keys, a crash could update one without the other. The total and the most
//! recent matches are therefore stored in one string, the *record*, which is updated with
//! `compare_and_set`. The leaderboard's hash holds only a copy of the total. Repeating an award
//! adds no points, but writes that copy again.
//!
//! A record is a sequence of 8-byte little-endian words: the total, then the XXH3-64 hash of each
//! match's id, newest first.

use headcount_presence::integer::parse_integer;
use headcount_presence::{ClusterPresence, Error, Presence as _, TryAgain};
use tokio::time::{Instant, sleep};

use crate::game::lease::RETRY_BACKOFF;

const MAX_REMEMBERED_MATCHES: usize = 64;

pub(super) fn record_key(leaderboard: &str, player: &str) -> String {
    format!(
        "headcount:awarded:1:{}:{leaderboard}:{player}",
        leaderboard.len()
    )
}

pub(crate) async fn award(
    presence: &ClusterPresence,
    leaderboard: &str,
    player: &str,
    for_match: &str,
    points: i64,
) -> Result<i64, Error> {
    let (key, match_hash) = (
        record_key(leaderboard, player),
        xxhash_rust::xxh3::xxh3_64(for_match.as_bytes()).to_le_bytes(),
    );
    let deadline = Instant::now() + presence.shared().read(|state, _| state.limits().home_wait);
    let (mut backoff, mut is_counted) = (RETRY_BACKOFF, false);
    while Instant::now() < deadline {
        let visible = presence.hget(leaderboard, player).await?;
        let record = presence.get(&key).await?;
        let (sum, recent) = match record
            .as_deref()
            .and_then(|record| record.as_chunks().0.split_first())
        {
            Some((sum, recent)) => (i64::from_le_bytes(*sum), recent),
            None => (visible.as_deref().map_or(Ok(0), parse_integer)?, &[][..]),
        };
        is_counted |= recent.contains(&match_hash);
        if is_counted {
            presence.hset(leaderboard, player, sum).await?;
            // If the record has changed in the meantime, this copy may have overwritten a newer
            // one, so retry.
            if presence
                .compare_and_set(&key, record.as_deref(), record.as_deref())
                .await?
            {
                return Ok(sum);
            }
        } else {
            let head = [
                sum.checked_add(points)
                    .ok_or(Error::Overflow)?
                    .to_le_bytes(),
                match_hash,
            ];
            let new: Vec<u8> = head
                .iter()
                .chain(recent.iter().take(MAX_REMEMBERED_MATCHES - 1))
                .flatten()
                .copied()
                .collect();
            is_counted = presence
                .compare_and_set(&key, record.as_deref(), Some(&new))
                .await?;
            if is_counted {
                continue;
            }
        }
        sleep(backoff.next_span()).await;
    }
    Err(if is_counted {
        Error::OutcomeUnknown
    } else {
        Error::TryAgain(TryAgain::Overloaded)
    })
}

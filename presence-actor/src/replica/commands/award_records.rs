//! Leaderboard award records, as seen by the commands that write a player's field directly.
//!
//! A record has its own copy of the player's total, from which the next award continues. So a write
//! to an existing field flags that total as outdated, and a write that recreates a deleted player
//! removes the record: nothing else would show that it belongs to the previous season.
//!
//! A deletion does not remove a total that another node writes concurrently. So deleting a
//! leaderboard also stores the time at which its season ended, which outdates all earlier records.

use headcount_cluster::WallMs;

use crate::format::dot::Owner;
use crate::format::encoding::award_record;
use crate::replica::Replica;
use crate::types::error::Result;
use crate::types::integer::parse_integer;

/// How long the end of a season is stored, and so how late a concurrent award may arrive.
const SEASON_END_TTL_MS: u64 = 24 * 3600 * 1000;

impl Replica {
    /// Writes an award's total to the player's field. Unlike `HSET`, it never changes the record.
    pub fn copy_award_total(&mut self, key: &[u8], pair: [&[u8]; 2], now: WallMs) -> Result<()> {
        self.check_key_and_memory(key)?;
        self.limits.check_values("hset", &pair)?;
        self.write_fields(Owner::SHARED, key, &pair, now)?;
        self.mark_sorted_set(key, now);
        Ok(())
    }

    /// Whether a string has values from concurrent writes, of which readers see only the last.
    pub fn has_concurrent_values(&self, key: &[u8]) -> bool {
        let key_state = self.keyspace.keys.get(key);
        key_state.is_some_and(|it| it.string().entries.len() > 1)
    }

    /// When a leaderboard was last deleted, if that was recently.
    pub fn season_end(&self, key: &[u8], now: WallMs) -> Option<WallMs> {
        let text = self.get(&award_record::season_end_key(key), now).ok()??;
        parse_integer(&text).ok()?.try_into().ok().map(WallMs)
    }

    /// Must be called before a command deletes a key, so that a peer that has the deletion also has
    /// its time. No limit applies to this write.
    #[inline]
    pub(super) fn end_season(&mut self, key: &[u8], now: WallMs) {
        if self.keyspace.may_have_award_records && self.has_recent_awards(key, now) {
            // It must exceed the time of every record so far, also within one millisecond.
            let end = self.season_end(key, now).unwrap_or(now).max(now).plus_ms(1);
            let key = award_record::season_end_key(key);
            let deadline = Some(now.plus_ms(SEASON_END_TTL_MS));
            self.write_value(
                Owner::SHARED,
                &key,
                end.0.to_string().as_bytes(),
                deadline,
                None,
                now,
            );
        }
    }

    /// Must be called before a key is restored, because a backup also has the season's records.
    pub(super) fn resume_season(&mut self, key: &[u8], now: WallMs) {
        if self.season_end(key, now).is_some() {
            self.remove_observed(&award_record::season_end_key(key), now);
        }
    }

    fn has_recent_awards(&self, key: &[u8], now: WallMs) -> bool {
        self.keyspace
            .keys
            .get(key)
            .is_some_and(|it| it.hash().is_some())
            && str::from_utf8(key).is_ok_and(|leaderboard| {
                let receipts = award_record::receipts_key(leaderboard);
                self.lookup(receipts.as_bytes(), now).is_some()
            })
    }

    /// Must be called before a command writes these fields.
    #[inline]
    pub(super) fn prepare_fields<'a>(
        &mut self,
        key: &[u8],
        fields: impl IntoIterator<Item = &'a [u8]>,
        now: WallMs,
    ) {
        self.remove_stale_mark(key, now);
        self.update_award_records(key, fields, now);
    }

    #[inline]
    pub(super) fn update_award_records<'a>(
        &mut self,
        key: &[u8],
        fields: impl IntoIterator<Item = &'a [u8]>,
        now: WallMs,
    ) {
        if self.keyspace.may_have_award_records {
            for field in fields {
                self.update_award_record(key, field, now);
            }
        }
    }

    fn update_award_record(&mut self, key: &[u8], field: &[u8], now: WallMs) {
        if let (Ok(leaderboard), Ok(player)) = (str::from_utf8(key), str::from_utf8(field))
            && let record_key = award_record::key(leaderboard, player).into_bytes()
            && let Ok(Some(record)) = self.get(&record_key, now)
            && award_record::is_copied(&record)
            && let Ok(exists) = self.hexists(key, field, now)
        {
            if !exists {
                self.remove_observed(&record_key, now);
            } else if let Some(flagged) = award_record::with_outdated_total(&record) {
                self.write_value(Owner::SHARED, &record_key, &flagged, None, None, now);
            }
        }
    }
}

//! Leaderboard award records, as seen by the commands that write a player's field directly.
//!
//! A record has its own copy of the player's total, from which the next award continues. So a write
//! to an existing field flags that total as outdated, and a write that recreates a deleted player
//! removes the record: nothing else would show that it belongs to the previous season.

use headcount_cluster::WallMs;

use super::Replica;
use crate::dot::Owner;
use crate::encoding::award_record;
use crate::error::Result;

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

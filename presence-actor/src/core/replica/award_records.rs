//! Leaderboard award records: a command that recreates a deleted player removes the old record.
//!
//! Awards recognize a deletion by the missing field. Once `HSET` or `ZADD` has written the field
//! again, nothing would show that the record's total belongs to the previous season.

use headcount_cluster::WallMs;

use super::Replica;
use crate::dot::Owner;
use crate::encoding::award_record;
use crate::error::Result;

impl Replica {
    /// Writes an award's total to the player's field. Unlike `HSET`, it never removes the record.
    pub fn copy_award_total(&mut self, key: &[u8], pair: [&[u8]; 2], now: WallMs) -> Result<()> {
        self.check_key_and_memory(key)?;
        self.limits.check_values("hset", &pair)?;
        self.write_fields(Owner::SHARED, key, &pair, now)?;
        self.mark_sorted_set(key, now);
        Ok(())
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
        if self.keyspace.may_have_award_records {
            for field in fields {
                self.remove_stale_award_record(key, field, now);
            }
        }
    }

    fn remove_stale_award_record(&mut self, key: &[u8], field: &[u8], now: WallMs) {
        if self.hexists(key, field, now) == Ok(false)
            && let (Ok(leaderboard), Ok(player)) = (str::from_utf8(key), str::from_utf8(field))
            && let record_key = award_record::key(leaderboard, player)
            && let Ok(Some(record)) = self.get(record_key.as_bytes(), now)
            && award_record::is_copied(&record)
        {
            self.remove_observed(record_key.as_bytes(), now);
        }
    }
}

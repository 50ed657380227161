//! Key lookup, the first step of every command: validates the key and finds its visible entries.

use headcount_cluster::WallMs;

use crate::replica::store::key_state::KeyState;
use crate::replica::{Freshness, Replica};
use crate::types::error::{Error, Result, TryAgain};
use crate::types::reply::Type;
use crate::types::reserved_keys::MemoryExemption;

impl Replica {
    #[inline]
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.closed {
            Err(Error::Closed)
        } else {
            Ok(())
        }
    }

    #[inline]
    pub(crate) fn check_key(&self, key: &[u8]) -> Result<()> {
        self.check_open()?;
        self.limits.check_key(key)
    }

    /// Checks the key of a command that may add data.
    #[inline(always)]
    #[allow(clippy::inline_always)] // a call costs 3 % of an `HSET`
    pub(in crate::replica) fn check_key_and_memory(&self, key: &[u8]) -> Result<()> {
        self.check_key(key)?;
        if MemoryExemption::Always.covers(key) {
            return Ok(());
        }
        self.check_memory()
    }

    /// Fails if writes that add data are refused, because memory or the voters' volumes are full.
    #[inline]
    pub fn check_memory(&self) -> Result<()> {
        if self.ignores_memory_limit {
            return Ok(());
        }
        self.check_memory_limit()?;
        let Some(node) = &self.disk_refusal else {
            return Ok(());
        };
        let node = node.whole().to_owned();
        Err(Error::DiskFull { node })
    }

    /// Like [`check_memory`](Self::check_memory), for what is never written to a disk.
    pub(crate) fn check_memory_limit(&self) -> Result<()> {
        let used = self.keyspace.ledger.bytes_with_indexes();
        let limit = self.limits.max_memory_bytes;
        if used > limit {
            return Err(Error::OutOfMemory { used, limit });
        }
        Ok(())
    }

    /// The key's entries and type, if the key is visible.
    #[inline]
    pub(crate) fn lookup(&self, key: &[u8], now: WallMs) -> Option<(&KeyState, Type)> {
        self.filter_live(self.keyspace.keys.get(key)?, now)
    }

    #[inline]
    pub(in crate::replica) fn filter_live<'a>(
        &self,
        key_state: &'a KeyState,
        now: WallMs,
    ) -> Option<(&'a KeyState, Type)> {
        if self.is_expired(key_state, now) {
            return None;
        }
        Some((key_state, key_state.visible_type(&self.origins)?))
    }

    /// The key's entries if they have the `needed` type, or `None` if the key does not exist.
    ///
    /// # Errors
    /// [`Error::WrongType`].
    #[inline]
    pub(crate) fn lookup_typed(
        &self,
        key: &[u8],
        needed: Type,
        now: WallMs,
    ) -> Result<Option<&KeyState>> {
        Self::check_type(self.lookup(key, now), key, needed)
    }

    /// Like [`lookup_typed`](Self::lookup_typed), for a key that was [purged](Self::purge_expired)
    /// if necessary and is about to be modified.
    #[inline]
    pub(in crate::replica) fn lookup_for_write(
        &self,
        key: &[u8],
        needed: Type,
        now: WallMs,
    ) -> Result<Option<&KeyState>> {
        let live = self
            .keyspace
            .keys
            .get_hinted(key)
            .and_then(|key_state| self.filter_live(key_state, now));
        Self::check_type(live, key, needed)
    }

    #[inline]
    fn check_type<'a>(
        live: Option<(&'a KeyState, Type)>,
        key: &[u8],
        needed: Type,
    ) -> Result<Option<&'a KeyState>> {
        match live {
            None => Ok(None),
            Some((key_state, found)) if key_state.is_stream(found) => {
                Err(Error::holds_stream(key, needed))
            }
            Some((key_state, found)) if found == needed => Ok(Some(key_state)),
            Some((_, found)) => Err(Error::WrongType {
                key: bytes::Bytes::copy_from_slice(key),
                found,
                needed,
            }),
        }
    }

    /// Corrects a leader's error for a stream, which the wire format reports as a list.
    pub(crate) fn name_stream_in(&self, error: Error) -> Error {
        if let Error::WrongType { key, found, needed } = &error
            && let Some(key_state) = self.keyspace.keys.get(key)
            && key_state.is_stream(*found)
        {
            return Error::holds_stream(key, *needed);
        }
        error
    }

    #[inline]
    pub(crate) fn is_expired(&self, key_state: &KeyState, now: WallMs) -> bool {
        self.needs_time()
            && key_state
                .deadline(&self.origins)
                .is_some_and(|deadline| deadline.at <= now)
    }

    /// Purges an expired key, or a deadline left without data by concurrent removals, before a
    /// write, so that the new data does not expire with the old. Also prepares the key's lookup for
    /// that write.
    pub(in crate::replica) fn purge_expired(&mut self, key: &[u8], now: WallMs) -> Result<()> {
        if (self.needs_time() || !self.keyspace.orphans.is_empty())
            && let Some(key_state) = self.keyspace.keys.get(key)
            && (self.is_expired(key_state, now) || key_state.is_orphan())
        {
            // The cluster may have extended the key's deadline, and purging would then delete a
            // live key.
            let may_be_renewed = match self.freshness {
                Freshness::Restored => true,
                Freshness::Minority => (key_state.deadline(&self.origins))
                    .is_some_and(|deadline| deadline.set_by != self.me && deadline.at <= now),
                Freshness::Incomplete | Freshness::Current => false,
            };
            if may_be_renewed {
                return Err(Error::TryAgain(TryAgain::StaleExpiry));
            }
            if key_state.is_orphan() {
                self.remove_observed(key, now);
            } else {
                self.remove_expired(key, now);
            }
        }
        self.keyspace.keys.lookup_for_write(key);
        Ok(())
    }
}

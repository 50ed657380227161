//! Key lookup, the first step of every command: validates the key and finds its visible entries.

use headcount_cluster::WallMs;

use super::{Currency, Replica};
use crate::error::{Error, Result, TryAgain};
use crate::reply::Type;
use crate::store::entry::Entry;

impl Replica {
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.closed { Err(Error::Closed) } else { Ok(()) }
    }

    pub(crate) fn check_key(&self, key: &[u8]) -> Result<()> {
        self.check_open()?;
        self.limits.check_key(key)
    }

    /// Checks the key of a command that may add data.
    pub(super) fn check_room(&self, key: &[u8]) -> Result<()> {
        self.check_key(key)?;
        // Exempt leases: without them all hosted actors would pause, and none could stop and free its snapshot.
        if key.starts_with(b"headcount:lease") {
            return Ok(());
        }
        let (used, limit) = (self.keyspace.ledger.bytes_with_indexes(), self.limits.max_memory_bytes);
        if used > limit { Err(Error::OutOfMemory { used, limit }) } else { Ok(()) }
    }

    /// The key's entries and type, if the key is visible.
    pub(crate) fn live(&self, key: &[u8], now: WallMs) -> Option<(&Entry, Type)> {
        self.if_live(self.keyspace.keys.get(key)?, now)
    }

    pub(super) fn if_live<'a>(&self, entry: &'a Entry, now: WallMs) -> Option<(&'a Entry, Type)> {
        if self.is_expired(entry, now) {
            return None;
        }
        Some((entry, entry.shape(&self.origins)?))
    }

    /// The key's entries if they have the `needed` type, or `None` if the key does not exist.
    ///
    /// # Errors
    /// [`Error::WrongType`].
    pub(crate) fn typed(&self, key: &[u8], needed: Type, now: WallMs) -> Result<Option<&Entry>> {
        Self::if_typed(self.live(key, now), key, needed)
    }

    /// Like [`typed`](Self::typed), for a key that was [purged](Self::bury) if necessary and is about to be modified.
    pub(super) fn aimed(&self, key: &[u8], needed: Type, now: WallMs) -> Result<Option<&Entry>> {
        let live = self.keyspace.keys.aimed(key).and_then(|entry| self.if_live(entry, now));
        Self::if_typed(live, key, needed)
    }

    fn if_typed<'a>(live: Option<(&'a Entry, Type)>, key: &[u8], needed: Type) -> Result<Option<&'a Entry>> {
        match live {
            None => Ok(None),
            Some((entry, found)) if found == needed => Ok(Some(entry)),
            Some((_, found)) => Err(Error::WrongType { key: bytes::Bytes::copy_from_slice(key), found, needed }),
        }
    }

    pub(crate) fn is_expired(&self, entry: &Entry, now: WallMs) -> bool {
        self.needs_time() && entry.deadline(&self.origins).is_some_and(|deadline| deadline.at <= now)
    }

    /// Purges an expired key, or a deadline left without data by concurrent removals, before a write, so that the new
    /// data does not expire with the old. Also prepares the key's lookup for that write.
    pub(super) fn bury(&mut self, key: &[u8], now: WallMs) -> Result<()> {
        if self.needs_time() || !self.keyspace.orphans.is_empty() {
            let is_past = |entry: &Entry| self.is_expired(entry, now) || entry.is_orphan();
            if self.keyspace.keys.get(key).is_some_and(is_past) {
                // The cluster may have extended the key's deadline, and purging would then delete a live key.
                if self.currency == Currency::Restored {
                    return Err(Error::TryAgain(TryAgain::NotReady));
                }
                self.remove_observed(key, now);
            }
        }
        self.keyspace.keys.aim(key);
        Ok(())
    }
}

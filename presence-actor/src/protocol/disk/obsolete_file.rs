//! Fencing of data files that predate the restore of a backup.
//!
//! A restore writes new entries. A file that missed it would add its old ones, and so double the
//! counters and lists. Each link therefore begins with the time of the sender's last restore. A node
//! that was not running then ignores all further frames, so no peer gets its data, and stops.

use headcount_cluster::WallMs;

use crate::format::dot::Owner;
use crate::protocol::State;
use crate::replica::Replica;
use crate::types::error::Result;
use crate::types::reserved_keys::RESTORED_KEY;

impl Replica {
    /// Records that a restore has changed the data.
    pub fn record_restore(&mut self, now: WallMs) -> Result<()> {
        let time = self
            .restored_at()
            .map_or(now.0, |last| now.0.max(last.0.saturating_add(1)));
        let text = time.to_string();
        self.beyond_memory_limit(|it| {
            it.set(Owner::SHARED, RESTORED_KEY, text.as_bytes(), None, now)
        })
    }

    pub(crate) fn restored_at(&self) -> Option<WallMs> {
        let value = self
            .keyspace
            .keys
            .get(RESTORED_KEY)?
            .string()
            .view(&self.origins)?;
        str::from_utf8(&value.as_bytes())
            .ok()?
            .parse()
            .ok()
            .map(WallMs)
    }
}

impl State {
    /// Whether this node must stop, because its file predates a restore.
    pub fn has_obsolete_file(&self) -> bool {
        self.disk.is_obsolete
    }

    pub(crate) fn handle_restored(&mut self, at: WallMs) {
        // The clock of a machine that has just booted may be behind.
        let was_off = |loaded_at| loaded_at > at || !self.readiness.is_ready();
        self.disk.is_obsolete |=
            self.restored_at() < Some(at) && self.disk.loaded_at.is_some_and(was_off);
    }
}

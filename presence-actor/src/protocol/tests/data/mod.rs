//! Commands on data, and how concurrent ones merge.

mod command_pairs;
mod commands;
mod conflicts;
mod expired_keys;
mod expiry;
mod inspect;
mod leaderless_expiry;
mod oracle;
mod overwrite;
mod ownership;
mod pitfalls;
mod rollback;
mod stale_deadlines;
mod stored_bytes;
mod surviving_writes;
pub(super) mod tombstones;
mod watching;

//! Snapshots and their copies.

mod backups;
pub(super) mod confirmed_saves;
pub(super) mod full_memory;
mod large_state;
mod replies;
mod results;
mod versions;

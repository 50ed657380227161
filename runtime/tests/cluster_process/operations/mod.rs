//! An operator's tasks: backups, shutdowns, upgrades and changes of the voters.

#[cfg(all(feature = "http", feature = "resp"))]
mod backups;
#[cfg(feature = "resp")]
mod files_at_start;
mod from_0_1;
mod full_shutdown;
mod last_node;
mod mixed_hosts;
mod survivors;
mod upgrade;
pub(crate) mod voters;

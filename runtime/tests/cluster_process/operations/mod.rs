//! An operator's tasks: deployments, backups, shutdowns, upgrades and changes of the voters.

#[cfg(all(feature = "http", feature = "resp"))]
mod backups;
#[cfg(all(feature = "http", feature = "resp"))]
mod deploy;
mod full_shutdown;
mod mixed_hosts;
mod old_releases;
mod upgrade;
mod voters;

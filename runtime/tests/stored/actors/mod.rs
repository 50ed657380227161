//! Hosted actors: claims, snapshots, seats and epochs.

mod deadlock;
mod discarded;
mod fencing;
mod partition;
mod plain_guild;
mod seats;
mod sleeping;
mod sleeping_guild;
mod versioned_guild;
mod versions;

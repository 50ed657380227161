//! Hosted actors, and the features built on them and on their leases.

#![allow(clippy::disallowed_methods)] // in a world, `rand` follows the seed

mod durable_rooms;
pub(crate) mod guild;
mod hosts;
mod instances;
mod leaderboards;
mod lock_isolation;
mod lock_partitions;
mod locks;
mod saves;
mod seasons;
mod split_brain;
pub(crate) mod tally;

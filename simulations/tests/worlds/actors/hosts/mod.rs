//! Hosts that come, go and fail.

mod deploys;
mod exits;
mod failover;
mod heals;
mod leases;
mod long_partitions;
mod regions;

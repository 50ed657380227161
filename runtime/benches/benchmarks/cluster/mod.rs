//! Benchmarks of the cluster itself: replication, size, failover and persistence.

pub(crate) mod atomic;
pub(crate) mod cluster_size;
pub(crate) mod deploy;
pub(crate) mod disk;
pub(crate) mod failover;
pub(crate) mod presence;
pub(crate) mod requests;

//! Joining, leaving and failing.

#[cfg(feature = "http")]
mod cluster_size;
mod containers;
pub(crate) mod faults;
#[cfg(target_os = "linux")]
mod firewall;
mod identity;
pub(crate) mod incompatible;
mod joining;
pub(crate) mod keys;
mod log;
#[cfg(feature = "resp")]
mod messages;
mod port_ranges;
mod restarts;

//! Monitoring: statistics, logs and the health of the port.

pub(crate) mod command_stats;
pub(crate) mod error_log;
pub(crate) mod latency;
pub(crate) mod outage;
pub(crate) mod port_health;
pub(crate) mod slowlog;

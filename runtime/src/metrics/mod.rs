//! Node metrics and their export.
//!
//! - `table`: the names of a node's counters and gauges, which `STATS` also uses
//! - `snapshot`: the current values of all metrics
//! - `prometheus`: the Prometheus text format; `facade`: export through the `metrics` crate

#[cfg(feature = "metrics")]
pub(crate) mod facade;
#[cfg(feature = "http")]
pub(crate) mod prometheus;
#[cfg(any(feature = "http", feature = "metrics"))]
mod snapshot;
pub(crate) mod table;

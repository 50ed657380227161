//! Node metrics and their export.
//!
//! - `metric_names`: the names of a node's counters and gauges, which `STATS` also uses
//! - `snapshot`: the current values of all counters and gauges; `latency`: the histograms
//! - `prometheus`: the Prometheus text format; `facade`: export through the `metrics` crate

#[cfg(feature = "metrics")]
pub(crate) mod facade;
#[cfg(any(feature = "http", feature = "metrics"))]
pub(crate) mod latency;
pub(crate) mod metric_names;
#[cfg(feature = "http")]
pub(crate) mod prometheus;
#[cfg(any(feature = "http", feature = "metrics"))]
mod snapshot;

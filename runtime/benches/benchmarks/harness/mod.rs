//! What the benchmarks share: measurement, and the processes that they start.

pub(crate) mod competitor;
pub(crate) mod measure;
pub(crate) mod process;
pub(crate) mod relay;
pub(crate) mod servers;

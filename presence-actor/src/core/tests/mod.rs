//! Tests of the core in worlds with manual time and a manual network.

mod again;
mod caps;
mod commands;
mod conflicts;
mod convergence;
mod direct;
mod disks;
mod far;
mod fleet;
mod forgetting;
mod garbage;
mod homed;
mod inspecting;
mod notices;
mod oracle;
mod ownership;
mod pairs;
mod parcels;
mod portions;
mod reach;
mod regressions;
mod slices;
mod tracking;
mod traps;
mod watching;
mod world;

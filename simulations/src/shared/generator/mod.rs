//! Plan generation: a seeded generator, a plan builder, client workloads and faults.
//!
//! A scenario defines its theme and generates the details with this module. All randomness comes
//! from the plan's seed through [`SeededRng`], so a seed produces the same plan with any version of
//! any dependency. Invariant: whatever was added to a builder, the finished plan is valid (its
//! steps are ordered, lie within the fault phase and refer to existing nodes).

mod builder;
pub(crate) mod fault_types;
mod faults;
mod handoffs;
mod operational_events;
mod rng;
mod workload;

pub use builder::PlanBuilder;
pub use fault_types::FaultType;
pub use faults::{FaultClass, FaultProfile};
pub use rng::SeededRng;
pub use workload::{Activity, Workload};

/// The prefix of the keys of atomic counters. Another one would change the run of every seed.
pub(crate) const ATOMIC_PREFIX: &str = "homed";

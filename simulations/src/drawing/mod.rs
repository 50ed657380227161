//! Plan generation: a seeded generator, a plan builder, client workloads and faults.
//!
//! A scenario defines its theme and generates the details with this module. All randomness comes from the plan's seed
//! through [`Dice`], so a seed produces the same plan with any version of any dependency. Invariant: whatever was added
//! to a builder, the finished plan is valid (its steps are ordered, lie within the fault phase and refer to existing
//! nodes).

mod dice;
mod draft;
mod faults;
mod handoffs;
mod operations;
mod workload;

pub use dice::Dice;
pub use draft::Draft;
pub use faults::{Trouble, Weather};
pub use workload::{Activity, Workload};

//! What a simulation does to a program's calls.
//!
//! A simulated call does only what its handle's contract permits. Handles from
//! [`AnyNode`](crate::AnyNode) also run on Redis, where every call waits, so they can be delayed and
//! can fail. The others promise that a write is applied at its first poll, and are only recorded.

pub(crate) use headcount_presence::simulation::current;
pub use headcount_presence::simulation::{Delay, FailedCall, Record, RecordKind, Simulator};

pub use crate::start::simulated::{StartNode, install, missing_settings};

//! What a simulation does to a program's calls.
//!
//! A simulated call does only what its handle's contract permits. Handles from
//! [`AnyNode`](crate::AnyNode) also run on Redis, where every call waits, so they can be delayed and
//! can fail. The others promise that a write is applied at its first poll, and are only recorded.

mod call;

pub use headcount_presence::simulation::{Delay, FailedCall, Record, RecordKind, Simulator};
pub(crate) use headcount_presence::simulation::{current, record};

pub(crate) use self::call::{Outcome, SimulatedCall, fail_in_outage};
pub use crate::start::simulated::{StartNode, install, missing_settings};

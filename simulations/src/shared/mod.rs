//! What both simulators use: fault plans, their generation and shrinking, seeded randomness, and the
//! bandwidth of machines.

pub(crate) mod bandwidth;
pub mod entropy;
pub mod generator;
pub(crate) mod html;
pub(crate) mod knobs;
pub mod plan;
pub mod shrinking;
pub mod stage;

//! What both simulators use: fault plans, their generation and shrinking, and seeded randomness.

pub mod entropy;
pub mod generator;
pub(crate) mod html;
pub(crate) mod knobs;
pub mod plan;
pub mod shrinking;
pub mod stage;

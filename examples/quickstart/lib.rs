//! The examples of the README, in a package of their own so that they need no web framework.
//!
//! - `hello`: two nodes share a lobby and a chat
//! - `seats`: testing your own server against crashes and partitions; it needs
//!   `--features simulations`
//! - `simulate`: runs the scripts in `examples/scripts/`, as `cargo simulate FILE`
//!
//! Run one with `cargo run -p headcount-quickstart --example hello`.

// Cargo looks for uses of a package's dependencies only here. The manifest says why these are needed.
#[cfg(feature = "simulations")]
use headcount_simulations as _;
use regex as _;

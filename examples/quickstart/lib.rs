//! The examples of the README, in a package of their own so that they need no web framework.
//!
//! - `hello`: two nodes share a lobby and a chat
//! - `seats`: testing your own server against crashes and partitions; it needs
//!   `--features simulations`
//! - `simulate`: runs the scripts in `examples/scripts/`, as `cargo simulate FILE`
//!
//! Run one with `cargo run -p headcount-quickstart --example hello`.

//! Tests of nodes that persist their data to a file.

mod fleet;
mod majority;
mod random;
mod restarts;
mod returning;

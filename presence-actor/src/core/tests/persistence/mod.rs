//! Tests of nodes that persist their data to a file.

mod cluster;
mod majority;
mod random;
mod rejoin;
mod restarts;
mod transactions;

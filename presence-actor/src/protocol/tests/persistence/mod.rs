//! Tests of nodes that persist their data to a file.

mod cluster;
mod full_restarts;
mod leaving_voters;
mod majority;
mod random;
mod rejoin;
mod restarts;
mod slow_disks;
mod transactions;

//! Nodes with files.

mod fleet;
mod random;
mod restarts;
mod returning;

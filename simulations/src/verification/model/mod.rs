//! Reference models of commands: on a single Redis server (`redis`), and merged by causal order
//! (`crdt`). The checkers compare a cluster with these models, so they are written for clarity and
//! share only the command parser with the code under test.

pub(crate) mod crdt;
pub(crate) mod glob;
pub(crate) mod redis;
mod removal;

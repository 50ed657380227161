//! Execution of commands: their context, transactions, blocking and pipelining.

pub(crate) mod blocking;
pub mod console;
pub(crate) mod context;
pub(crate) mod counter_pipeline;
pub(crate) mod flush;
pub(crate) mod rollback;
pub(crate) mod sorted_index;
pub(crate) mod transaction;
pub(crate) mod watch;

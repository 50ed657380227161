//! Platform services for the crates above: threads, timers, wakers, listeners, process limits and
//! text files.
//!
//! Unlike the rest of this crate, they are not confined to the node's thread.

pub mod executor;
pub mod open_files;
pub mod spawner;
pub mod sync_stream;
pub mod task_waker;
pub mod tcp;
pub mod text;

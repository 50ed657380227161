//! The API: the command trait, and the handles that implement it on any thread.

pub mod batch;
pub mod handle;
pub(crate) mod history;
pub(crate) mod immediate;
pub mod local;
pub mod parsed_command;
pub mod presence;
pub(crate) mod sorted_index;
pub mod tokenizer;
pub mod track;
pub mod watch;

//! The API: the command trait, and the handles that implement it on any thread.

pub mod batch;
pub mod handle;
pub(crate) mod history;
pub(crate) mod immediate;
#[doc(hidden)] // for rosters, channels and typed data
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc
)]
pub mod json;
pub mod local;
pub mod parsed_command;
pub mod presence;
#[doc(hidden)] // for the handles that a simulation decorates
#[allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc
)]
pub mod simulated_call;
pub(crate) mod sorted_index;
pub mod tokenizer;
pub mod track;
pub mod watch;

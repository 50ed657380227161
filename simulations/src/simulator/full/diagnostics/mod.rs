//! What a run records, and how a failure is reported.

pub(crate) mod call_log;
pub(crate) mod determinism;
pub(crate) mod failure;
pub(crate) mod failure_page;
pub(super) mod log_capture;
mod spans;
pub(crate) mod timeline;
pub mod trace;

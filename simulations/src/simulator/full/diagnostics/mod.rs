//! What a run records, and how a failure is reported.

pub(crate) mod determinism;
pub(crate) mod failure;
mod failure_page;
pub(super) mod log_capture;
mod spans;
pub(super) mod timeline;
pub mod trace;

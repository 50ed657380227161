//! Formats: everything that is sent on a link or written to a disk.
//!
//! Other releases read these types, so a change here needs a new protocol or file version.

pub(crate) mod atomic;
pub(crate) mod consensus;
pub(crate) mod dot;
pub(crate) mod dump;
pub(crate) mod element;
pub(crate) mod encoding;
pub(crate) mod journal;
pub(crate) mod op;
pub(crate) mod seats;
pub(crate) mod subscription_kind;
pub(crate) mod term_origin;
pub(crate) mod wire;

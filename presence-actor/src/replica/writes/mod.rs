//! The write path that all commands share, from the lookup of a key to the logged operation.

pub(crate) mod fence;
mod lookup;
pub(super) mod observe;
mod overwrite;
mod round;
pub(super) mod transaction;
pub(super) mod write;

//! The actor snapshots that a node stores as a backup node, and their encoding. `actors/backups/`
//! decides what is stored and for how long.

pub(crate) mod record;
pub(crate) mod store;

pub use self::store::{CopyStore, UnsavedCopies};

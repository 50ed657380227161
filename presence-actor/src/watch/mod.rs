//! Watching: streams of how keys change.
//!
//! What a change is, and how it is found, stands at `store/watches.rs`. Readers hide a key at its deadline by the
//! clock, without an operation. Watchers hear of it when the core is given the time: by the actor's tick, by the next
//! write, or, without an actor, by the [`Watch`] itself.

mod stream;
mod watching;

pub use self::stream::Watch;
pub use self::watching::Watching;
pub use crate::store::change::{Author, Change, ChangeKind, WatchEvent};

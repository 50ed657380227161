//! Watches: streams of key changes.
//!
//! `replica/store/watching/watches.rs` defines changes and detects them. An expired key is hidden from readers by
//! the clock, without an operation. Watchers are notified when the core is next given the time: by
//! the actor's tick, by the next write or, if there is no actor, by the [`Watch`] itself.

mod api;
mod stream;

pub use self::api::Watching;
pub use self::stream::Watch;
pub use crate::replica::store::watching::change::{Author, Change, ChangeKind, WatchEvent};

//! Tracking: which sessions are present under a topic, each with a meta, in the manner of Phoenix's Presence.
//!
//! Nothing here is replicated in a way of its own: sessions are rows (`presences/`). A row belongs to the handle's
//! session, or to the node when the handle has none, so that a crash hides it and Gone drops it as any owned row.
//! Several sessions under one key are several fields.
//!
//! A follower of a topic watches that key, but takes from a change only which row to look at. A diff is the difference
//! between the rows as they are now and as the last diff left them. So a slow reader gets fewer and larger diffs, and
//! misses no change.

mod diffs;
pub(crate) mod roster;
mod tracked;
mod tracking;

pub use self::diffs::PresenceDiffs;
pub use self::tracked::Tracked;
pub use self::tracking::Tracking;
pub use crate::presences::{Diff, PresenceRef, Presences, Present};

//! Presence tracking, modelled on Phoenix Presence: the sessions in a topic, each with metadata.
//!
//! Tracking has no replication of its own: each tracked session is an ephemeral entry
//! (`presences/`), owned by the handle's session or, without one, by the node. Like any such entry,
//! it is hidden while its node is Down and removed when the node is Gone. Several sessions under
//! one tracking key, such as a user id, are separate hash fields.
//!
//! A stream keeps a copy of a topic's sessions (`roster`) or of a prefix's `counts`, and reads again
//! what the core invalidates. An item compares that copy with its state at the previous item, so a
//! slow reader gets fewer, larger items and never a gap. The streams of one topic or prefix share
//! that work and its memory (`feed`). `queries` reads the core's index.

mod backlog;
mod changes;
mod counts;
mod diffs;
mod feed;
mod leave_delay;
mod queries;
pub(crate) mod roster;
mod tracked;
mod tracking;

pub use self::counts::CountUpdates;
pub use self::diffs::PresenceDiffs;
pub use self::tracked::{Tracked, TrackedEntry};
pub use self::tracking::Tracking;
pub use crate::replica::presences::{
    CountUpdate, Diff, PresenceCount, PresencePage, PresenceRef, Presences, Present,
};

//! Presence tracking, modelled on Phoenix Presence: the sessions in a topic, each with metadata.
//!
//! Tracking has no replication of its own: each tracked session is an ephemeral entry
//! (`presences/`), owned by the handle's session or, without one, by the node. Like any such entry,
//! it is hidden while its node is Down and removed when the node is Gone. Several sessions under
//! one tracking key, such as a user id, are separate hash fields.
//!
//! A diff stream watches the hash that stores the topic, but uses each change only to learn which
//! entry to read. A diff compares the current entries with those at the previous diff, so a slow
//! reader gets fewer, larger diffs and never a gap. The streams of one topic share that work and its
//! memory (`watched_topic`).

mod backlog;
mod diffs;
pub(crate) mod roster;
mod tracked;
mod tracking;
mod watched_topic;

pub use self::diffs::PresenceDiffs;
pub use self::tracked::Tracked;
pub use self::tracking::Tracking;
pub use crate::presences::{Diff, PresenceRef, Presences, Present};

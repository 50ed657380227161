//! Presence tracking, modelled on Phoenix Presence: the sessions in a topic, each with metadata.
//!
//! Tracking has no replication of its own: each tracked session is an ephemeral entry
//! (`presences/`), owned by the handle's session or, without one, by the node. Like any such entry,
//! it is hidden while its node is Down and removed when the node is Gone. Several sessions under
//! one tracking key, such as a user id, are separate hash fields.
//!
//! A stream keeps a copy of a topic's `sessions` or `players`, or of a prefix's `counts`, and reads again
//! what the core invalidates. An item compares that copy with its state at the previous item, so a
//! slow reader gets fewer, larger items and never a gap. The streams of one topic or prefix share
//! that work and its memory (`feed`). `queries` reads the core's index, and so does a
//! `follower` of some players.
//!
//! Rosters decide how a session ends (`departures`): it may `linger`, leave one of the `marks` for
//! offline events, or be ended by `kicks` and by later `visits`. Their tasks find the changed players
//! with a `field_watch`. The leader grants their `seats`, and `roster_info` is listed with their counts.
//! Another backend fills `copies` and a `count_copy`.

mod backlog;
mod changes;
mod copies;
mod count_copy;
mod counts;
mod departures;
mod diffs;
mod feed;
mod field_watch;
mod followed_topic;
mod follower;
mod follower_group;
mod kicks;
pub(crate) mod linger;
mod marks;
mod player_changes;
mod player_stream;
mod players;
mod queries;
mod roster_info;
mod seats;
pub(crate) mod sessions;
mod tracked;
mod tracking;
mod visits;

#[doc(hidden)] // for the Redis backend
pub use self::copies::{CopySource, Source};
#[doc(hidden)] // for the Redis backend
pub use self::count_copy::CountCopy;
pub use self::counts::CountUpdates;
#[doc(hidden)] // for rosters
pub use self::counts::ListingChanges;
#[doc(hidden)] // for rosters
pub use self::departures::Ending;
pub use self::diffs::PresenceDiffs;
#[doc(hidden)] // for rosters
pub use self::field_watch::{FieldWatch, LocalHash};
#[doc(hidden)] // for rosters
pub use self::follower::FollowedPlayers;
#[doc(hidden)] // for the npm package
pub use self::follower_group::{FollowerGroup, GroupChange, GroupUpdate};
#[doc(hidden)] // for rosters
pub use self::marks::{MarkedPlayer, MarkedRoster};
#[doc(hidden)] // for rosters
pub use self::player_changes::{PlayerChange, PlayerChanges};
#[doc(hidden)] // for rosters
pub use self::player_stream::{AllPlayers, LocalTopic};
#[doc(hidden)] // for rosters
pub use self::seats::LostSeat;
pub use self::tracked::{Tracked, TrackedEntry};
pub use self::tracking::Tracking;
#[doc(hidden)] // for rosters
pub use crate::replica::presences::Player;
pub use crate::replica::presences::{
    CountUpdate, Diff, PresenceCount, PresencePage, PresenceRef, Presences, Present,
};

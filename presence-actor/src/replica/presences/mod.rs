//! Storage format of tracked sessions and offline marks, their public types, and their index.
//!
//! A topic is a hash whose key is `headcount:presence:` followed by the topic's name, which may
//! contain any bytes. Each tracked session is one field: the 32 digits of its [`StoredRef`],
//! followed by the tracking key that the application gave it, such as a user id. The value is its
//! metadata. Keys that begin with `headcount:presence:` are reserved.

pub(crate) mod index;
mod json;
pub(crate) mod keys;
pub(crate) mod login;
pub(crate) mod mark;
pub(crate) mod player;
mod query_results;
mod reference;
mod reservations;
mod topic_copy;
mod types;
pub(crate) mod visit;

pub use self::player::Player;
pub use self::query_results::{CountUpdate, PresenceCount, PresencePage, TopicListing};
pub use self::reference::{PresenceRef, StoredRef};
pub use self::topic_copy::presences_from_fields;
pub(crate) use self::topic_copy::{SessionSource, TopicCopy};
pub use self::types::{Diff, Presences, Present};

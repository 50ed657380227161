//! How the sessions that are present under a topic stand in rows, and how they are read from there.
//!
//! A topic is a hash under the prefix `headcount:presence:` and the topic's name, which as the rest of the key may hold
//! any bytes. A tracked session is one field of it: the 32 digits of its [`PresenceRef`], then the key it is tracked
//! under; the value is its meta. Keys that begin with the prefix are reserved for this.

mod copied;
mod present;
pub(crate) mod rows;

pub(crate) use self::copied::Copied;
pub use self::present::{Diff, PresenceRef, Presences, Present};

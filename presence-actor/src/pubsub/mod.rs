//! Topics: subscriptions, and the way of a message to them.
//!
//! Interest (a node's number of subscribers to a topic or pattern) is known to every peer, so a publisher sends a
//! message once to each node that wants it and to no other; each node then fans out to its own subscribers. Interest
//! and messages travel in one order on a link: a peer that sees a message of a node has seen the
//! subscriptions that the node made before it.

pub mod direct;
pub(crate) mod glob;
pub(crate) mod interest;
pub(crate) mod listener;
mod mailbox;
pub(crate) mod message;
mod names;
mod patterns;
mod subscribers;
mod subscription;
pub(crate) mod topics;

pub use self::interest::Kind;
pub use self::mailbox::{Lossy, Mailbox};
pub use self::subscribers::Subscribers;
pub use self::subscription::{Event, Subscription};

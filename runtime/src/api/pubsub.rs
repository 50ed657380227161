//! Topics: messages from a publisher to the subscribers on all nodes.
//!
//! [`Presence::subscribe`](crate::Presence::subscribe) returns a [`Subscription`], which yields an
//! [`Event`] for each message that [`Presence::publish`](crate::Presence::publish) sends. A topic
//! with a [`History`] also stores its recent messages, so that a client that reconnects can resume
//! after a [`MessageId`]. [`history`](crate::history) has the typed form, which also works on Redis.

#[doc(inline)]
pub use headcount_presence::{
    Event, History, HistoryEvent, HistoryMessage, HistorySubscription, MessageId, Subscription,
};

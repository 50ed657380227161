//! The network and the clock that a node runs on.
//!
//! Only simulations and tests need this module:
//! [`NodeBuilder::start_on`](crate::node::NodeBuilder::start_on) starts a node in a [`World`] with
//! its own [`Network`] and [`WallClock`].

#[doc(inline)]
pub use headcount_cluster::net::{Datagrams, Listener, Stream};
#[doc(inline)]
pub use headcount_cluster::{Network, WallClock, WallMs, World};

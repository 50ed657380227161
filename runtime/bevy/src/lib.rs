//! A Bevy plugin that embeds a [`headcount`] node.
//!
//! Players, subscriptions and calls are components, so each ends when its entity is despawned.
//! What they receive is written as Bevy messages in `PreUpdate`.
//!
//! | component | created by | messages |
//! |---|---|---|
//! | [`TrackedPlayer`] | [`Headcount::track`] | |
//! | [`PresenceWatch`] | [`Headcount::watch_presences`] | [`PlayerJoined`], [`PlayerUpdated`], [`PlayerLeft`] |
//! | [`Subscribed`] | [`Headcount::subscribe`], [`Headcount::psubscribe`] | [`TopicMessage`], [`TopicGap`] |
//! | [`Pending`] | [`Pending::new`] | [`CallFinished`] |
//!
//! An entity has at most one component of a type, so use child entities for several topics or
//! calls. [`MemberChanged`] reports changes of the cluster, and `node().members().current()` lists
//! its current members.
//!
//! ```
//! use bevy_app::{App, Startup, Update};
//! use bevy_ecs::prelude::*;
//! use headcount::Node;
//! use headcount_bevy::{Headcount, HeadcountPlugin, PlayerJoined};
//!
//! fn enter(mut commands: Commands, headcount: Res<Headcount>) -> Result {
//!     commands.spawn(headcount.watch_presences("lobby")?);
//!     commands.spawn(headcount.track("lobby", "alice", "level 7")?);
//!     Ok(())
//! }
//!
//! fn greet(mut joins: MessageReader<PlayerJoined>) {
//!     joins.read().for_each(|join| println!("{:?} joined", join.key));
//! }
//!
//! App::new()
//!     .add_plugins(HeadcountPlugin::start(Node::builder("game-1").listen("127.0.0.1:0"))?)
//!     .add_systems(Startup, enter)
//!     .add_systems(Update, greet)
//!     .run();
//! # Ok::<(), headcount::NodeError>(())
//! ```

#![allow(clippy::needless_pass_by_value)] // systems take their parameters by value

mod calls;
mod messages;
mod plugin;
mod presence;

pub use calls::{Output, Pending};
pub use messages::{
    CallFinished, MemberChanged, PlayerJoined, PlayerLeft, PlayerUpdated, TopicGap, TopicMessage,
};
pub use plugin::{HeadcountPlugin, HeadcountSystems};
pub use presence::{Headcount, PresenceWatch, Subscribed, TrackedPlayer};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/setup/bevy.md")]
struct Manual;

//! Presence tracking: who is in a lobby or room, across all nodes.
//!
//! [`track`](Tracking::track) marks a player as present until the returned guard is dropped.
//! [`watch_presences`](Tracking::watch_presences) streams the joins and leaves on any node.
//!
//! ```
//! use headcount::Tracking;
//! use headcount::presence::LocalPresence;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let presence = LocalPresence::new();
//! let seat = presence.track("room:1", "alice", "level 7").await?;
//! let mut room = presence.watch_presences("room:1").await?;
//! assert_eq!(room.recv().await.expect("the node runs").arrived, ["alice"]);
//!
//! drop(seat);
//! assert_eq!(room.recv().await.expect("the node runs").gone, ["alice"]);
//! # Ok(())
//! # }
//! ```

#[doc(inline)]
pub use headcount_presence::{
    CountUpdate, CountUpdates, Diff, PresenceCount, PresenceDiffs, PresencePage, PresenceRef,
    Presences, Present, Tracked, Tracking,
};

//! Rosters: who is online, or in a room, across all servers.
//!
//! A [`Roster`] is a [tracked topic](crate::tracking) whose keys are strings and whose metadata is
//! plain JSON, so Node.js, C# and Redis clients see the same players. A *player* is a key, and has
//! one *session* for each call of [`track`](Roster::track), such as one for each browser tab.
//!
//! ```
//! use headcount::Node;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Player {
//!     level: u32,
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
//! let lobby = node.roster::<Player>("lobby");
//! let alice = lobby.track("alice", &Player { level: 7 }).await?; // until it is dropped
//!
//! let mut friends = lobby.follow(["alice", "bob"]).await?;
//! assert_eq!(friends.recv().await.expect("the node runs").arrived, ["alice"]);
//!
//! alice.update(&Player { level: 8 }).await?;
//! let update = friends.recv().await.expect("the node runs");
//! assert_eq!(update.players["alice"][0].meta.as_ref().map(|it| it.level), Some(8));
//!
//! drop(alice);
//! assert_eq!(friends.recv().await.expect("the node runs").gone, ["alice"]);
//! # node.leave().await;
//! # Ok(())
//! # }
//! ```

#[doc(hidden)] // for the npm package
pub use headcount_presence::api::track::{FollowerGroup, GroupUpdate};
pub use headcount_presence::internal::Cause;
pub use headcount_rosters::{
    Follower, Guard, JsonUpdate, List, Listing, ListingPage, ListingUpdate, ListingUpdates,
    OfflineEvent, OfflineEvents, Page, Roster, Rosters, Session, Update, Updates,
};

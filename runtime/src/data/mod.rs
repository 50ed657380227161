//! Typed shared data: a [`Set`], a [`Hash`](struct@Hash) and a [`Counter`].
//!
//! Each method is one command of [`Presence`](crate::Presence) on the key with that name, so Node.js
//! and Redis clients share the data. Members and fields are plain text, through `Display` and `FromStr`,
//! and a hash's values are JSON. Entries are shared: they outlive the node that wrote them.
//!
//! In a cluster, reads are local, and concurrent writes merge: an addition wins over a removal, a
//! field keeps its later value, and increments sum. On Redis, each call is a round trip.
//!
//! Every method can fail with the errors of its command, such as [`Error::WrongType`].
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
//!
//! let friends = node.set::<String>("friends:alice");
//! friends.add("bob").await?;
//! assert!(friends.contains("bob").await?);
//!
//! let scores = node.hash::<u64, i64>("scores");
//! scores.increment(&42, 10).await?;
//! assert_eq!(scores.get(&42).await?, Some(10));
//!
//! assert_eq!(node.counter("games").add(1).await?, 1);
//! # node.leave().await;
//! # Ok(())
//! # }
//! ```

#![allow(clippy::missing_errors_doc)] // the module's documentation has them

mod counter;
mod hash;
mod set;

use std::fmt::{self, Display};
use std::str::FromStr;
use std::sync::Arc;

use headcount_presence::api::json::Codec;
use headcount_presence::{Error, Presence as _, Result};

pub use self::counter::Counter;
pub use self::hash::Hash;
pub use self::set::Set;
use crate::any_presence::AnyPresence;

/// A key, and the handle through which it is read and written.
#[derive(Clone)]
pub(crate) struct Key {
    presence: AnyPresence,
    codec: Arc<Codec>,
    name: Arc<str>,
}

impl Key {
    pub(crate) fn new(presence: AnyPresence, codec: &Arc<Codec>, name: &str) -> Self {
        Self {
            presence,
            codec: Arc::clone(codec),
            name: name.into(),
        }
    }

    async fn clear(&self) -> Result<()> {
        self.presence.del(&*self.name).await.map(drop)
    }

    /// Returns an entry of a listing, or warns that it is skipped.
    fn listed<T>(&self, entry: Option<T>) -> Option<T> {
        if entry.is_none() {
            self.codec.warn_of_skipped_entry::<T>(&self.name);
        }
        entry
    }

    fn undecodable<T>(&self) -> Error {
        Error::Undecodable {
            key: self.name.to_string().into(),
            expected: std::any::type_name::<T>(),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.name, f)
    }
}

/// Text that would print differently, such as `042`, is refused, because no call could name it.
fn parse_text<T: FromStr + Display>(bytes: &[u8]) -> Option<T> {
    let text = str::from_utf8(bytes).ok()?;
    text.parse().ok().filter(|it: &T| it.to_string() == text)
}

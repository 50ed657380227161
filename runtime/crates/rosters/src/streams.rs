//! A roster's streams of updates: of all players, or of the followed ones.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_presence::Result;
use headcount_presence::api::track::{AllPlayers, FollowedPlayers};
use serde::de::DeserializeOwned;

use super::json_update::JsonUpdate;
use super::results::{Decoding, Update};

/// All players of a roster: a stream of [`Update`]s, which ends with the node.
///
/// The first update is available immediately, and may be empty. A slow reader gets fewer, larger
/// updates and never a gap. While Redis is unreachable the stream is silent, and then reports what
/// has changed.
pub struct Updates<M> {
    players: AllPlayers,
    decoding: Decoding<M>,
}

/// Some players of a roster: a stream like [`Updates`], whose players can be added and removed.
pub struct Follower<M> {
    players: FollowedPlayers,
    decoding: Decoding<M>,
}

impl<M> Follower<M> {
    /// Follows one more player. If they are there, the next update has them in `arrived`.
    ///
    /// # Errors
    /// [`Error::TooLarge`](headcount_presence::Error::TooLarge), [`Error::OutOfMemory`](headcount_presence::Error::OutOfMemory),
    /// [`Error::Closed`](headcount_presence::Error::Closed).
    pub fn add(&mut self, key: impl AsRef<str>) -> Result<()> {
        self.players.add(key.as_ref().as_bytes())
    }

    /// Stops following a player. If they are listed, the next update has them in `gone`.
    pub fn remove(&mut self, key: impl AsRef<str>) {
        self.players.remove(key.as_ref().as_bytes());
    }
}

macro_rules! stream_of_updates {
    ($name:ident, $players:ty) => {
        impl<M> $name<M> {
            pub(crate) fn new(players: $players, decoding: Decoding<M>) -> Self {
                Self { players, decoding }
            }

            /// Like [`recv`](Self::recv), for a server that only forwards the update. It decodes no
            /// metadata. Both calls take their updates from the same sequence.
            pub async fn recv_json(&mut self) -> Option<JsonUpdate> {
                let changes = poll_fn(|context| self.players.poll_next(context)).await?;
                Some(self.decoding.json_update(changes))
            }
        }

        impl<M: DeserializeOwned> $name<M> {
            /// Receives the next update, or `None` once the node has stopped. Cancel safe: dropping
            /// the future loses no update.
            pub async fn recv(&mut self) -> Option<Update<M>> {
                self.next().await
            }

            /// Like [`recv`](Self::recv), but never waits.
            ///
            /// # Errors
            /// `Empty` if nothing has changed, and `Disconnected` once the stream has ended.
            pub fn try_recv(&mut self) -> Result<Update<M>, TryRecvError> {
                executor::try_recv(self)
            }
        }

        impl<M: DeserializeOwned> Stream for $name<M> {
            type Item = Update<M>;

            fn poll_next(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<Option<Update<M>>> {
                let Self { players, decoding } = self.get_mut();
                let changes = ready!(players.poll_next(context));
                Poll::Ready(changes.map(|changes| decoding.update(&changes)))
            }
        }

        impl<M> fmt::Debug for $name<M> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let name = &self.decoding.name;
                f.debug_tuple(stringify!($name)).field(name).finish()
            }
        }
    };
}

stream_of_updates!(Updates, AllPlayers);
stream_of_updates!(Follower, FollowedPlayers);

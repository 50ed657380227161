//! What a game builds on: hosted actors, rankings and locks.

use headcount_presence::Error;

use super::Node;
use crate::actors::{Actors, Hosted};
use crate::lock::Lock;
use crate::ranking::Ranking;

impl Node {
    /// The actors of a kind, on all nodes. `kind` is the name by which all nodes know the type.
    pub fn actors<A: Hosted>(&self, kind: impl AsRef<str>) -> Actors<A> {
        Actors::new(&self.site, kind.as_ref())
    }

    /// The ranking of the hash with this key. The first call sorts all its fields, so keep the result. Needs a tokio
    /// runtime, on which it follows the hash.
    ///
    /// # Errors
    /// [`Error::WrongType`], and those of [`watch`](headcount_presence::Watching::watch).
    pub async fn ranking(&self, key: impl AsRef<str>) -> Result<Ranking, Error> {
        Ranking::open(&self.site, key.as_ref()).await
    }

    /// Waits for a lock of the whole fleet. It opens when it is dropped, or when this node is gone. Callers that wait
    /// get it in no fixed order.
    ///
    /// # Errors
    /// [`Error::Closed`], [`Error::TooLarge`], [`Error::OutOfMemory`].
    pub async fn lock(&self, name: impl AsRef<str>) -> Result<Lock, Error> {
        Lock::wait_for(&self.site, name.as_ref()).await
    }

    /// As [`lock`](Self::lock), but `None` when another caller holds it, or has dropped it a moment ago.
    ///
    /// # Errors
    /// Those of [`set_nx`](headcount_presence::Presence::set_nx); the caller does not hold the lock.
    pub async fn try_lock(&self, name: impl AsRef<str>) -> Result<Option<Lock>, Error> {
        Lock::try_for(&self.site, name.as_ref()).await
    }
}

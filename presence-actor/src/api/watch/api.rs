//! The key watching API.
//!
//! It is separate from [`Presence`](crate::Presence) because the Redis backend cannot implement it:
//! a Redis server reports neither the old value nor the author of a change, nor the removal of a
//! failed node's entries. A `Watching` bound therefore states that the code needs a node.

use std::future::Future;
use std::sync::Arc;

use super::stream::Watch;
use crate::api::handle::early_calls::{copy, wait_if_early};
use crate::api::handle::{ClusterPresence, HasHandle};
use crate::replica::store::watching::watches::{Isolation, Selector};
use crate::types::args::Arg;
use crate::types::error::Result;

/// Watching keys, for handles of a node and of [`LocalPresence`](crate::LocalPresence). Each method
/// [waits until the node is ready](crate::Presence#before-the-node-is-ready).
///
/// ```
/// # use headcount_presence as headcount;
/// use headcount::{ChangeKind, LocalPresence, Presence, WatchEvent, Watching};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let presence = LocalPresence::new();
/// let mut lobby = presence.watch("lobby").await?;
/// presence.sadd("lobby", "alice").await?;
/// let Some(WatchEvent::Change(change)) = lobby.recv().await else { panic!("alice has come") };
/// assert_eq!(change.kind, ChangeKind::Added);
/// assert_eq!(change.field.as_deref(), Some(&b"alice"[..]));
/// # Ok::<(), headcount_presence::Error>(())
/// # }).unwrap();
/// ```
pub trait Watching: HasHandle {
    /// Watches a key, which need not exist. The stream yields all subsequent changes, made on any
    /// node.
    ///
    /// # Errors
    /// [`Error::TooLarge`](crate::Error::TooLarge) for the key,
    /// [`Error::TooMany`](crate::Error::TooMany) watches, [`Error::Closed`](crate::Error::Closed).
    fn watch(&self, key: impl Arg) -> impl Future<Output = Result<Watch>> + Send {
        async move {
            wait_if_early!(self, watch(copy(&key)));
            start(self, Selector::Key(key.arg_bytes().into()))
        }
    }

    /// Watches all keys that begin with `prefix`, including keys created later. An empty prefix
    /// watches every key.
    ///
    /// # Errors
    /// As [`watch`](Self::watch).
    fn watch_prefix(&self, prefix: impl Arg) -> impl Future<Output = Result<Watch>> + Send {
        async move {
            wait_if_early!(self, watch_prefix(copy(&prefix)));
            start(self, Selector::Prefix(prefix.arg_bytes().into()))
        }
    }
}

impl<T: HasHandle> Watching for T {}

/// Watches with a custom queue length, for internal users to which a gap costs much more than a
/// long queue.
#[doc(hidden)]
impl ClusterPresence {
    pub fn watch_with_queue(&self, key: &[u8], queue: usize) -> Result<Watch> {
        self.watch_with_isolation(key, queue, Isolation::Committed)
    }

    pub fn watch_with_isolation(
        &self,
        key: &[u8],
        queue: usize,
        isolation: Isolation,
    ) -> Result<Watch> {
        self.start_with_queue(Selector::Key(key.into()), queue, isolation)
    }

    pub fn watch_prefix_with_queue(&self, prefix: &[u8], queue: usize) -> Result<Watch> {
        self.start_with_queue(Selector::Prefix(prefix.into()), queue, Isolation::Committed)
    }

    fn start_with_queue(
        &self,
        selector: Selector,
        queue: usize,
        isolation: Isolation,
    ) -> Result<Watch> {
        let (id, mailbox) = self.shared().write(|state, now| {
            state
                .replica
                .watch_with_queue(&selector, queue, isolation, now)
        })?;
        Ok(Watch::new(
            selector,
            id,
            mailbox,
            Arc::downgrade(self.shared()),
        ))
    }
}

fn start(presence: &impl HasHandle, selector: Selector) -> Result<Watch> {
    let shared = presence.handle().shared();
    let (id, mailbox) = shared.write(|state, now| state.replica.watch(&selector, now))?;
    Ok(Watch::new(selector, id, mailbox, Arc::downgrade(shared)))
}

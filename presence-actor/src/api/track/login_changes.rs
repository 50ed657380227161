//! The accounts whose logins may have changed.
//!
//! Unlike a watch of their prefix, this needs no before-images, so a crashed node's logins are
//! reported in slices.

use std::future::poll_fn;
use std::sync::{Arc, Weak};

use crate::api::handle::{ClusterPresence, Shared};
use crate::collections::blob::Blob;
use crate::replica::store::watching::presence_watches::{
    Invalidation, Invalidations, PresenceSelector,
};
use crate::types::error::Result;

/// A node has one reader of logins. A new one replaces the old.
#[derive(Debug)]
pub struct LoginChanges {
    shared: Weak<Shared>,
    queue: Invalidations,
}

impl LoginChanges {
    /// # Errors
    /// As [`watch`](crate::Watching::watch).
    pub fn open(presence: &ClusterPresence) -> Result<Self> {
        let shared = presence.shared();
        let logins = PresenceSelector::Logins;
        Ok(Self {
            queue: shared.write(|state, _| state.replica.watch_presences(&logins))?,
            shared: Arc::downgrade(shared),
        })
    }

    /// Calls `notify` with each account, or with `None` if any may have changed, until the node stops.
    pub async fn for_each(self, mut notify: impl FnMut(Option<&Blob>)) {
        while let Some(invalidation) = poll_fn(|context| self.queue.poll_next(context)).await {
            match invalidation {
                Invalidation::One(account) => notify(Some(&account)),
                Invalidation::All => notify(None),
            }
        }
    }
}

impl Drop for LoginChanges {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            let logins = PresenceSelector::Logins;
            shared.write(|state, _| state.replica.unwatch_presences(&logins, &self.queue));
        }
    }
}

//! Handles. Each one determines the owner and the acknowledgement level of its writes.
//!
//! `shared` has the state lock, `commands` the public methods, and `homed` the waits for atomic commands.

mod commands;
mod homed;
mod shared;

use std::fmt;
use std::sync::{Arc, Weak};

use headcount_cluster::WallMs;

pub use self::shared::{Sending, Shared};
use crate::ack::AckWithin;
use crate::core::{Replica, State};
use crate::dot::Owner;
use crate::error::{Error, Result};
use crate::pubsub::Subscription;
use crate::pubsub::interest::Kind;
use crate::pubsub::topics::Family;

/// The owner of a handle's writes, and the handle ID of its subscriptions.
struct Scope {
    owner: Owner,
    family: Family,
    shared: Arc<Shared>,
}

impl Scope {
    fn new(shared: &Arc<Shared>, owner: impl FnOnce(&mut State) -> Owner) -> Arc<Self> {
        let (owner, family) = shared.write(|state, _| (owner(state), state.open_family()));
        Arc::new(Self { owner, family, shared: Arc::clone(shared) })
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        if self.owner != Owner::SHARED && self.owner != Owner::NODE {
            self.shared.write(|state, now| state.end_session(self.owner, now));
        }
    }
}

/// A handle to a node's data and topics. Its methods are those of [`Presence`](crate::Presence),
/// [`Watching`](crate::Watching) and [`Tracking`](crate::Tracking).
///
/// Clones are cheap, and any thread may use them. A node's first handle comes from its `presence()`.
#[derive(Clone)]
pub struct ClusterPresence {
    scope: Arc<Scope>,
    within: AckWithin,
    /// Whether increments are atomic commands, executed on the key's home node.
    homed: bool,
}

impl fmt::Debug for ClusterPresence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterPresence").field("owner", &self.scope.owner).finish_non_exhaustive()
    }
}

impl ClusterPresence {
    /// A handle whose entries are shared.
    #[doc(hidden)]
    pub fn new(shared: &Arc<Shared>) -> Self {
        Self { scope: Scope::new(shared, |_| Owner::SHARED), within: AckWithin::default(), homed: false }
    }

    /// The shared state that this handle accesses.
    #[doc(hidden)]
    pub fn shared(&self) -> &Arc<Shared> {
        &self.scope.shared
    }
}

/// A type that wraps a [`ClusterPresence`].
#[doc(hidden)]
pub trait HasHandle: Clone + Send + Sync + 'static {
    /// The handle.
    fn handle(&self) -> &ClusterPresence;

    /// Returns a value of the same type that wraps `handle`.
    #[must_use]
    fn with_handle(&self, handle: ClusterPresence) -> Self;
}

impl HasHandle for ClusterPresence {
    fn handle(&self) -> &ClusterPresence {
        self
    }

    fn with_handle(&self, handle: ClusterPresence) -> Self {
        handle
    }
}

/// The result of a write, and the confirmations that it requires.
pub(crate) struct Written<R> {
    pub(crate) value: R,
    wanted: usize,
    seq: u64,
}

impl ClusterPresence {
    pub(crate) fn read<R>(&self, read: impl FnOnce(&State, WallMs) -> R) -> R {
        self.scope.shared.read(read)
    }

    pub(crate) fn write<R>(&self, write: impl FnOnce(&mut State, Owner, WallMs) -> R) -> R {
        self.scope.shared.write(|state, now| write(state, self.scope.owner, now))
    }

    /// Writes, and notes how many peers must confirm the write.
    pub(crate) fn begin<R>(&self, write: impl FnOnce(&mut Replica, Owner, WallMs) -> Result<R>) -> Result<Written<R>> {
        self.write(|state, owner, now| {
            let wanted = state.peers_needed(self.within.ack)?;
            let value = write(&mut state.replica, owner, now)?;
            if wanted > 0 {
                state.await_confirmations();
            }
            Ok(Written { value, wanted, seq: state.written() })
        })
    }

    /// Waits until a write is confirmed as the handle demands.
    pub(crate) async fn confirm<R>(&self, written: Result<Written<R>>) -> Result<R> {
        let Written { value, wanted, seq } = written?;
        if wanted > 0 {
            // Boxed, so that the future of a write that waits for nobody is small.
            Box::pin(self.wait_for(wanted, seq)).await?;
        }
        Ok(value)
    }

    /// Waits until `wanted` peers have applied this node's operations up to `seq`.
    async fn wait_for(&self, wanted: usize, seq: u64) -> Result<()> {
        let confirmed = |state: &State| state.peers_that_confirmed(seq);
        let reached = self.scope.shared.wait_for_peers(self.within.timeout, wanted, confirmed).await;
        reached.map_err(|confirmed| Error::NotConfirmed { confirmed, wanted })
    }

    fn scoped(&self, owner: impl FnOnce(&mut State) -> Owner) -> Self {
        Self { scope: Scope::new(&self.scope.shared, owner), ..self.clone() }
    }

    async fn subscribe_to(&self, kind: Kind, name: &[u8]) -> Result<Subscription> {
        let family = self.scope.family;
        let (id, mailbox, version) = self.write(|state, owner, _| state.subscribe(kind, name, family, owner))?;
        let (shared, topic): (Weak<Shared>, Box<[u8]>) = (Arc::downgrade(&self.scope.shared), name.into());
        let subscription = Subscription::new(mailbox, move || {
            if let Some(shared) = shared.upgrade() {
                shared.write(|state, _| state.unsubscribe(kind, &topic, id));
            }
        });
        let wait = self.read(|state, _| state.limits().subscribe_wait);
        if !self.scope.shared.wait_until(wait, |state| state.interest_noted() >= version).await {
            tracing::debug!(version, "not every peer confirmed a subscription in time");
        }
        Ok(subscription)
    }
}

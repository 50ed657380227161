//! Handles, through which callers run commands. Each handle determines the owner and the
//! acknowledgement level of its writes.
//!
//! `shared` has the state lock, `loop_priority` its priority for game loops, `bursts` the choice of
//! the thread that sends, `commands` the public methods, `atomic` the waits for atomic commands, and
//! `peer_wait` those for subscriptions. Calls before readiness wait in the `ready_gate`, and
//! `early_calls` has their callers' side. Writers that outrun the peers wait in the `write_gate`.

mod ack_waiters;
mod atomic;
mod bursts;
mod commands;
pub(crate) mod early_calls;
mod loop_priority;
mod peer_wait;
mod ready_gate;
mod shared;
mod write_gate;

use std::fmt;
use std::sync::{Arc, Weak};

use headcount_cluster::WallMs;

pub use self::atomic::{AtomicCall, CallGuard};
pub use self::peer_wait::PeerWait;
pub use self::ready_gate::Access;
pub use self::shared::{SendGuard, Shared};
use crate::api::batch::Writer;
use crate::format::dot::Owner;
use crate::format::subscription_kind::SubscriptionKind;
use crate::protocol::{Replica, State};
use crate::pubsub::message::{self, MIN_SHARED_BYTES};
use crate::pubsub::subscription_registry::HandleId;
use crate::pubsub::{Delivery, Reader, Subscription};
use crate::types::ack::AckPolicy;
use crate::types::error::{Error, Result};

/// The owner of a handle's writes, and the handle ID of its subscriptions.
struct HandleScope {
    owner: Owner,
    handle_id: HandleId,
    shared: Arc<Shared>,
}

impl HandleScope {
    fn new(shared: &Arc<Shared>, owner: impl FnOnce(&mut State) -> Owner) -> Arc<Self> {
        let (owner, handle_id) =
            shared.write(|state, _| (owner(state), state.pubsub.new_handle_id()));
        Arc::new(Self {
            owner,
            handle_id,
            shared: Arc::clone(shared),
        })
    }
}

impl Drop for HandleScope {
    fn drop(&mut self) {
        if self.owner != Owner::SHARED && self.owner != Owner::NODE {
            self.shared
                .write(|state, now| state.end_session(self.owner, now));
        }
    }
}

/// A handle to a node's data and topics. Its methods are those of [`Presence`](crate::Presence),
/// [`Watching`](crate::Watching) and [`Tracking`](crate::Tracking).
///
/// Clones are cheap, and any thread may use them. A node's first handle comes from its
/// `presence()`.
#[derive(Clone)]
pub struct ClusterPresence {
    scope: Arc<HandleScope>,
    /// `None` for the default. It is not stored inline, because each player's guard has a handle.
    ack_policy: Option<Arc<AckPolicy>>,
    /// Whether increments are atomic commands, executed on the leader.
    is_atomic: bool,
    /// False for headcount's own calls, which do not wait at the write gate either.
    waits_for_ready: bool,
}

impl fmt::Debug for ClusterPresence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterPresence")
            .field("owner", &self.scope.owner)
            .finish_non_exhaustive()
    }
}

impl ClusterPresence {
    /// A handle whose entries are shared.
    #[doc(hidden)]
    pub fn new(shared: &Arc<Shared>) -> Self {
        Self {
            scope: HandleScope::new(shared, |_| Owner::SHARED),
            ack_policy: None,
            is_atomic: false,
            waits_for_ready: true,
        }
    }

    /// A handle that writes as a Redis client does, for simulations. Dropping it is like `QUIT`.
    #[doc(hidden)]
    #[must_use]
    pub fn client_session(&self) -> Self {
        self.with_new_scope(|state| state.replica.open_client_session().owner())
    }

    /// Runs a batch of commands under the state lock. The closure gets this handle's owner.
    #[doc(hidden)]
    pub fn batch<R>(&self, batch: impl FnOnce(&mut Writer<'_>, Owner) -> R) -> R {
        self.shared()
            .batch(|writer| batch(writer, self.scope.owner))
    }

    /// Runs a batch, and waits for as many peers as this handle demands.
    #[doc(hidden)]
    pub async fn batch_confirmed<R>(
        &self,
        batch: impl FnOnce(&mut Writer<'_>) -> Result<R>,
    ) -> Result<R> {
        let written = self.begin_state_write(|state, _, now| batch(&mut Writer::new(state, now)));
        self.confirm(written).await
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
pub(crate) struct PendingWrite<R> {
    pub(crate) value: R,
    wanted: usize,
    seq: u64,
}

impl ClusterPresence {
    #[inline]
    fn ack_policy(&self) -> AckPolicy {
        self.ack_policy.as_deref().copied().unwrap_or_default()
    }

    #[inline]
    pub(crate) fn read<R>(&self, read: impl FnOnce(&State, WallMs) -> R) -> R {
        self.scope.shared.read(read)
    }

    /// Reads a key, whose bytes are prepared outside the lock.
    #[inline]
    fn read_key<R>(&self, key: &[u8], read: impl FnOnce(&State, &[u8], WallMs) -> R) -> R {
        self.read(|state, now| read(state, key, now))
    }

    /// Writes under the state lock. The closure gets this handle's owner.
    #[inline]
    pub(crate) fn write<R>(&self, write: impl FnOnce(&mut State, Owner, WallMs) -> R) -> R {
        self.scope
            .shared
            .write(|state, now| write(state, self.scope.owner, now))
    }

    /// Writes, and notes how many peers must confirm the write.
    #[inline]
    pub(crate) fn begin_write<R>(
        &self,
        write: impl FnOnce(&mut Replica, Owner, WallMs) -> Result<R>,
    ) -> Result<PendingWrite<R>> {
        self.begin_state_write(|state, owner, now| write(&mut state.replica, owner, now))
    }

    #[inline]
    pub(crate) fn begin_state_write<R>(
        &self,
        write: impl FnOnce(&mut State, Owner, WallMs) -> Result<R>,
    ) -> Result<PendingWrite<R>> {
        self.write(|state, owner, now| {
            let wanted = state.peers.needed_for(self.ack_policy().ack)?;
            let value = write(state, owner, now)?;
            if wanted > 0 {
                state.request_acks();
            }
            Ok(PendingWrite {
                value,
                wanted,
                seq: state.last_seq(),
            })
        })
    }

    /// Waits until a write is confirmed as the handle demands, and while the peers fall behind.
    pub(crate) async fn confirm<R>(&self, written: Result<PendingWrite<R>>) -> Result<R> {
        self.confirm_with_gate(written, self.waits_for_ready).await
    }

    /// The same, if the caller decides whether to wait at the write gate. A roster's handle is one of
    /// headcount's own, but its logins and updates are the application's.
    pub(crate) async fn confirm_with_gate<R>(
        &self,
        written: Result<PendingWrite<R>>,
        waits_at_gate: bool,
    ) -> Result<R> {
        let PendingWrite { value, wanted, seq } = written?;
        if wanted > 0 {
            // Boxed, so that the future of a write that waits for no peer is small.
            Box::pin(self.wait_for_acks(wanted, seq)).await?;
        } else if waits_at_gate {
            self.shared().write_gate.pass().await;
        }
        Ok(value)
    }

    #[inline]
    fn must_wait_for_peers(&self) -> bool {
        self.waits_for_ready && self.shared().write_gate.is_shut()
    }

    /// Waits until `wanted` peers have applied this node's operations up to `seq`.
    async fn wait_for_acks(&self, wanted: usize, seq: u64) -> Result<()> {
        let confirmed = |state: &State| state.peers.count_acked(seq);
        let reached = self
            .scope
            .shared
            .wait_for_peers(self.ack_policy().timeout, wanted, confirmed)
            .await;
        reached.map_err(|confirmed| Error::NotConfirmed { confirmed, wanted })
    }

    /// Returns a handle with the same acknowledgement level whose entries are shared.
    pub(crate) fn with_shared_entries(&self) -> Self {
        if self.scope.owner.is_shared() {
            self.clone()
        } else {
            self.with_new_scope(|_| Owner::SHARED)
        }
    }

    /// Returns a handle with the same owner that waits neither for peers nor for a leader.
    pub(crate) fn without_waiting(&self) -> Self {
        Self {
            ack_policy: None,
            is_atomic: false,
            ..self.clone()
        }
    }

    fn with_new_scope(&self, owner: impl FnOnce(&mut State) -> Owner) -> Self {
        Self {
            scope: HandleScope::new(&self.scope.shared, owner),
            ..self.clone()
        }
    }

    /// Subscribes locally. Also returns the interest version that peers will confirm.
    pub(crate) fn begin_subscription(
        &self,
        kind: SubscriptionKind,
        name: &[u8],
        reader: Reader,
        wait: Option<PeerWait>,
    ) -> Result<(Subscription, u64)> {
        let handle_id = self.scope.handle_id;
        let (id, mailbox, version) = self.write(|state, owner, now| {
            let subscribed = state.subscribe(kind, name, handle_id, owner, reader)?;
            if reader == Reader::Application && (wait.is_none() || state.is_early()) {
                state.pubsub.skip_wait(kind, name, now);
            }
            Ok::<_, Error>(subscribed)
        })?;
        let (shared, topic): (Weak<Shared>, Box<[u8]>) =
            (Arc::downgrade(&self.scope.shared), name.into());
        let subscription = Subscription::new(mailbox, move || {
            if let Some(shared) = shared.upgrade() {
                shared.write(|state, _| state.unsubscribe(kind, &topic, id));
            }
        });
        Ok((subscription, version))
    }

    async fn subscribe_to(&self, kind: SubscriptionKind, name: &[u8]) -> Result<Subscription> {
        let (subscription, _) = self
            .subscribe_as(kind, name, Reader::Application, PeerWait::Prompt)
            .await?;
        Ok(subscription)
    }

    /// Subscribes with [`PeerWait::Responsive`]. Also returns the interest version.
    #[doc(hidden)]
    pub async fn subscribe_internally(
        &self,
        name: &[u8],
        is_pattern: bool,
    ) -> Result<(Subscription, u64)> {
        let kind = if is_pattern {
            SubscriptionKind::Pattern
        } else {
            SubscriptionKind::Topic
        };
        let reader = Reader::Internal(Delivery::Resumable);
        self.subscribe_as(kind, name, reader, PeerWait::Responsive)
            .await
    }

    /// Like [`subscribe_internally`](Self::subscribe_internally), for a topic of transient messages.
    /// It gets a gap whenever a link breaks or returns.
    #[doc(hidden)]
    pub async fn subscribe_transient(&self, topic: &[u8]) -> Result<(Subscription, u64)> {
        let kind = SubscriptionKind::Topic;
        let reader = Reader::Internal(Delivery::Transient);
        self.subscribe_as(kind, topic, reader, PeerWait::Responsive)
            .await
    }

    async fn subscribe_as(
        &self,
        kind: SubscriptionKind,
        name: &[u8],
        reader: Reader,
        wait: PeerWait,
    ) -> Result<(Subscription, u64)> {
        let subscribed = self.begin_subscription(kind, name, reader, Some(wait))?;
        self.shared()
            .confirm_subscriptions(kind, &[name], wait)
            .await;
        Ok(subscribed)
    }

    /// Publishes a message that is not held for a peer without a link. Only linked peers count.
    #[doc(hidden)]
    pub fn publish_transient(&self, topic: &[u8], payload: &[u8]) -> Result<usize> {
        self.publish_as(topic, payload, Delivery::Transient)
    }

    #[inline]
    fn publish_as(&self, topic: &[u8], payload: &[u8], delivery: Delivery) -> Result<usize> {
        let shared = self.shared();
        if payload.len() < MIN_SHARED_BYTES {
            return shared
                .write_topics_and_send(|state| state.publish_as(topic, payload, delivery))
                .0;
        }
        // Copying a large message takes too long to do under the lock.
        shared.read(|state, _| state.check_publish(topic, payload))?;
        let encoded = message::encode(topic, &[payload]);
        shared.write_topics(|state| state.publish_encoded(topic, &encoded, payload.len(), delivery))
    }
}

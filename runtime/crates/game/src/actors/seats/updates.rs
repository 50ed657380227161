//! Event streams of an actor's players and followers.
//!
//! Events are sent over pub/sub, so the notification that the actor has ended can be lost. An idle
//! stream therefore checks whether the actor's placement record (its *claim*) still exists. After
//! each gap in the events, a player also verifies that it still has its seat.
//!
//! Events are numbered, because pub/sub may report a gap only after the events that follow it.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _};
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::{self, timeout};
use headcount_cluster::platform::sync_stream::SyncStream;
use headcount_presence::types::reserved_keys::EVENTS_PREFIX;
use headcount_presence::{Event, Subscription};
use serde::de::DeserializeOwned;

use crate::actors::ActorError;
use crate::actors::calls::router::ActorRouter;
use crate::actors::calls::wire::{ActorCall, EventHeader, SeatCall, sequence_number};
use headcount_rpc::envelope;

/// The idle time after which a reader checks whether the actor still exists.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An update that a player or follower receives from an actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update<E> {
    /// An event emitted by the actor.
    Event(E),
    /// Events may have been lost, or the actor was restored from its last snapshot. Request its
    /// full state.
    Gap,
    /// The actor failed permanently, for this reason. This is the last update.
    Failed(String),
    /// This node has left the cluster. This is the last update, but the actor may still be running,
    /// and a player can rejoin it through another node.
    Closed,
}

/// A stream of [`Update`]s. It continues when the actor moves, and ends when the actor ends or this
/// node stops.
pub struct Updates<E>(SyncStream<Update<E>>);

struct UpdateReader {
    router: ActorRouter,
    id: Arc<str>,
    creation_id: Box<str>,
    player: Option<String>,
    subscription: Subscription,
    /// Until the first event or gap, the nodes that had not confirmed the subscription in time.
    unconfirmed: Vec<NodeId>,
    /// Whether the subscription may still contain events from before the player joined.
    is_before_seat: bool,
    needs_seat_check: bool,
    /// The number of the next event, unless a gap has just been reported.
    next_number: Option<u16>,
    /// An event that revealed a gap, and follows its report.
    deferred: Option<(EventHeader, Bytes)>,
    has_ended: bool,
}

impl<E: DeserializeOwned + Send + 'static> Updates<E> {
    /// Subscribes to an actor's events. With a `player`, the stream also ends when that player
    /// loses the seat.
    pub(crate) async fn open(
        router: &ActorRouter,
        id: &Arc<str>,
        player: Option<String>,
    ) -> Result<Self, ActorError> {
        let store = &router.kind.services.store;
        let topic = router.kind.key(EVENTS_PREFIX, id);
        let (subscription, version) = store.subscribe(&topic).await?;
        let claim = router.wait_for_claim(id).await?;
        // The host must know of the subscription, however slow it is.
        let unconfirmed = store.wait_for_interest(version, &claim.node).await;
        let (router, id) = (router.timeout(IDLE_CHECK_INTERVAL), Arc::clone(id));
        let reader = UpdateReader {
            is_before_seat: player.is_some(),
            router,
            id,
            creation_id: claim.creation_id,
            player,
            subscription,
            unconfirmed,
            needs_seat_check: false,
            next_number: None,
            deferred: None,
            has_ended: false,
        };
        let updates = futures::stream::unfold(reader, |mut reader| async {
            Some((reader.next().await?, reader))
        });
        Ok(Self(SyncStream::new(updates)))
    }

    /// Returns the next update, or `None` after the last. Cancel safe: no update is lost.
    pub async fn recv(&mut self) -> Option<Update<E>> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has arrived yet, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<Update<E>, TryRecvError> {
        executor::try_recv(self)
    }
}

impl UpdateReader {
    async fn next<E: DeserializeOwned>(&mut self) -> Option<Update<E>> {
        if std::mem::take(&mut self.is_before_seat) && !self.skip_to_seat() {
            self.needs_seat_check = true;
            return Some(Update::Gap);
        }
        // The last events may arrive after the claim's removal, so end only after two checks in a
        // row miss it.
        let mut was_missing = false;
        while !self.has_ended && self.verify_seat().await {
            if let Some(message) = self.deferred.take() {
                if let Some(update) = self.handle_message(Some(message)) {
                    return Some(update);
                }
            } else if let Ok(event) = timeout(IDLE_CHECK_INTERVAL, self.subscription.recv()).await {
                self.has_ended = event.is_none();
                if let Some(update) = event.map_or(Some(Update::Closed), |event| {
                    self.handle_message(decode_event(event))
                }) {
                    return Some(update);
                }
            } else if let Ok(claim) = self.router.kind.claim(&self.id) {
                let is_missing = claim.is_none_or(|claim| claim.creation_id != self.creation_id);
                self.has_ended = std::mem::replace(&mut was_missing, is_missing) && is_missing;
            }
        }
        None
    }

    /// Discards events up to the player's `Seated` marker and returns whether it was found. The
    /// host sends the marker before its reply, so by now it has either arrived or been lost.
    fn skip_to_seat(&mut self) -> bool {
        let mut queued = std::iter::from_fn(|| self.subscription.recv().now_or_never()?)
            .filter_map(decode_event);
        queued.any(|(header, name)| {
            matches!(header, EventHeader::Seated)
                && self.player.as_ref().is_some_and(|own| *own == name)
        })
    }

    fn handle_message<E: DeserializeOwned>(
        &mut self,
        message: Option<(EventHeader, Bytes)>,
    ) -> Option<Update<E>> {
        match message {
            Some((EventHeader::Seated, _)) => None,
            Some((EventHeader::Removed, name)) => {
                self.has_ended = self.player.as_ref().is_some_and(|own| *own == name);
                None
            }
            Some((header @ (EventHeader::Event | EventHeader::EventFor(_)), json)) => {
                let number = sequence_number(&json);
                if self.take_unconfirmed_host()
                    || self.next_number.zip(number).is_some_and(|(a, b)| a != b)
                {
                    self.deferred = Some((header, json));
                    return Some(self.gap());
                }
                self.next_number = number.map(|number| number.wrapping_add(1));
                if let EventHeader::EventFor(players) = header
                    && self
                        .player
                        .as_ref()
                        .is_none_or(|own| !players.contains(own))
                {
                    return None;
                }
                Some(serde_json::from_slice(&json).map_or(Update::Gap, Update::Event))
            }
            Some((EventHeader::Ended { failure }, _)) => {
                self.has_ended = true;
                failure.map(Update::Failed)
            }
            Some((EventHeader::Resumed, _)) | None => Some(self.gap()),
        }
    }

    /// Whether the actor's host may have emitted events before it knew of the subscription. Their
    /// numbers reveal that only after the first event.
    fn take_unconfirmed_host(&mut self) -> bool {
        let nodes = std::mem::take(&mut self.unconfirmed);
        !nodes.is_empty()
            && matches!(self.router.kind.claim(&self.id), Ok(Some(claim)) if nodes.contains(&claim.node))
    }

    fn gap<E>(&mut self) -> Update<E> {
        self.unconfirmed.clear();
        self.needs_seat_check = true;
        self.next_number = None;
        Update::Gap
    }

    async fn verify_seat(&mut self) -> bool {
        let Some(player) = self.player.as_ref().filter(|_| self.needs_seat_check) else {
            return true;
        };
        let checked = Box::pin(self.router.call(
            &self.id,
            ActorCall::Seat(SeatCall::Check, player),
            &[],
        ))
        .await;
        self.needs_seat_check = matches!(
            checked,
            Err(ActorError::NotReached { .. } | ActorError::Unknown { .. })
        );
        !matches!(checked, Err(ActorError::NoSeat { .. }))
    }
}

impl<E> Stream for Updates<E> {
    type Item = Update<E>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Update<E>>> {
        self.0.poll_next_unpin(context)
    }
}

impl<E> fmt::Debug for Updates<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Updates").finish_non_exhaustive()
    }
}

/// Decodes a message. Returns `None` for a gap or an undecodable header.
fn decode_event(event: Event) -> Option<(EventHeader, Bytes)> {
    if let Event::Message { payload, .. } = event {
        envelope::decode(&payload).ok()
    } else {
        None
    }
}

//! Offline events: a marked player without a session is reported until a handler acknowledges that.
//!
//! The marks are shared entries, so they outlive the player's server and the handler. All open streams
//! elect one `handler`, whose `ledger` decides when an event is due. A mark stores when the absence began,
//! so a takeover postpones nothing. `unhandled` warns of a roster without a handler.

mod handler;
mod ledger;
mod remaining_sessions;
mod unhandled;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_presence::Result;
use headcount_presence::internal::{Cause, VisitId};
use headcount_presence::simulation::{RecordKind, record};
use serde::de::DeserializeOwned;

use self::handler::Handler;
pub(super) use self::handler::{DRAIN_TIMEOUT, check_lease_key};
use self::ledger::Delivery;
pub(super) use self::unhandled::UnhandledMarks;
use super::results::{Decoding, text};
use super::services::RosterServices;

/// A stream of [`OfflineEvent`]s, from [`Roster::offline`](super::Roster::offline). It ends with the
/// node. Dropping it lets another stream take over.
pub struct OfflineEvents {
    roster: Arc<str>,
    events: BoxStream<'static, OfflineEvent>,
}

/// A player has gone offline. If this is dropped without an [`ack`](Self::ack), the event returns after a
/// second. If it is kept, it returns after 30 s.
#[must_use = "the event returns unless you call `ack`"]
pub struct OfflineEvent {
    key: String,
    delivery: Delivery,
    handler: Arc<Handler>,
}

impl OfflineEvents {
    pub(super) fn open<M>(
        services: &Arc<RosterServices>,
        decoding: &Decoding<M>,
        after: Duration,
    ) -> Self {
        let (handler, stop_on_drop) = Handler::start(services, decoding, after);
        let roster = Arc::clone(&handler.roster);
        let events =
            futures::stream::unfold((handler, stop_on_drop), async |(handler, stop_on_drop)| {
                let delivery = handler.next_delivery().await?;
                let event = OfflineEvent {
                    key: text(&delivery.player),
                    delivery,
                    handler: Arc::clone(&handler),
                };
                event.record(RecordKind::Delivery, "offline");
                Some((event, (handler, stop_on_drop)))
            });
        Self {
            roster,
            events: events.fuse().boxed(),
        }
    }

    /// Receives the next event, or `None` once the node has stopped. Cancel safe: dropping the future
    /// loses no event.
    pub async fn recv(&mut self) -> Option<OfflineEvent> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if no event is due, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<OfflineEvent, TryRecvError> {
        executor::try_recv(self)
    }
}

impl OfflineEvent {
    /// The player.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// When the player's last session stopped being connected, which is before any reconnect window. It is
    /// the time of the cluster or of Redis.
    ///
    /// For a lost server, it is when the others noticed that. If nobody did, as after a crash of all nodes
    /// or a restore, or if the cause is unknown, it is when a handler first missed the player.
    pub fn since(&self) -> SystemTime {
        let since = Duration::from_millis(self.delivery.departure.since.0);
        (SystemTime::UNIX_EPOCH.checked_add(since)).unwrap_or(SystemTime::UNIX_EPOCH)
    }

    /// Why that session stopped being connected.
    pub fn cause(&self) -> Cause {
        self.delivery.departure.cause
    }

    /// That session's last metadata. It is `None`:
    /// - if it is not the JSON of an `M`, or the cause is unknown;
    /// - if the session ended while the memory was full;
    /// - after the loss of its server, if it had no [`reconnect_window`](super::Roster::reconnect_window),
    ///   or in a cluster if no handler ran within a minute of that window's end.
    pub fn meta<M: DeserializeOwned>(&self) -> Option<M> {
        let departure = &self.delivery.departure;
        let (_, meta) = VisitId::split(departure.reference, departure.meta.as_ref()?);
        self.handler.codec.decode(&self.handler.roster, meta)
    }

    /// Confirms that the event is handled. It waits neither for other nodes nor for Redis, so the event
    /// can repeat if this server crashes right afterwards.
    ///
    /// # Errors
    /// [`Error::Closed`](headcount_presence::Error::Closed). Another server then gets the event.
    #[allow(clippy::unused_async)] // a backend may have to wait
    pub async fn ack(self) -> Result<()> {
        self.record(RecordKind::Call, "ack");
        self.handler.acknowledge(&self.delivery)
    }

    fn record(&self, kind: RecordKind, action: &str) {
        if self.handler.is_simulated {
            let args = [self.handler.roster.as_bytes(), &self.delivery.player];
            record(kind, action, &args, format_args!(""));
        }
    }
}

impl Drop for OfflineEvent {
    fn drop(&mut self) {
        self.handler.retry(&self.delivery);
    }
}

impl Stream for OfflineEvents {
    type Item = OfflineEvent;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<OfflineEvent>> {
        self.events.poll_next_unpin(context)
    }
}

impl fmt::Debug for OfflineEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OfflineEvents").field(&self.roster).finish()
    }
}

impl fmt::Debug for OfflineEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OfflineEvent").field(&self.key).finish()
    }
}

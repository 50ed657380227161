//! Links: the handles through which the layer above sends on established connections.
//!
//! A [`Link`] only queues frames; the session that owns the socket drains the queue. It is cheap to clone and confined
//! to one thread. Order is preserved within a class. Invariant: a stopped link accepts and delivers nothing, so a stale
//! handle cannot send to the wrong incarnation. The decision logic is pure: [`frame`], [`handshake`], [`client`],
//! [`outbox`]. Other threads write to an idle link through its [`Line`].

pub mod client;
pub mod frame;
pub mod handshake;
pub mod line;
pub mod outbox;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use crate::config::ClusterConfig;
use crate::member::Member;
pub use frame::Class;
use crate::knobs::Knob;
use line::Line;
use outbox::{Outbox, PushRefused};

/// A handle for sending to one peer. Clones refer to the same link.
#[derive(Clone)]
pub struct Link {
    shared: Rc<Shared>,
}

struct Shared {
    number: u64,
    peer: Member,
    version: u16,
    outbox: RefCell<Outbox>,
    line: Arc<Line>,
    stop_reason: RefCell<Option<String>>,
    stopped: Notify,
    goodbye_confirmed: Cell<bool>,
    last_heard: Cell<Duration>,
    last_sent: Cell<Duration>,
    max_payload_bytes: usize,
}

impl Link {
    pub(crate) fn new(number: u64, peer: Member, version: u16, config: &ClusterConfig, now: Duration) -> Self {
        Self {
            shared: Rc::new(Shared {
                number,
                peer,
                version,
                outbox: RefCell::new(Outbox::new(
                    config.outbox_control_bytes,
                    Knob::StreamQueueBytes.cap(config.outbox_stream_bytes),
                    Knob::BulkQueueBytes.cap(config.outbox_bulk_bytes),
                )),
                line: Arc::default(),
                stop_reason: RefCell::new(None),
                stopped: Notify::new(),
                goodbye_confirmed: Cell::new(false),
                last_heard: Cell::new(now),
                last_sent: Cell::new(now),
                max_payload_bytes: config.max_frame_bytes - frame::CLASS_BYTES,
            }),
        }
    }

    /// Queues a frame on the `Stream` or `Bulk` class. It never blocks, and never splits or copies the payload.
    ///
    /// # Errors
    /// [`LinkFull`] returns the payload; nothing was queued. After [`LinkFull::Full`], a
    /// [`ClusterEvent::LinkWritable`](crate::ClusterEvent::LinkWritable) signals when to retry.
    pub fn try_send(&self, class: Class, payload: Bytes) -> Result<(), LinkFull> {
        if class == Class::Control {
            return Err(LinkFull::Reserved(payload));
        }
        if payload.len() > self.shared.max_payload_bytes {
            return Err(LinkFull::TooLong { max_bytes: self.shared.max_payload_bytes, payload });
        }
        let pushed = self.shared.outbox.borrow_mut().push(class, payload);
        match pushed {
            Ok(()) => {
                self.shared.line.changed.notify_one();
                Ok(())
            }
            Err((PushRefused::Full, payload)) => Err(LinkFull::Full(payload)),
            Err((PushRefused::Closed, payload)) => Err(LinkFull::Closed(payload)),
        }
    }

    /// Returns the handle through which other threads write directly while the outbox is empty.
    pub fn line(&self) -> &Arc<Line> {
        &self.shared.line
    }

    /// Disables direct writes until everything that this task queues before its next yield has been written.
    pub fn shut_line(&self) {
        self.shared.line.shut();
    }

    /// Returns the bytes queued in a class, including frame headers.
    pub fn queued_bytes(&self, class: Class) -> usize {
        self.shared.outbox.borrow().queued_bytes(class)
    }

    /// Closes the link, for example because the peer sent a message that the layer above cannot decode. A
    /// [`ClusterEvent::LinkDown`](crate::ClusterEvent::LinkDown) with the reason follows, and the link is
    /// re-established after a delay.
    pub fn close(&self, reason: impl Into<String>) {
        self.stop(reason);
    }

    /// Whether a class can accept another frame. If not, a
    /// [`ClusterEvent::LinkWritable`](crate::ClusterEvent::LinkWritable) signals when to check again.
    pub fn has_room(&self, class: Class) -> bool {
        self.shared.outbox.borrow_mut().has_room(class)
    }

    /// Whether the stream queue is below its low watermark, so that a low-priority frame may be queued. If not, a
    /// [`ClusterEvent::LinkWritable`](crate::ClusterEvent::LinkWritable) signals when to check again.
    pub fn is_calm(&self) -> bool {
        self.shared.outbox.borrow_mut().is_calm()
    }

    /// Whether the link was stopped. A stopped link accepts and delivers nothing.
    pub fn is_closed(&self) -> bool {
        self.shared.stop_reason.borrow().is_some()
    }

    /// The peer at the other end.
    pub fn peer(&self) -> &Member {
        &self.shared.peer
    }

    /// The negotiated link protocol version.
    pub fn version(&self) -> u16 {
        self.shared.version
    }

    /// The link's number, which this node never reuses.
    pub fn number(&self) -> u64 {
        self.shared.number
    }

    /// The outbox, for the session that drains it.
    pub fn outbox_mut(&self) -> std::cell::RefMut<'_, Outbox> {
        self.shared.outbox.borrow_mut()
    }

    /// Records that data was received.
    pub fn heard(&self, now: Duration) {
        self.shared.last_heard.set(now);
        self.shared.line.heard();
    }

    /// When data was last received.
    pub fn last_heard(&self) -> Duration {
        self.shared.last_heard.get()
    }

    /// Records that data was sent.
    pub fn sent(&self, now: Duration) {
        self.shared.last_sent.set(now);
    }

    /// When data was last sent.
    pub fn last_sent(&self) -> Duration {
        self.shared.last_sent.get()
    }

    pub(crate) fn wake_sender(&self) {
        self.shared.line.changed.notify_one();
    }

    /// Stops the link: nothing more is sent or delivered. Only the first reason is kept.
    pub(crate) fn stop(&self, reason: impl Into<String>) {
        self.shut_line();
        self.shared.outbox.borrow_mut().close();
        self.shared.stop_reason.borrow_mut().get_or_insert_with(|| reason.into());
        self.shared.stopped.notify_waiters();
    }

    /// Resolves, with the reason, once the link was stopped.
    pub(crate) async fn stopped(&self) -> String {
        loop {
            let notified = self.shared.stopped.notified();
            if let Some(reason) = self.shared.stop_reason.borrow().clone() {
                return reason;
            }
            notified.await;
        }
    }

    /// Records that the peer has acknowledged this node's leave frame, or has sent its own.
    pub fn confirm_goodbye(&self) {
        self.shared.goodbye_confirmed.set(true);
    }

    /// Whether the peer has acknowledged this node's leave frame, or has sent its own.
    pub fn goodbye_confirmed(&self) -> bool {
        self.shared.goodbye_confirmed.get()
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link")
            .field("peer", &self.shared.peer)
            .field("outbox", &self.shared.outbox.borrow())
            .field("closed", &self.is_closed())
            .finish_non_exhaustive()
    }
}

/// Why a frame was not queued. Each variant returns the payload.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinkFull {
    /// The class's queue is full; a `LinkWritable` event follows.
    #[error("the outbox of the link is full")]
    Full(Bytes),
    /// The link is closed or closing. A later `LinkUp` provides a new one.
    #[error("the link is closed")]
    Closed(Bytes),
    /// The payload exceeds the frame size limit, so retrying cannot help.
    #[error("a payload of {} bytes does not fit into a frame; `max_frame_bytes` allows {max_bytes}", payload.len())]
    TooLong {
        /// The longest payload that fits.
        max_bytes: usize,
        /// The rejected payload.
        payload: Bytes,
    },
    /// The control class is reserved for this crate.
    #[error("the control class is reserved for heartbeats and goodbyes")]
    Reserved(Bytes),
}

impl LinkFull {
    /// The payload that was not queued.
    pub fn into_payload(self) -> Bytes {
        match self {
            Self::Full(payload) | Self::Closed(payload) | Self::Reserved(payload) | Self::TooLong { payload, .. } => {
                payload
            }
        }
    }
}

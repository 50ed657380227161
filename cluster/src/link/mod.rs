//! Links: the handles through which the layer above sends on established connections.
//!
//! A [`Link`] only queues frames; the session that owns the socket drains the queue. A link is
//! cheap to clone and confined to one thread. Order is preserved within each traffic class
//! (control, stream or bulk). Invariant: a stopped link accepts and delivers nothing, so a stale
//! handle cannot send to the wrong incarnation. The decision logic is pure: [`frame`],
//! [`handshake`], [`client_handshake`], [`idle`], [`outbox`]. Other threads write to an idle link
//! through its [`DirectWriter`].

pub mod client_handshake;
pub mod direct_write;
pub mod frame;
pub mod handshake;
pub mod idle;
pub mod outbox;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use crate::config::ClusterConfig;
use crate::primitives::knobs::Knob;
use crate::primitives::member::Member;
use direct_write::DirectWriter;
pub use frame::Class;
use frame::ControlFrame;
use outbox::Outbox;

/// A link that has received this much since it last sent anything answers with a heartbeat.
const ANSWER_BYTES: usize = 4 << 10;

/// The shortest time between such a heartbeat and the previous write.
const ANSWER_INTERVAL: Duration = Duration::from_millis(100);

/// A handle for sending to one peer. Clones refer to the same link.
#[derive(Clone)]
pub struct Link {
    inner: Rc<LinkInner>,
}

struct LinkInner {
    number: u64,
    peer: Member,
    version: u16,
    outbox: RefCell<Outbox>,
    direct_writer: Arc<DirectWriter>,
    stop_reason: RefCell<Option<String>>,
    stopped: Notify,
    is_leave_acked: Cell<bool>,
    last_received: Cell<Duration>,
    has_received: Cell<bool>,
    last_sent: Cell<Duration>,
    unanswered_bytes: Cell<usize>,
    max_payload_bytes: usize,
}

impl Link {
    pub(crate) fn new(
        number: u64,
        peer: Member,
        version: u16,
        config: &ClusterConfig,
        now: Duration,
    ) -> Self {
        Self {
            inner: Rc::new(LinkInner {
                number,
                peer,
                version,
                outbox: RefCell::new(Outbox::new(
                    config.outbox_control_bytes,
                    Knob::StreamQueueBytes.cap(config.outbox_stream_bytes),
                    Knob::BulkQueueBytes.cap(config.outbox_bulk_bytes),
                )),
                direct_writer: Arc::default(),
                stop_reason: RefCell::new(None),
                stopped: Notify::new(),
                is_leave_acked: Cell::new(false),
                last_received: Cell::new(now),
                has_received: Cell::new(false),
                last_sent: Cell::new(now),
                unanswered_bytes: Cell::new(0),
                max_payload_bytes: config.max_frame_bytes - frame::CLASS_BYTES,
            }),
        }
    }

    /// Queues a frame on the `Stream` or `Bulk` class. It never blocks, and never splits or copies
    /// the payload.
    ///
    /// # Errors
    /// [`LinkSendError`], if nothing was queued. After [`LinkSendError::Full`], a
    /// [`ClusterEvent::LinkWritable`](crate::ClusterEvent::LinkWritable) signals when to retry.
    pub fn try_send(&self, class: Class, payload: Bytes) -> Result<(), LinkSendError> {
        let (bytes, max_bytes) = (payload.len(), self.inner.max_payload_bytes);
        if class == Class::Control {
            return Err(LinkSendError::Reserved);
        }
        if bytes > max_bytes {
            return Err(LinkSendError::TooLong { bytes, max_bytes });
        }
        self.inner.outbox.borrow_mut().push(class, payload)?;
        self.inner.direct_writer.changed.notify_one();
        Ok(())
    }

    /// Returns the handle through which other threads write directly while the outbox is empty.
    pub fn direct_writer(&self) -> &Arc<DirectWriter> {
        &self.inner.direct_writer
    }

    /// Disables direct writes until everything that this task queues before its next yield has been
    /// written.
    pub fn disable_direct_writes(&self) {
        self.inner.direct_writer.disable();
    }

    /// Returns the bytes queued in a class, including frame headers.
    pub fn queued_bytes(&self, class: Class) -> usize {
        self.inner.outbox.borrow().queued_bytes(class)
    }

    /// Closes the link, for example because the peer sent a message that the layer above cannot
    /// decode. A [`ClusterEvent::LinkDown`](crate::ClusterEvent::LinkDown) with the reason follows,
    /// and the link is re-established after a delay.
    pub fn close(&self, reason: impl Into<String>) {
        self.stop(reason);
    }

    /// Whether a class can accept another frame. If not, a
    /// [`ClusterEvent::LinkWritable`](crate::ClusterEvent::LinkWritable) signals when to check
    /// again.
    pub fn has_capacity(&self, class: Class) -> bool {
        self.inner.outbox.borrow_mut().has_capacity(class)
    }

    /// Whether the stream queue is below its low watermark, so that a low-priority frame may be
    /// queued. If not, a [`ClusterEvent::LinkWritable`](crate::ClusterEvent::LinkWritable) signals
    /// when to check again.
    pub fn is_below_low_watermark(&self) -> bool {
        self.inner.outbox.borrow_mut().is_below_low_watermark()
    }

    /// Whether the link was stopped. A stopped link accepts and delivers nothing.
    pub fn is_closed(&self) -> bool {
        self.inner.stop_reason.borrow().is_some()
    }

    /// The peer at the other end.
    pub fn peer(&self) -> &Member {
        &self.inner.peer
    }

    /// The negotiated link protocol version.
    pub fn version(&self) -> u16 {
        self.inner.version
    }

    /// The link's number, which this node never reuses.
    pub fn number(&self) -> u64 {
        self.inner.number
    }

    /// The outbox, for the session that drains it.
    pub fn outbox_mut(&self) -> std::cell::RefMut<'_, Outbox> {
        self.inner.outbox.borrow_mut()
    }

    /// Records that data was received.
    pub fn record_received(&self, now: Duration) {
        self.inner.last_received.set(now);
        self.inner.has_received.set(true);
    }

    /// Returns whether any bytes have arrived since the last call, even a part of a frame.
    pub fn take_has_received(&self) -> bool {
        self.inner.has_received.take()
    }

    /// Counts received bytes, and queues a heartbeat if this end has been silent for long. On a
    /// saturated link, the sender's requests wait behind its data, so it cannot ask for a sign of life.
    pub(crate) fn answer_received(&self, bytes: usize, now: Duration) {
        let unanswered = &self.inner.unanswered_bytes;
        unanswered.update(|it| it.saturating_add(bytes));
        if unanswered.get() >= ANSWER_BYTES && now >= self.last_sent() + ANSWER_INTERVAL {
            self.outbox_mut().push_control(&ControlFrame::Heartbeat);
            self.record_sent(now);
            self.wake_sender();
        }
    }

    /// When data was last received.
    pub fn last_received(&self) -> Duration {
        self.inner.last_received.get()
    }

    /// Records that data was sent.
    pub fn record_sent(&self, now: Duration) {
        self.inner.last_sent.set(now);
        self.inner.unanswered_bytes.set(0);
    }

    /// When data was last sent.
    pub fn last_sent(&self) -> Duration {
        self.inner.last_sent.get()
    }

    pub(crate) fn wake_sender(&self) {
        self.inner.direct_writer.changed.notify_one();
    }

    /// Stops the link: nothing more is sent or delivered. Only the first reason is kept.
    pub(crate) fn stop(&self, reason: impl Into<String>) {
        self.disable_direct_writes();
        self.inner.outbox.borrow_mut().close();
        self.inner
            .stop_reason
            .borrow_mut()
            .get_or_insert_with(|| reason.into());
        self.inner.stopped.notify_waiters();
    }

    /// Resolves, with the reason, once the link was stopped.
    pub(crate) async fn stopped(&self) -> String {
        loop {
            let notified = self.inner.stopped.notified();
            if let Some(reason) = self.inner.stop_reason.borrow().clone() {
                return reason;
            }
            notified.await;
        }
    }

    /// Records that the peer has acknowledged this node's leave frame, or has sent its own.
    pub fn mark_leave_acked(&self) {
        self.inner.is_leave_acked.set(true);
    }

    /// Whether the peer has acknowledged this node's leave frame, or has sent its own.
    pub fn is_leave_acked(&self) -> bool {
        self.inner.is_leave_acked.get()
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link")
            .field("peer", &self.inner.peer)
            .field("outbox", &self.inner.outbox.borrow())
            .field("closed", &self.is_closed())
            .finish_non_exhaustive()
    }
}

/// Why a frame was not queued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinkSendError {
    /// The class's queue is full; a `LinkWritable` event follows.
    #[error("the outbox of the link is full")]
    Full,
    /// The link is closed or closing. A later `LinkUp` provides a new one.
    #[error("the link is closed")]
    Closed,
    /// The payload exceeds the frame size limit, so retrying cannot help.
    #[error(
        "a payload of {bytes} bytes does not fit into a frame; `max_frame_bytes` allows {max_bytes}"
    )]
    TooLong {
        /// The longest payload that fits.
        max_bytes: usize,
        /// The length of the payload.
        bytes: usize,
    },
    /// The control class is reserved for this crate.
    #[error("the control class is reserved for heartbeats and leave notices")]
    Reserved,
}

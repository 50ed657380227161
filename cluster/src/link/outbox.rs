//! The outbox: three bounded priority queues of frames for one peer.
//!
//! Each traffic class has its own queue. Control frames (such as heartbeats) are sent first, then
//! stream frames (operations and messages), then bulk frames (snapshots). After a megabyte of
//! stream frames one bulk frame is sent, so that a busy cluster does not starve a peer that is
//! catching up. Invariants: a class accepts a frame only while it holds less than its capacity, so
//! the last frame may exceed the capacity and any valid frame can be sent; a class that refused a
//! frame reports exactly once that it has drained below half its capacity; a leave frame follows
//! everything that was queued before it.
//!
//! A queue of a few megabytes keeps a fast link busy, but on a slow link it delays every later
//! frame. Low-priority frames are therefore queued only while the stream queue is
//! [below its low watermark](Outbox::is_below_low_watermark).

use std::collections::VecDeque;

use bytes::Bytes;

use super::LinkSendError;
use super::frame::{Class, ControlFrame, HEADER_BYTES};
use crate::primitives::knobs::Knob;
use crate::primitives::limits::LOW_WATERMARK_BYTES;

/// The number of stream bytes after which a queued bulk frame is sent.
const STREAM_TURN_BYTES: usize = 1 << 20;

/// The frames queued for one peer.
#[derive(Debug)]
pub struct Outbox {
    control: FrameQueue,
    stream: FrameQueue,
    bulk: FrameQueue,
    stream_turn_bytes: usize,
    /// Whether a sender is waiting for the stream queue to drain below its low watermark.
    awaits_low_watermark: bool,
    state: OutboxState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutboxState {
    Open,
    /// Accepts only control frames. The leave frame is sent after all queued frames.
    Leaving,
    /// Accepts no frames. The queued frames are sent, and then the connection ends.
    Finishing,
    /// Accepts and yields no frames.
    Closed,
}

impl Outbox {
    /// Creates an empty outbox with a capacity in bytes for each class.
    pub fn new(control_bytes: usize, stream_bytes: usize, bulk_bytes: usize) -> Self {
        Self {
            control: FrameQueue::new(control_bytes),
            stream: FrameQueue::new(stream_bytes),
            bulk: FrameQueue::new(bulk_bytes),
            stream_turn_bytes: 0,
            awaits_low_watermark: false,
            state: OutboxState::Open,
        }
    }

    /// Queues a frame.
    ///
    /// # Errors
    /// [`LinkSendError::Full`] or [`LinkSendError::Closed`].
    pub fn push(&mut self, class: Class, payload: Bytes) -> Result<(), LinkSendError> {
        if self.state != OutboxState::Open {
            return Err(LinkSendError::Closed);
        }
        self.queue_mut(class).push(payload)
    }

    /// Queues a control frame. It is dropped if the queue is full or closed, because heartbeats
    /// must not accumulate.
    pub fn push_control(&mut self, frame: &ControlFrame) {
        if matches!(self.state, OutboxState::Open | OutboxState::Leaving) {
            let _ = self.control.push(frame.payload());
        }
    }

    /// The next frame to send.
    pub fn pop(&mut self) -> Option<(Class, Bytes)> {
        if let Some(payload) = self.control.pop() {
            return Some((Class::Control, payload));
        }
        let is_streams_turn = self.stream_turn_bytes < Knob::StreamTurnBytes.cap(STREAM_TURN_BYTES)
            || self.bulk.frames.is_empty();
        if is_streams_turn && let Some(payload) = self.stream.pop() {
            self.stream_turn_bytes = self
                .stream_turn_bytes
                .saturating_add(payload.len() + HEADER_BYTES);
            return Some((Class::Stream, payload));
        }
        if let Some(payload) = self.bulk.pop() {
            self.stream_turn_bytes = 0;
            return Some((Class::Bulk, payload));
        }
        self.pop_leave_frame()
    }

    fn pop_leave_frame(&mut self) -> Option<(Class, Bytes)> {
        match self.state {
            OutboxState::Leaving => {
                self.state = OutboxState::Finishing;
                Some((Class::Control, ControlFrame::Leave.payload()))
            }
            OutboxState::Open | OutboxState::Finishing | OutboxState::Closed => None,
        }
    }

    /// Stops accepting frames, and sends a leave frame after the queued ones.
    pub fn begin_leave(&mut self) {
        if self.state == OutboxState::Open {
            self.state = OutboxState::Leaving;
        }
    }

    /// Stops accepting frames. The queued ones are still sent.
    pub fn finish(&mut self) {
        if self.state != OutboxState::Closed {
            self.state = OutboxState::Finishing;
        }
    }

    /// Stops accepting frames, and discards the queued ones.
    pub fn close(&mut self) {
        self.state = OutboxState::Closed;
        for queue in [&mut self.control, &mut self.stream, &mut self.bulk] {
            queue.frames.clear();
            queue.bytes = 0;
            queue.refused = false;
        }
    }

    /// Whether the outbox is empty and will yield no more frames.
    pub fn is_finished(&self) -> bool {
        matches!(self.state, OutboxState::Finishing | OutboxState::Closed)
            && self.control.frames.is_empty()
            && self.stream.frames.is_empty()
            && self.bulk.frames.is_empty()
    }

    /// Whether, since the last call, a class that refused a frame has drained below half its
    /// capacity, or the stream queue has drained below half its low watermark while a sender was
    /// waiting for it.
    pub fn take_writable(&mut self) -> bool {
        if self.state != OutboxState::Open {
            return false;
        }
        let stream = self.stream.take_writable();
        let bulk = self.bulk.take_writable();
        let drained = self.awaits_low_watermark && self.stream.bytes < low_watermark() / 2;
        self.awaits_low_watermark &= !drained;
        stream || bulk || drained
    }

    /// Whether the stream queue is below its low watermark, so that a low-priority frame may be
    /// queued. If not, [`take_writable`](Self::take_writable) signals when to check again.
    pub fn is_below_low_watermark(&mut self) -> bool {
        let is_below = self.stream.bytes < low_watermark();
        self.awaits_low_watermark |= !is_below;
        is_below && self.state == OutboxState::Open
    }

    /// Whether a class can accept another frame. A full queue counts as a refusal, so
    /// [`take_writable`](Self::take_writable) signals when to check again.
    pub fn has_capacity(&mut self, class: Class) -> bool {
        let open = self.state == OutboxState::Open;
        let queue = self.queue_mut(class);
        let has_capacity = queue.bytes < queue.capacity;
        queue.refused |= !has_capacity;
        open && has_capacity
    }

    /// Returns the bytes queued in a class, including headers.
    pub fn queued_bytes(&self, class: Class) -> usize {
        self.queue(class).bytes
    }

    fn queue(&self, class: Class) -> &FrameQueue {
        match class {
            Class::Control => &self.control,
            Class::Stream => &self.stream,
            Class::Bulk => &self.bulk,
        }
    }

    fn queue_mut(&mut self, class: Class) -> &mut FrameQueue {
        match class {
            Class::Control => &mut self.control,
            Class::Stream => &mut self.stream,
            Class::Bulk => &mut self.bulk,
        }
    }
}

/// Senders queue a small batch without asking for room while the stream queue is below this level,
/// so it shrinks with the queue.
fn low_watermark() -> usize {
    Knob::StreamQueueBytes.cap(2 * LOW_WATERMARK_BYTES) / 2
}

struct FrameQueue {
    frames: VecDeque<Bytes>,
    bytes: usize,
    capacity: usize,
    refused: bool,
}

impl FrameQueue {
    fn new(capacity: usize) -> Self {
        Self {
            frames: VecDeque::new(),
            bytes: 0,
            capacity,
            refused: false,
        }
    }

    fn push(&mut self, payload: Bytes) -> Result<(), LinkSendError> {
        if self.bytes >= self.capacity {
            self.refused = true;
            return Err(LinkSendError::Full);
        }
        self.bytes += payload.len() + HEADER_BYTES;
        self.frames.push_back(payload);
        Ok(())
    }

    fn pop(&mut self) -> Option<Bytes> {
        let payload = self.frames.pop_front()?;
        self.bytes -= payload.len() + HEADER_BYTES;
        Some(payload)
    }

    fn take_writable(&mut self) -> bool {
        let writable = self.refused && self.bytes < self.capacity / 2;
        if writable {
            self.refused = false;
        }
        writable
    }
}

impl std::fmt::Debug for FrameQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} frames, {} of {} bytes",
            self.frames.len(),
            self.bytes,
            self.capacity
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn outbox() -> Outbox {
        Outbox::new(1_000, 1_000, 1_000)
    }

    fn payload(bytes: usize) -> Bytes {
        Bytes::from(vec![0; bytes])
    }

    #[test]
    fn control_goes_before_stream_before_bulk() {
        let mut outbox = outbox();
        outbox.push(Class::Bulk, payload(1)).unwrap();
        outbox.push(Class::Stream, payload(2)).unwrap();
        outbox.push_control(&ControlFrame::Heartbeat);
        let order: Vec<Class> = std::iter::from_fn(|| outbox.pop())
            .map(|(class, _)| class)
            .collect();
        assert_eq!(order, [Class::Control, Class::Stream, Class::Bulk]);
    }

    #[test]
    fn a_busy_stream_does_not_starve_bulk() {
        let mut outbox = Outbox::new(1_000, 64 << 20, 1_000);
        outbox.push(Class::Bulk, payload(1)).unwrap();
        for _ in 0..40 {
            outbox.push(Class::Stream, payload(100 << 10)).unwrap();
        }
        let position =
            std::iter::from_fn(|| outbox.pop()).position(|(class, _)| class == Class::Bulk);
        assert_eq!(position, Some(11));
    }

    #[test]
    fn a_frame_is_accepted_below_the_capacity_and_refused_at_it() {
        let mut outbox = outbox();
        outbox
            .push(Class::Stream, payload(1_000 - HEADER_BYTES - 1))
            .unwrap();
        assert!(outbox.has_capacity(Class::Stream));
        outbox.push(Class::Stream, payload(5_000)).unwrap();
        assert!(!outbox.has_capacity(Class::Stream));
        assert!(matches!(
            outbox.push(Class::Stream, payload(1)),
            Err(LinkSendError::Full)
        ));
        assert!(outbox.has_capacity(Class::Bulk));
    }

    #[test]
    fn a_full_class_reports_writable_once_when_it_drains_below_half() {
        let mut outbox = outbox();
        for _ in 0..4 {
            outbox.push(Class::Stream, payload(250)).unwrap();
        }
        assert!(outbox.push(Class::Stream, payload(1)).is_err());
        for expected in [false, false, true, false] {
            outbox.pop();
            assert_eq!(outbox.take_writable(), expected);
        }
    }

    #[test]
    fn a_stream_above_its_low_watermark_reports_writable_once_when_it_drains() {
        let mut outbox = Outbox::new(1_000, 4 * LOW_WATERMARK_BYTES, 1_000);
        assert!(outbox.is_below_low_watermark());
        for _ in 0..4 {
            outbox
                .push(Class::Stream, payload(LOW_WATERMARK_BYTES / 4))
                .unwrap();
        }
        assert!(!outbox.is_below_low_watermark());
        for expected in [false, false, true, false] {
            outbox.pop();
            assert_eq!(outbox.take_writable(), expected);
        }
    }

    #[test]
    fn the_leave_frame_follows_all_queued_frames_and_is_the_last() {
        let mut outbox = outbox();
        outbox.push(Class::Bulk, payload(1)).unwrap();
        outbox.begin_leave();
        assert!(matches!(
            outbox.push(Class::Stream, payload(1)),
            Err(LinkSendError::Closed)
        ));
        assert_eq!(outbox.pop().map(|(class, _)| class), Some(Class::Bulk));
        assert!(!outbox.is_finished());
        assert_eq!(
            outbox.pop(),
            Some((Class::Control, ControlFrame::Leave.payload()))
        );
        assert_eq!(outbox.pop(), None);
        assert!(outbox.is_finished());
    }

    proptest! {
        #[test]
        fn bytes_are_counted_exactly_and_order_is_kept_in_a_class(steps in proptest::collection::vec((0_u8..3, 0_usize..400), 0..100)) {
            let mut outbox = outbox();
            let mut model: VecDeque<Bytes> = VecDeque::new();
            for (n, (step, size)) in steps.into_iter().enumerate() {
                if step == 0 {
                    prop_assert_eq!(outbox.pop(), model.pop_front().map(|payload| (Class::Stream, payload)));
                } else {
                    let payload = Bytes::from(vec![n as u8; size]);
                    if outbox.push(Class::Stream, payload.clone()).is_ok() {
                        model.push_back(payload);
                    }
                }
                let expected: usize = model.iter().map(|payload| payload.len() + HEADER_BYTES).sum();
                prop_assert_eq!(outbox.queued_bytes(Class::Stream), expected);
                prop_assert!(expected < 1_000 + 400 + HEADER_BYTES);
            }
        }
    }
}

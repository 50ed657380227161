//! The cluster's events, in batches.
//!
//! The links run on the actor's thread. While it applies frames, the node neither acknowledges writes nor
//! sends heartbeats, and to its peers it looks paused. So the inbox yields after about one large frame.

use std::cell::Cell;
use std::rc::Rc;

use futures::Stream;
use headcount_cluster::ClusterEvent;
use tokio::sync::mpsc;

use crate::types::limits::FRAME_TARGET_BYTES;

const MAX_BATCH_EVENTS: usize = 64;

/// The inbox yields once it has passed on frames of this size without running empty.
const TURN_BYTES: usize = FRAME_TARGET_BYTES / 2;

pub(super) struct Inbox {
    events: mpsc::Receiver<ClusterEvent>,
    turn_bytes: usize,
    has_unread_frames: Rc<Cell<bool>>,
}

impl Inbox {
    /// `has_unread_frames` is set from a full turn until the links have had theirs and delivered nothing.
    pub(super) fn new(
        events: mpsc::Receiver<ClusterEvent>,
        has_unread_frames: Rc<Cell<bool>>,
    ) -> Self {
        Self {
            events,
            turn_bytes: 0,
            has_unread_frames,
        }
    }

    pub(super) fn into_batches(self) -> impl Stream<Item = Vec<ClusterEvent>> {
        futures::stream::unfold(self, |mut inbox| async {
            Some((inbox.next_batch().await?, inbox))
        })
    }

    /// The events that are ready together. Most batches have one, and `recv_many` would not stop at a size.
    async fn next_batch(&mut self) -> Option<Vec<ClusterEvent>> {
        if self.turn_bytes >= TURN_BYTES {
            tokio::task::yield_now().await;
            self.turn_bytes = 0;
        }
        if self.events.is_empty() {
            self.turn_bytes = 0;
            self.has_unread_frames.set(false);
        }
        let first = self.events.recv().await?;
        self.turn_bytes += frame_bytes(&first);
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH_EVENTS
            && self.turn_bytes < TURN_BYTES
            && let Ok(event) = self.events.try_recv()
        {
            self.turn_bytes += frame_bytes(&event);
            batch.push(event);
        }
        if self.turn_bytes >= TURN_BYTES {
            self.has_unread_frames.set(true);
        }
        Some(batch)
    }
}

fn frame_bytes(event: &ClusterEvent) -> usize {
    match event {
        ClusterEvent::Frame { payload, .. } => payload.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt as _, StreamExt as _};
    use headcount_cluster::{Class, Origin};

    use super::*;

    /// The length of each poll's batch, or `None` if it was pending, and whether frames were then unread.
    fn poll(frames: usize, bytes: usize, times: usize) -> Vec<(Option<usize>, bool)> {
        let (sender, receiver) = mpsc::channel(frames);
        for _ in 0..frames {
            let frame = ClusterEvent::Frame {
                from: Origin(0),
                class: Class::Stream,
                payload: vec![0; bytes].into(),
            };
            sender.try_send(frame).unwrap();
        }
        let has_unread_frames = Rc::new(Cell::new(false));
        let mut batches = pin!(Inbox::new(receiver, Rc::clone(&has_unread_frames)).into_batches());
        let poll = |_| {
            let batch = batches.next().now_or_never().flatten();
            (batch.map(|it| it.len()), has_unread_frames.get())
        };
        (0..times).map(poll).collect()
    }

    #[test]
    fn the_links_run_after_each_large_frame() {
        let (frame, pause) = ((Some(1), true), (None, true));
        assert_eq!(
            poll(2, FRAME_TARGET_BYTES, 5),
            [frame, pause, frame, pause, (None, false)]
        );
    }

    #[test]
    fn small_frames_add_up_to_a_turn_across_batches() {
        assert_eq!(
            poll(101, TURN_BYTES.div_ceil(100), 5),
            [
                (Some(64), false),
                (Some(36), true),
                (None, true),
                (Some(1), true),
                (None, false)
            ]
        );
    }
}

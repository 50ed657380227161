//! Frame scheduling: chooses what to send to a peer when its link has room.

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Class, Origin, WallMs};

use crate::format::wire::{self, Frame};
use crate::protocol::State;
use crate::protocol::peers::outbox::Due;
use crate::protocol::peers::{Fragments, SendTurn};

/// The byte budget for frames that a calling thread sends itself. No new frame is started beyond
/// it.
const DIRECT_WRITE_BYTES: usize = 4096;

impl State {
    /// Call it after [`peers_with_output`](Self::peers_with_output). If the node is busy, it holds back
    /// further changes of rosters and subscriptions, and returns when to call [`end_hold`](Self::end_hold).
    pub(crate) fn begin_hold(&mut self, now: WallMs) -> Option<Duration> {
        self.peers.begin_hold(now)
    }

    pub(crate) fn end_hold(&mut self) {
        self.peers.end_hold();
    }

    /// Records that bytes have arrived from a peer, which need not complete a frame.
    pub(crate) fn record_bytes(&mut self, from: Origin, now: WallMs) {
        self.peers.record_bytes(from, now);
    }

    /// Returns whether writers must wait for the peers to catch up.
    pub(crate) fn update_backpressure(&mut self, has_unread_frames: bool, now: WallMs) -> bool {
        let were_waiting = self.peers.must_writers_wait();
        self.peers
            .update_backpressure(&self.replica, has_unread_frames, now);
        let must_wait = self.peers.must_writers_wait();
        self.stats.write_pauses += u64::from(must_wait && !were_waiting);
        must_wait
    }

    /// The next few frames of the ordered stream to a peer; none while large messages wait.
    pub(crate) fn poll_direct_write(&mut self, to: Origin) -> Vec<Bytes> {
        let (mut frames, mut bytes) = (
            Vec::new(),
            self.peers
                .get(&to)
                .map_or(0, |peer| peer.outbox().message_bytes()),
        );
        // With their headers, the frames must fit above the low watermark of the link's queue.
        let most_bytes = Knob::StreamQueueBytes.cap(16 * DIRECT_WRITE_BYTES) / 16;
        while bytes < most_bytes
            && let Some(frame) = self.poll_stream(to)
        {
            bytes += frame.len();
            frames.push(frame);
        }
        frames
    }

    /// The next frame of the ordered stream to a peer; `None` when nothing is due.
    pub fn poll_stream(&mut self, to: Origin) -> Option<Bytes> {
        self.poll_fragmented(to, Class::Stream, Self::next_stream_frame)
    }

    fn next_stream_frame(&mut self, to: Origin) -> Option<Bytes> {
        if self.closed {
            // A node that is leaving also waits for the writes that it makes meanwhile.
            self.request_acks();
        }
        if let Some(frame) = self.position_frame(to) {
            return Some(wire::encode(&frame).into());
        }
        let head = self.last_seq();
        let peer = self.peers.get_mut(to).filter(|peer| peer.is_linked())?;
        if peer.outbox().is_part_due() {
            return peer.take_part();
        }
        if let Some(frame) = peer.link.acks.next_frame() {
            return Some(wire::encode(&frame).into());
        }
        let waiting = peer.outbox().len();
        let frame = match peer.outbox().due() {
            Some(Due::Now) => self.queued_frame(to),
            Some(Due::After(seq)) => self
                .committed_ops_frame(to)
                .or_else(|| self.own_ops_frame(to, seq))
                .or_else(|| self.queued_frame(to)),
            None => {
                // Alternate, so that a node that writes continuously still serves repairs.
                match peer.link.turn.take() {
                    SendTurn::Push => self
                        .own_ops_frame(to, head)
                        .or_else(|| self.repair_frame(to)),
                    SendTurn::Repair => self
                        .repair_frame(to)
                        .or_else(|| self.own_ops_frame(to, head)),
                }
            }
        };
        // A large message was at the head of the queue and is now sent in parts, or a repair was
        // refused. Either makes another item due.
        let has_changed = self
            .peers
            .get(&to)
            .is_some_and(|peer| peer.outbox().len() != waiting);
        if frame.is_none() && has_changed {
            self.next_stream_frame(to)
        } else {
            frame.map(Bytes::from)
        }
    }

    /// This node's position, if it is due and the peer may lack it. It also covers the results of atomic
    /// commands, as that of a message does.
    fn position_frame(&mut self, to: Origin) -> Option<Frame> {
        let peer = self.peers.get(&to).filter(|it| it.link.is_position_due)?;
        let applied = peer.applied;
        self.peers.get_mut(to)?.link.is_position_due = false;
        self.fence_results();
        let seq = self.last_seq();
        (applied < seq).then_some(Frame::Position { seq })
    }

    /// The next part of a large message to a peer. It belongs on the ordered stream and delays what
    /// follows it, so poll for it only when little is queued there.
    pub fn poll_part(&mut self, to: Origin) -> Option<Bytes> {
        let peer = self.peers.get_mut(to).filter(|peer| peer.is_linked())?;
        peer.take_part()
    }

    /// This node's operations from the peer's cursor on, none after `until`.
    fn own_ops_frame(&mut self, to: Origin, until: u64) -> Option<Vec<u8>> {
        let peer = self.peers.get_mut(to)?;
        let cursor = peer.link.cursor?;
        let me = self.replica.origins.get(self.replica.me);
        if cursor > until {
            return None;
        }
        let Some(run) = me.log.run(cursor, until, self.batch_sizes.frame_bytes) else {
            // The log was pruned past the peer's cursor.
            peer.link.cursor = None;
            let origin = me.origin;
            return Some(wire::encode(&Frame::OpsUnavailable { origin }));
        };
        let mut bytes = wire::encode(&Frame::Ops {
            origin: me.origin,
            first: run.first,
            count: run.count,
        });
        bytes.extend_from_slice(run.bytes);
        peer.record_push(cursor + run.count, bytes.len());
        Some(bytes)
    }

    fn queued_frame(&mut self, to: Origin) -> Option<Vec<u8>> {
        self.peers
            .get_mut(to)?
            .take_queued(self.batch_sizes.frame_bytes, self.pubsub.topics())
    }

    /// The next frame or fragment for one of a link's queues. `poll` supplies whole frames.
    pub(super) fn poll_fragmented(
        &mut self,
        to: Origin,
        class: Class,
        poll: fn(&mut Self, Origin) -> Option<Bytes>,
    ) -> Option<Bytes> {
        let (is_bulk, sizes) = (class == Class::Bulk, self.batch_sizes);
        if !self.peers.get(&to)?.link.fragments[usize::from(is_bulk)].has_unsent() {
            let frame = poll(self, to)?;
            if !Fragments::are_needed_for(&frame, sizes) {
                return Some(frame);
            }
            let peer = self.peers.get_mut(to)?;
            peer.link.fragments[usize::from(is_bulk)].begin(frame);
        }
        Some(self.peers.get_mut(to)?.link.fragments[usize::from(is_bulk)].take_next(is_bulk, sizes))
    }
}

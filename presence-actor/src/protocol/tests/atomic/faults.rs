//! Fault injection: nodes that disagree about membership, pause, or receive frames late.
//!
//! [`World`] delivers all frames in flight and treats all nodes alike. With these helpers a test
//! chooses which nodes run and which frames arrive, one by one where the order matters. Each input
//! is followed by [`drive_atomic`](crate::protocol::State::drive_atomic), as in the shell. Frames that
//! are delivered directly bypass the link's queue, which must then be empty.

use bytes::Bytes;
use headcount_cluster::GoneReason;

use super::CallHandle;
use crate::format::wire;
use crate::format::wire::Frame;
use crate::protocol::State;
pub(super) use crate::protocol::tests::world::ROUND_MS;
use crate::protocol::tests::world::World;
use crate::types::error::Error;

/// A frame that has left its sender and not arrived.
#[derive(Debug)]
pub(in crate::protocol::tests) struct InFlightFrame {
    pub(super) from: usize,
    pub(super) to: usize,
    frame: Bytes,
}

impl InFlightFrame {
    pub(super) fn decode(&self) -> Frame {
        wire::decode(&mut &self.frame[..]).unwrap()
    }

    pub(super) fn is_operations(&self) -> bool {
        matches!(wire::decode(&mut &self.frame[..]), Ok(Frame::Ops { .. }))
    }

    pub(super) fn is_request(&self) -> bool {
        matches!(
            wire::decode(&mut &self.frame[..]),
            Ok(Frame::AtomicRequest { .. })
        )
    }
}

impl World {
    /// Lets a node make all possible progress on atomic commands.
    pub(super) fn settle_calls(&mut self, node: usize) {
        let now = self.now;
        self.nodes[node].drive_atomic(now);
    }

    /// Gossip rounds of some nodes, with everything delivered in between.
    pub(super) fn run_rounds_on(&mut self, nodes: &[usize], rounds: usize) {
        for _ in 0..rounds {
            self.advance(ROUND_MS);
            for node in nodes {
                self.gossip(*node);
            }
            self.flush();
        }
    }

    /// Runs a gossip round on some nodes without delivering frames. No time passes.
    pub(super) fn gossip_undelivered(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.gossip(*node);
            self.settle_calls(*node);
        }
    }

    /// Marks node `of` as Up or Down on node `at`.
    pub(in crate::protocol::tests) fn set_status(&mut self, at: usize, of: usize, up: bool) {
        let (member, now) = (self.members[of].clone(), self.now);
        if up {
            self.nodes[at].handle_member_up(&member, now);
        } else {
            self.nodes[at].handle_member_down(&member, now);
        }
        self.settle_calls(at);
    }

    /// Isolates a node and marks it Gone on the nodes `at`.
    pub(super) fn remove_node(&mut self, node: usize, reason: GoneReason, at: &[usize]) {
        self.isolate(node);
        let (member, now) = (self.members[node].clone(), self.now);
        for other in at {
            self.nodes[*other].handle_member_gone(&member, reason, now);
        }
    }

    /// Clears a node's operation logs, so that a peer that is behind must load a snapshot.
    pub(super) fn clear_logs(&mut self, node: usize) {
        let origins = &mut self.nodes[node].replica.origins;
        for ix in origins.indices() {
            origins.get_mut(ix).log.clear();
        }
    }

    /// Moves a node's hybrid logical clock ahead.
    pub(super) fn advance_clock(&mut self, node: usize, ahead_ms: u64) {
        let ahead = self.now.plus_ms(ahead_ms);
        self.nodes[node].replica.clock.tick(ahead);
    }

    /// Lets the leader, node 0, execute the requests of node 1 and commit them with node 2. Node 1
    /// receives nothing.
    pub(super) fn commit_without_caller(&mut self) {
        self.deliver_all(1, 0);
        self.exchange(&[0, 2]);
    }

    /// Cuts all links between two sets of nodes, and lets both sides notice.
    pub(in crate::protocol::tests) fn split(&mut self, one: &[usize], other: &[usize]) {
        for (a, b) in one.iter().flat_map(|a| other.iter().map(|b| (*a, *b))) {
            self.cut(a, b);
            self.set_status(a, b, false);
            self.set_status(b, a, false);
        }
    }

    /// Abandons a call. Returns the error that its caller gets.
    pub(super) fn abandon_call(&mut self, node: usize, call: CallHandle) -> Error {
        let CallHandle::Pending { number, outcome } = call else {
            panic!("it has ended: {call:?}")
        };
        drop(outcome);
        let error = self.nodes[node].cancel_call(number);
        self.settle_calls(node);
        error
    }

    /// Transmits all pending frames of `from`, and delivers those for `to`.
    pub(super) fn send_to(&mut self, from: usize, to: usize) {
        self.transmit(from, usize::MAX);
        while self.deliver(from, to, false) {}
        self.settle_calls(to);
    }

    /// Delivers frame by frame until none is in flight. No time passes.
    pub(super) fn flush_frame_by_frame(&mut self) {
        let mut moved = true;
        while std::mem::take(&mut moved) {
            (0..self.nodes.len()).for_each(|node| self.transmit(node, 1));
            for (from, to) in self.pairs() {
                if self.deliver(from, to, false) {
                    moved = true;
                    self.settle_calls(to);
                }
            }
        }
    }

    /// Takes the frames that `from` has pending for `to`.
    pub(in crate::protocol::tests) fn take_sent(
        &mut self,
        from: usize,
        to: usize,
    ) -> Vec<InFlightFrame> {
        let origin = self.origin(to);
        let frames = std::iter::from_fn(|| self.nodes[from].poll_stream(origin));
        frames
            .map(|frame| InFlightFrame { from, to, frame })
            .collect()
    }

    /// Delivers a frame that was taken earlier.
    pub(in crate::protocol::tests) fn deliver_frame(&mut self, sent: &InFlightFrame) {
        self.deliver_unsettled(sent);
        self.settle_calls(sent.to);
    }

    /// Delivers such a frame without settling, as if more frames followed at once.
    pub(super) fn deliver_unsettled(&mut self, sent: &InFlightFrame) {
        let (from, now) = (self.origin(sent.from), self.now);
        self.nodes[sent.to]
            .handle_frame(from, &sent.frame, now)
            .unwrap();
    }

    /// Delivers a frame that `from` never sent.
    pub(super) fn inject_frame(&mut self, from: usize, to: usize, frame: &Frame) {
        let (from_origin, now) = (self.origin(from), self.now);
        self.nodes[to]
            .handle_frame(from_origin, &wire::encode(frame).into(), now)
            .unwrap();
        self.settle_calls(to);
    }

    /// Delivers all frames that `from` has pending for `to`.
    pub(super) fn deliver_all(&mut self, from: usize, to: usize) {
        for sent in self.take_sent(from, to) {
            self.deliver_frame(&sent);
        }
    }

    /// Exchanges frames among these nodes until none is pending. Other nodes receive nothing.
    pub(in crate::protocol::tests) fn exchange(&mut self, nodes: &[usize]) {
        let pairs: Vec<_> = self
            .pairs()
            .into_iter()
            .filter(|(a, b)| nodes.contains(a) && nodes.contains(b))
            .collect();
        for node in nodes {
            self.settle_calls(*node);
        }
        let mut moved = true;
        while std::mem::take(&mut moved) {
            for (from, to) in &pairs {
                let sent = self.take_sent(*from, *to);
                moved |= !sent.is_empty();
                for sent in &sent {
                    self.deliver_frame(sent);
                }
            }
            let now = self.now;
            for node in nodes {
                while self.nodes[*node].work(now) {}
            }
        }
    }

    /// Delivers all pending frames except operations, which are returned.
    pub(in crate::protocol::tests) fn deliver_all_but_ops(
        &mut self,
        from: usize,
        to: usize,
    ) -> Vec<InFlightFrame> {
        let (held, delivered): (Vec<_>, Vec<_>) = self
            .take_sent(from, to)
            .into_iter()
            .partition(InFlightFrame::is_operations);
        for sent in &delivered {
            self.deliver_frame(sent);
        }
        held
    }

    /// Delivers one frame of each class. Returns whether there was any.
    pub(super) fn deliver_one(&mut self, from: usize, to: usize) -> bool {
        if !self.is_linked(from, to) {
            return false;
        }
        let origin = self.origin(to);
        let mut moved = false;
        for poll in [State::poll_stream, State::poll_bulk] {
            if let Some(frame) = poll(&mut self.nodes[from], origin) {
                self.deliver_frame(&InFlightFrame { from, to, frame });
                moved = true;
            }
        }
        let now = self.now;
        while self.nodes[to].work(now) {}
        moved
    }

    /// All pairs of two nodes, in both directions.
    pub(super) fn pairs(&self) -> Vec<(usize, usize)> {
        let nodes = self.nodes.len();
        (0..nodes)
            .flat_map(|a| (0..nodes).map(move |b| (a, b)))
            .filter(|(a, b)| a != b)
            .collect()
    }
}

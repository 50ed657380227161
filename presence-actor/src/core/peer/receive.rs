//! Handling of frames received from peers.
//!
//! Malformed input yields an error that gives the reason. Operations decoded before the error stay
//! applied, because each operation is self-contained.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::codec::{self, CodecError};
use headcount_cluster::{GoneReason, Hlc, NodeId, Origin, WallMs};

use super::comparison::CompareRequest;
use crate::atomic::Dot;
use crate::borrowed_bytes::Raw;
use crate::core::atomic::CallRequest;
use crate::core::peers::{Handshake, Peer};
use crate::core::{State, StateEvent};
use crate::dot::OriginIx;
use crate::encoding::op::{OpKind, TransactionMarker};
use crate::op::{Action, Op};
use crate::origin::op_buffer::OpBuffer;
use crate::pubsub::direct;
use crate::pubsub::interest::SubscriptionKind;
use crate::store::authors::OriginStatus;
use crate::term_origin;
use crate::wire;
use crate::wire::{Frame, KnownVersions, SubscriberCount};

type MemberLists = (Vec<(Origin, NodeId)>, Vec<NodeId>);

/// Operations that were received but not applied yet.
#[derive(Debug, Default)]
pub(crate) struct IncomingOps {
    /// The unprocessed remainder of the last frame of operations.
    unapplied: Option<UnappliedOps>,
    /// Whether blocked operations may be applicable once that frame is processed.
    draining: bool,
    /// The origins whose streams are blocked on missing dependencies.
    blocked: BTreeSet<OriginIx>,
}

impl IncomingOps {
    /// Whether a frame is only partly processed.
    fn has_backlog(&self) -> bool {
        self.unapplied.is_some() || self.draining
    }

    /// Schedules a retry of the blocked operations.
    pub(super) fn schedule_drain(&mut self) {
        self.draining = true;
    }

    /// The origins whose streams are blocked on missing dependencies.
    pub(crate) fn blocked(&self) -> impl Iterator<Item = OriginIx> {
        self.blocked.iter().copied()
    }

    pub(crate) fn is_blocked(&self, ix: OriginIx) -> bool {
        self.blocked.contains(&ix)
    }
}

/// The unprocessed remainder of a batch of one origin's operations.
#[derive(Debug)]
struct UnappliedOps {
    /// The peer that sent it.
    from: Origin,
    author: Origin,
    /// The sequence number of the first remaining operation.
    next: u64,
    ops: Bytes,
    /// Whether they are from the Raft log. No snapshot can replace those, so none may be dropped.
    is_committed: bool,
}

impl State {
    /// Handles a frame from a peer. To bound latency, only one slice of its operations is applied.
    /// Call [`handle_backlog`](Self::handle_backlog) for the remainder.
    ///
    /// # Errors
    /// [`CodecError`] if the frame is malformed. The link should then be closed.
    pub fn handle_frame(
        &mut self,
        from: Origin,
        payload: &Bytes,
        now: WallMs,
    ) -> Result<(), CodecError> {
        if !self.peers.get(&from).is_some_and(Peer::is_linked) {
            return Ok(()); // the link is already closed
        }
        if self.has_obsolete_file() {
            return Ok(());
        }
        self.peers.wake_shell();
        self.finish_backlog(now);
        let handled = self.decode_and_dispatch(from, payload, now);
        if handled.is_err() {
            self.stats.garbage_frames += 1;
        }
        self.update_readiness();
        handled
    }

    fn decode_and_dispatch(
        &mut self,
        from: Origin,
        payload: &Bytes,
        now: WallMs,
    ) -> Result<(), CodecError> {
        let mut tail = &payload[..];
        let start = |tail: &[u8]| payload.len() - tail.len();
        match wire::decode(&mut tail)? {
            Frame::Ops { origin, first, .. } => {
                self.handle_ops(from, origin, first, payload.slice(start(tail)..), now)?;
            }
            Frame::Interest {
                version,
                reset,
                count,
            } => self.handle_interest(from, version, reset, count, tail)?,
            Frame::Messages { after, .. } => {
                self.handle_messages(from, after, payload.slice(start(tail)..))?;
            }
            Frame::MessagePart { after, is_last } => {
                self.handle_part(from, after, is_last, tail)?;
            }
            Frame::Snapshot { id, last, .. } => {
                self.handle_snapshot(from, id, last, payload.slice(start(tail)..));
            }
            Frame::Fragment { is_bulk, is_last } => {
                if let Some(frame) = self.reassemble(from, is_bulk, is_last, tail)? {
                    self.decode_and_dispatch(from, &frame, now)?;
                }
            }
            frame => self.dispatch_frame(from, frame, now),
        }
        Ok(())
    }

    /// Handles a frame without trailing data. It comes from a peer, or from this node when it is a
    /// key's home node itself.
    pub(crate) fn dispatch_frame(&mut self, from: Origin, frame: Frame, now: WallMs) {
        match frame {
            Frame::Hello {
                known,
                ready,
                gone,
                up,
                absent,
            } => {
                self.handle_gone_list(gone, now);
                self.handle_hello(from, &known, ready.then_some((up, absent)), now);
            }
            // These are frequent, and no call waits for them.
            Frame::Vector {
                known,
                ready,
                resync,
            } => return self.handle_vector(from, &known, ready, resync),
            Frame::Applied { seq } => return self.handle_applied(from, seq),
            Frame::AckRequest { seq } => return self.handle_ack_request(from, seq),
            Frame::InterestApplied { version } => return self.handle_interest_ack(from, version),
            Frame::CompareRequest { id, vector, keys } => {
                return self.handle_compare(from, CompareRequest { id, vector, keys });
            }
            Frame::CompareReply {
                id,
                vector,
                missing,
            } => return self.handle_compared(from, id, vector, missing),
            Frame::ExpiryCheck { number } => return self.handle_expiry_check(from, number, now),
            Frame::ExpiryReport { number, report } => {
                return self.handle_expiry_report(from, number, report);
            }
            Frame::Pull { number, vector } => self.handle_pull(from, number, vector),
            Frame::LogTruncated { number } => self.handle_beyond_log(from, number),
            Frame::Missed { topic, count } => self.topics.notify_missed(topic.as_deref(), count),
            Frame::Gone {
                gone,
                reason: GoneReason::GraceOver,
            } => {
                let newly_gone = gone
                    .into_iter()
                    .filter(|(origin, _)| !self.origins.is_gone(*origin))
                    .collect();
                self.handle_gone_list(newly_gone, now);
            }
            Frame::Gone { gone, reason } => {
                let gone: Vec<Origin> = gone.into_iter().map(|(origin, _)| origin).collect();
                self.handle_gone(&gone, reason, now);
            }
            Frame::SnapshotRequest { id } => self.serve_snapshot(from, id),
            Frame::SnapshotRefused { id } => self.handle_snapshot_refused(from, id),
            Frame::AtomicRequest {
                number,
                command,
                after,
                ..
            } => {
                self.handle_call(
                    from,
                    CallRequest {
                        number,
                        command,
                        after,
                        dependencies: Vec::new(),
                    },
                    now,
                );
            }
            Frame::AtomicRequestAfter {
                number,
                command,
                after,
                dependencies,
                ..
            } => {
                self.handle_call(
                    from,
                    CallRequest {
                        number,
                        command,
                        after,
                        dependencies,
                    },
                    now,
                );
            }
            Frame::AtomicReplyAfter {
                number,
                outcome,
                after,
            } => self.handle_reply_after(from, number, outcome, after),
            Frame::Fetch { first, last } => return self.handle_fetch(from, first, last),
            Frame::AtomicReply { number, outcome } => self.handle_reply(from, number, outcome),
            Frame::Cancel { number } => self.handle_cancel(from, number, now),
            Frame::Wait {
                number,
                keys,
                since,
            } => self.handle_wait(from, number, &keys, since, now),
            Frame::CancelWait { number } => self.remove_waiter(from, number, now),
            Frame::Offer { number, key } => self.handle_offer(from, number, key),
            Frame::LeaseRequest {
                number,
                view,
                until,
            } => self.handle_lease_request(from, number, view, until, now),
            Frame::LeaseReply {
                number,
                vector,
                used,
            } => self.handle_lease_response(from, number, vector, used, now),
            Frame::Status(status) => self.handle_status(from, *status),
            Frame::LeaveAck => self.handle_leave_ack(from),
            Frame::Raft {
                generation,
                to,
                message,
            } => self.handle_raft_message(from, (generation, to), *message),
            // Only older releases act on these.
            Frame::Vote { .. }
            | Frame::Confirmed
            | Frame::LeaseExpired
            | Frame::PopsRequest
            | Frame::PopsReply => return,
            Frame::RedisRole(role) => self.handle_redis_role(from, role),
            Frame::RedisHost { host, port } => self.handle_redis_host(from, (host, port)),
            Frame::DiskFull(is_full) => self.handle_disk_full(from, is_full),
            Frame::Restored { at } => self.handle_restored(at),
            // A node that is Up here is not removed, whatever another node believes about it.
            Frame::Forget { node } => drop(self.forget_node(&node)),
            // These have trailing data and are handled by the caller.
            Frame::Ops { .. }
            | Frame::Interest { .. }
            | Frame::Messages { .. }
            | Frame::MessagePart { .. }
            | Frame::Fragment { .. }
            | Frame::Snapshot { .. } => {}
        }
        // Any other frame may unblock a call or a home node.
        self.wake_atomic();
    }

    /// Handles the first frame on a link. A peer that is ready lists its members: those that are Up,
    /// and the absent ones.
    fn handle_hello(
        &mut self,
        from: Origin,
        known: &KnownVersions,
        members: Option<MemberLists>,
        now: WallMs,
    ) {
        let Some(peer) = self.peers.get_mut(from) else {
            return;
        };
        peer.link.handshake = Handshake::Complete;
        let ready = members.is_some();
        if let Some((up, absent)) = members {
            // A node that is Up counts as absent here until this node has contacted it.
            let uncontacted = up
                .iter()
                .filter(|(origin, _)| !self.peers.contains_key(origin));
            let uncontacted: Vec<NodeId> = uncontacted
                .map(|(_, node)| node.clone())
                .chain(absent)
                .collect();
            self.add_absent_nodes(uncontacted);
            self.expect_nodes(up);
        }
        self.handle_vector(from, known, ready, true);
        if self.forgotten_of(from).next().is_some() {
            // This node's `Hello` omitted them, because the peer had not mentioned them
            // yet.
            self.send_vector(from, false);
        }
        self.send_status(from);
        self.atomic_link_changed(from, now);
    }

    /// Handles a peer's list of Gone origins, each with the milliseconds during which it may still
    /// return after timing out. The hold also applies to nodes that this one has never contacted,
    /// because all nodes that knew them may be gone when they return.
    fn handle_gone_list(&mut self, gone: Vec<(Origin, u64)>, now: WallMs) {
        let (timed_out, ended): (Vec<_>, Vec<_>) =
            gone.into_iter().partition(|(_, held_ms)| *held_ms > 0);
        for (origin, held_ms) in &timed_out {
            self.hold_gc(*origin, Duration::from_millis(*held_ms));
        }
        for (gone, reason) in [
            (timed_out, GoneReason::GraceOver),
            (ended, GoneReason::Reported),
        ] {
            let gone: Vec<Origin> = gone.into_iter().map(|(origin, _)| origin).collect();
            self.handle_gone(&gone, reason, now);
        }
    }

    pub(crate) fn handle_gone(&mut self, gone: &[Origin], reason: GoneReason, now: WallMs) {
        let mut newly_gone = Vec::new();
        for origin in gone {
            if reason == GoneReason::Left
                && let Some(node) = self.expected_node_name(*origin).cloned()
            {
                self.peers.forget_timeout(&node);
            }
            let linked = self.peers.get_mut(*origin).filter(|peer| peer.is_linked());
            if let (GoneReason::Left, Some(peer)) = (reason, linked) {
                // A third node's report has overtaken the leave notification. The leaving node's
                // last frames are still in flight, and it expects its leave to be acknowledged.
                peer.link.left_elsewhere = true;
            } else if self.origins.find(*origin).is_none() {
                // Nothing from this origin is or will be stored here. The membership layer must
                // know too: a live node with this origin must be notified before it gets a link,
                // over which it would load a snapshot that lacks its own ephemeral entries.
                if !self.origins.is_gone(*origin) {
                    self.replica.origins.forgotten.record(*origin, 0);
                    self.events
                        .push_back(StateEvent::DeclareGone(*origin, reason));
                }
            } else if self.mark_gone(*origin, reason, now) {
                self.events
                    .push_back(StateEvent::DeclareGone(*origin, reason));
                newly_gone.push(*origin);
            }
        }
        if !newly_gone.is_empty() {
            self.broadcast_gone(&newly_gone, reason);
            self.update_readiness();
        }
    }

    fn handle_applied(&mut self, from: Origin, seq: u64) {
        let (me, head) = (self.origin(), self.last_seq());
        let Some(peer) = self.peers.get_mut(from) else {
            return;
        };
        if seq > head {
            self.events
                .push_back(StateEvent::IdentityReused { peer: from });
            return;
        }
        peer.applied = peer.applied.max(seq);
        let known = peer.vector.entry(me).or_default();
        *known = seq.max(*known);
        self.max_acked = self.max_acked.max(seq);
    }

    /// Handles a peer's version vector. `resync` also resets the peer's cursor, the next local
    /// operation to push. A peer without a cursor may get one from any vector, because another node
    /// may have supplied the missing history of Gone origins in the meantime.
    fn handle_vector(&mut self, from: Origin, known: &KnownVersions, ready: bool, resync: bool) {
        let me = self.origin();
        let reported = known
            .iter()
            .find(|(origin, _)| *origin == me)
            .map_or(0, |(_, seq)| seq);
        self.handle_applied(from, reported);
        let mine = self.replica.origins.get(self.replica.me);
        let resets_cursor = resync
            || self
                .peers
                .get(&from)
                .is_some_and(|peer| peer.link.cursor.is_none());
        let reaches = resets_cursor
            && mine.log.covers(reported + 1, mine.applied)
            && !self.is_missing_gone_history(&known.iter().collect());
        let origins = &self.replica.origins;
        let Some(peer) = self.peers.get_mut(from) else {
            return;
        };
        if resets_cursor {
            peer.link.cursor = reaches.then_some(reported + 1);
        }
        if resync {
            // Earlier acknowledgements belong to another link. The new report is authoritative.
            peer.applied = reported.min(mine.applied);
        }
        if ready && peer.link.sync_target.is_none() {
            peer.link.sync_target = Some(known.iter().collect());
        }
        let was_ready = std::mem::replace(&mut peer.ready, ready);
        peer.update_vector(known, |origin| origins.find(origin).is_some());
        self.confirm_tombstones(from, known);
        self.prune_replies(from);
        if was_ready != ready {
            self.readiness.set_peer_ready(from, ready);
            self.invalidate_view();
        }
        let behind: Vec<(Origin, u64)> = known
            .iter()
            .filter(|(origin, seq)| *origin != me && *seq > self.last_received(*origin))
            .collect();
        if behind.is_empty() {
            return;
        }
        if self.readiness.is_ready() {
            for (origin, target) in behind {
                // Do not pull yet: the operations are probably in flight.
                self.pulls
                    .record_lag(origin, target, from, self.uptime.round());
            }
        } else if self.readiness.last_pull_round != Some(self.uptime.round()) {
            // Pull from one peer per round, because the others would send duplicates.
            self.readiness.last_pull_round = Some(self.uptime.round());
            self.pull(from);
        }
    }

    /// The sequence number of an origin's last received operation, whether applied or pending.
    pub(crate) fn last_received(&self, origin: Origin) -> u64 {
        let Some(ix) = self.origins.find(origin) else {
            return 0;
        };
        let state = self.origins.get(ix);
        state.buffer.last().unwrap_or(0).max(state.applied)
    }

    /// Handles a batch of an origin's operations: one slice now, the rest in
    /// [`handle_backlog`](Self::handle_backlog).
    fn handle_ops(
        &mut self,
        from: Origin,
        author: Origin,
        next: u64,
        ops: Bytes,
        now: WallMs,
    ) -> Result<(), CodecError> {
        if author == self.origin() {
            return Ok(());
        }
        self.incoming.unapplied = Some(UnappliedOps {
            from,
            author,
            next,
            ops,
            is_committed: false,
        });
        self.apply_slice(now)
    }

    /// Applies committed operations at once, after those that were received earlier.
    pub(crate) fn apply_all_ops(&mut self, author: Origin, first: u64, ops: Bytes, now: WallMs) {
        self.finish_backlog(now);
        self.incoming.unapplied = Some(UnappliedOps {
            from: self.leader().unwrap_or(author),
            author,
            next: first,
            ops,
            is_committed: true,
        });
        self.finish_backlog(now);
    }

    /// Whether a frame is only partly processed.
    pub fn has_backlog(&self) -> bool {
        self.incoming.has_backlog()
    }

    /// Processes the next slice of the last frame. Returns whether more remains.
    ///
    /// # Errors
    /// [`CodecError`] if the frame is malformed. The link that it arrived on should then be closed.
    pub fn handle_backlog(&mut self, now: WallMs) -> Result<bool, CodecError> {
        if !self.has_backlog() {
            return Ok(false);
        }
        self.peers.wake_shell();
        let applied = self.apply_slice(now);
        if applied.is_err() {
            self.stats.garbage_frames += 1;
        }
        self.update_readiness();
        applied.map(|()| self.has_backlog())
    }

    /// Processes the next slice where the caller cannot close the link, so errors are only logged.
    pub(crate) fn work_on_backlog(&mut self, now: WallMs) {
        if let Err(error) = self.handle_backlog(now) {
            tracing::warn!(node = %self.name(), %error, "a queued operation is malformed");
        }
    }

    /// Finishes the previous frame first, so that no later frame overtakes an operation.
    fn finish_backlog(&mut self, now: WallMs) {
        while self.has_backlog() {
            self.work_on_backlog(now);
        }
    }

    fn apply_slice(&mut self, now: WallMs) -> Result<(), CodecError> {
        let mut budget = self.batch_sizes.slice_entries;
        self.incoming.draining |= self.incoming.unapplied.is_some();
        if let Some(run) = self.incoming.unapplied.take() {
            self.apply_ops(run, &mut budget, now)?;
        }
        if self.incoming.unapplied.is_none() && std::mem::take(&mut self.incoming.draining) {
            self.incoming.draining = !self.drain_op_buffers(&mut budget, now)?;
        }
        self.replica.repeat_erasures();
        self.replica.notify_watchers(Some(self.origin()), now);
        self.deliver_buffered();
        self.resume_dependents();
        Ok(())
    }

    fn apply_ops(
        &mut self,
        mut run: UnappliedOps,
        budget: &mut usize,
        now: WallMs,
    ) -> Result<(), CodecError> {
        let (from, author, mut next) = (run.from, run.author, run.next);
        let ix = self.replica.intern(author);
        let mut stamp = Hlc::default();
        let mut tail = &run.ops[..];
        while !tail.is_empty() && *budget > 0 {
            let before = tail;
            let op = wire::decode_op(&mut tail)?;
            let raw = &before[..before.len() - tail.len()];
            *budget = budget.saturating_sub(self.cost_of(ix, &op.action));
            stamp = stamp.max(op.stamp);
            let expected = self.last_received(author);
            if next <= expected {
                self.stats.duplicate_ops += 1;
            } else if next > expected + 1 {
                self.pulls
                    .record_lag(author, next, from, self.uptime.round());
                tail = &[];
            } else if self.origins.get(ix).buffer.is_empty()
                && !TransactionMarker::Begin.matches(raw)
                && self.has_dependencies_applied(&op)
            {
                self.apply_remote(ix, next, &op, raw, now);
            } else if run.is_committed || self.origins.get(ix).buffer.has_room_for(raw) {
                let round = self.uptime.round();
                let buffer = &mut self.replica.origins.get_mut(ix).buffer;
                buffer.push(next, raw);
                buffer.waiting_since.get_or_insert(round);
                self.track_dependencies(&op, from);
                self.incoming.blocked.insert(ix);
            } else {
                tail = &[];
            }
            next += 1;
        }
        self.observe_stamp(stamp, author, now);
        if author == from {
            self.schedule_ack(from);
        }
        if !tail.is_empty() {
            (run.next, run.ops) = (next, run.ops.slice_ref(tail));
            self.incoming.unapplied = Some(run);
        }
        Ok(())
    }

    /// The approximate number of entries that applying an operation changes.
    fn cost_of(&self, author: OriginIx, action: &Action<'_>) -> usize {
        if let Action::EndSession { session } = action {
            self.keyspace.ledger.location_count(author, *session).max(1)
        } else {
            action.weight()
        }
    }

    /// An operation's dependencies normally arrive on their authors' links. If there is no such
    /// link, they are pulled in the next round from the peer that sent the operation, which has
    /// them.
    fn track_dependencies(&mut self, op: &Op<'_>, from: Origin) {
        if let Some(seen) = op
            .action
            .observed()
            .filter(|_| op.result.is_some() || OpKind::of(op) == OpKind::Fence)
        {
            return self.record_needed(&seen.dots, from); // a caller may be waiting
        }
        for (author, seq) in op.action.observed().into_iter().flat_map(|seen| &seen.dots) {
            let sender = self.peers.get(&self.node_behind(*author));
            let is_linked = sender.is_some_and(Peer::is_established);
            if !is_linked && self.origins.applied(*author) < *seq {
                self.pulls
                    .record_lag(*author, *seq, from, self.uptime.round());
            }
        }
    }

    fn apply_remote(&mut self, author: OriginIx, seq: u64, op: &Op<'_>, raw: &[u8], now: WallMs) {
        if let OpKind::Expiry { key } = OpKind::of(op) {
            self.restore_if_renewed(key, &self.resolve(author, seq, &op.action), now);
        }
        self.replica.apply(author, seq, op, raw, now);
        self.stats.remote_ops += 1;
        self.record_for_resweep(author, seq, op);
        self.record_remote_write(
            Dot {
                origin: self.origins.name(author),
                seq,
            },
            op,
        );
        if let Action::ResultsAcked { through } = op.action {
            self.handle_replies_acked(self.origins.name(author), through);
        }
        self.process_atomic_write();
    }

    /// Applies blocked operations whose dependencies have arrived, within a budget. Returns whether
    /// it finished.
    fn drain_op_buffers(&mut self, budget: &mut usize, now: WallMs) -> Result<bool, CodecError> {
        let mut progressed = !self.incoming.blocked.is_empty();
        while progressed {
            progressed = false;
            for ix in self.incoming.blocked.clone() {
                while let count @ 1.. = self.count_applicable(ix)? {
                    if *budget == 0 {
                        return Ok(false);
                    }
                    // A transaction may exceed the budget, because no reader may see a part of it.
                    for _ in 0..count {
                        let Some((seq, raw)) = self.replica.origins.get_mut(ix).buffer.pop() else {
                            break;
                        };
                        let op = wire::decode_op(&mut &raw[..])?;
                        *budget = budget.saturating_sub(self.cost_of(ix, &op.action));
                        self.apply_remote(ix, seq, &op, &raw, now);
                    }
                    self.replica.origins.get_mut(ix).buffer.waiting_since =
                        Some(self.replica.uptime.round());
                    progressed = true;
                }
                let state = self.replica.origins.get_mut(ix);
                if state.buffer.is_empty() {
                    state.buffer.waiting_since = None;
                    self.incoming.blocked.remove(&ix);
                    self.schedule_ack(self.origins.name(ix));
                }
            }
        }
        Ok(true)
    }

    /// How many of an origin's buffered operations can be applied together next.
    fn count_applicable(&self, ix: OriginIx) -> Result<usize, CodecError> {
        let unit = self.origins.get(ix).buffer.next_unit();
        let count = unit.len();
        for mut raw in unit {
            if !self.has_dependencies_applied(&wire::decode_op(&mut raw)?) {
                return Ok(0);
            }
        }
        Ok(count)
    }

    /// Drops the start of a transaction whose author can no longer send its end. If a peer has the
    /// whole transaction, anti-entropy fetches it from there.
    pub(super) fn drop_unfinished_transaction(&mut self, ix: OriginIx) {
        let buffer = &mut self.replica.origins.get_mut(ix).buffer;
        if buffer.awaits_commit() {
            *buffer = OpBuffer::default();
            self.incoming.blocked.remove(&ix);
        }
    }

    fn handle_interest(
        &mut self,
        from: Origin,
        version: u64,
        reset: bool,
        count: u64,
        mut tail: &[u8],
    ) -> Result<(), CodecError> {
        if reset {
            self.direct.forget(from);
            self.interest.forget(from);
        }
        let Some(peer) = self.peers.get_mut(from) else {
            return Ok(());
        };
        for _ in 0..count {
            let SubscriberCount {
                kind,
                name: Raw(name),
                count,
            } = codec::decode_next(&mut tail)?;
            match kind {
                SubscriptionKind::Topic if direct::is_direct(name) => {
                    self.direct.set_receiver(&peer.member, name, count > 0);
                }
                SubscriptionKind::Topic | SubscriptionKind::Pattern => {
                    self.interest.set(from, kind, name, count);
                }
            }
        }
        self.peers.send(from, &Frame::InterestApplied { version });
        Ok(())
    }

    /// Declares an origin Gone if it has not been a known member for the grace period. The nodes
    /// that would have declared it are Gone themselves.
    pub(crate) fn expire_unknown_origins(&mut self, now: WallMs) {
        let age = self.uptime.uptime();
        for ix in self.origins.indices() {
            let state = self.origins.get(ix);
            let origin = state.origin;
            // A term from a file that was written with `majority`. No later leader will end it.
            if term_origin::is_term(origin) && !state.is_member && !self.requires_majority() {
                self.declare_gone(origin, GoneReason::Reported, now);
            }
            let (state, status) = (self.origins.get(ix), self.origins.status(ix));
            let OriginStatus::Hidden { since } = status else {
                continue;
            };
            // A file may lack the record that an origin is Gone, and peers that have forgotten it
            // do not report it.
            if !state.is_member
                && self
                    .peers
                    .values()
                    .any(|peer| peer.retired.contains_key(&origin))
            {
                self.handle_gone(&[origin], GoneReason::Reported, now);
            } else if !state.is_member && age.since(since) > self.limits.grace {
                self.handle_gone(&[origin], GoneReason::GraceOver, now);
            }
        }
    }
}

//! Application of other origins' operations, in slices and in causal order.
//!
//! An operation whose dependencies are missing waits in its origin's [`OpBuffer`]. A transaction is
//! applied as a whole.

use std::collections::BTreeSet;

use bytes::Bytes;
use headcount_cluster::primitives::codec::CodecError;
use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Hlc, Origin, WallMs};

use super::pulls::Arrival;
use crate::format::atomic::Dot;
use crate::format::dot::OriginIx;
use crate::format::encoding::op::{OpKind, TransactionMarker};
use crate::format::op::{Action, ObservedEntries, Op};
use crate::format::wire;
use crate::protocol::State;
use crate::replica::origin::op_buffer::OpBuffer;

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
    /// Handles a batch of an origin's operations: one slice now, the rest in
    /// [`handle_backlog`](Self::handle_backlog).
    pub(super) fn handle_ops(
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
        self.measure_lag(now);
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
    pub(super) fn finish_backlog(&mut self, now: WallMs) {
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
        self.handle_applied_writes(now);
        self.resume_dependents();
        Ok(())
    }

    /// Does what has waited for the writes of other nodes.
    pub(super) fn handle_applied_writes(&mut self, now: WallMs) {
        self.show_returned_nodes(now);
        self.pubsub.reach_targets(&self.replica, &mut self.peers);
        self.pubsub
            .deliver_buffered(&self.replica, &self.peers, &mut self.stats);
    }

    /// Records that more of an origin's operations have been applied. What a node learns while it joins
    /// precedes the loads of its clients.
    pub(super) fn record_progress_of(&mut self, author: Origin) {
        if self.readiness.is_ready() {
            self.pubsub
                .report_late_writes(&self.replica, &self.peers, author);
        }
    }

    fn apply_ops(
        &mut self,
        mut run: UnappliedOps,
        budget: &mut usize,
        now: WallMs,
    ) -> Result<(), CodecError> {
        let (from, author, mut next) = (run.from, run.author, run.next);
        let ix = self.replica.intern(author);
        let applied_before = self.origins.get(ix).applied;
        let mut stamp = Hlc::default();
        let mut tail = &run.ops[..];
        let mut transaction = Vec::new();
        let mut arrival = Arrival::InSequence;
        while !tail.is_empty() && *budget > 0 {
            if let Some(rest) = self.decode_applicable_transaction(ix, next, tail, &mut transaction)
            {
                // A transaction may exceed the budget, because no reader may see a part of it.
                self.apply_marker(ix, next, TransactionMarker::Begin);
                for (op, raw) in &transaction {
                    next += 1;
                    *budget = budget.saturating_sub(self.cost_of(ix, &op.action));
                    stamp = stamp.max(op.stamp);
                    self.apply_remote(ix, next, op, raw, now);
                }
                self.apply_marker(ix, next + 1, TransactionMarker::Commit);
                (next, tail) = (next + 2, rest);
                continue;
            }
            let before = tail;
            let op = wire::decode_op(&mut tail)?;
            let raw = &before[..before.len() - tail.len()];
            *budget = budget.saturating_sub(self.cost_of(ix, &op.action));
            stamp = stamp.max(op.stamp);
            let expected = self.last_received(author);
            if next <= expected {
                self.stats.duplicate_ops += 1;
            } else if next > expected + 1 {
                self.record_lag(author, next, from);
                (arrival, tail) = (Arrival::BeyondGap, &[]);
            } else if self.origins.get(ix).buffer.is_empty()
                && !TransactionMarker::Begin.matches(raw)
                && self.has_dependencies_applied(&op)
            {
                self.apply_remote(ix, next, &op, raw, now);
            } else if run.is_committed || self.has_buffer_room(ix, raw) {
                let round = self.uptime.round();
                let buffer = &mut self.replica.origins.get_mut(ix).buffer;
                buffer.push(next, raw);
                buffer.waiting_since.get_or_insert(round);
                self.track_dependencies(&op, from);
                self.incoming.blocked.insert(ix);
            } else {
                self.record_lag(author, next, from);
                (arrival, tail) = (Arrival::Overflow, &[]);
            }
            next += 1;
        }
        drop(transaction);
        if self.origins.get(ix).applied > applied_before {
            self.record_progress_of(author);
        }
        self.record_ops(author, from, arrival);
        self.observe_stamp(stamp, author, now);
        if author == from {
            self.peers.schedule_ack(&self.replica, from);
        }
        if !tail.is_empty() {
            (run.next, run.ops) = (next, run.ops.slice_ref(tail));
            self.incoming.unapplied = Some(run);
        }
        Ok(())
    }

    /// While a node catches up, one author's backlog may arrive long before another's on which it
    /// depends. All backlogs fit into `oplog_bytes`, so the buffers may together take that much.
    fn has_buffer_room(&self, ix: OriginIx, op: &[u8]) -> bool {
        let bytes = |ix| self.origins.get(ix).buffer.bytes();
        self.origins.get(ix).buffer.has_room_for(op)
            || self.incoming.blocked().map(bytes).sum::<usize>() + op.len()
                <= Knob::OpBufferBytes.cap(self.limits.oplog_bytes)
    }

    /// Decodes the writes of the transaction at the start of `ops`, if it is short, complete and can
    /// be applied now, and returns what follows it. Any other goes through the [`OpBuffer`], which
    /// copies each operation and decodes it three times.
    fn decode_applicable_transaction<'a>(
        &self,
        author: OriginIx,
        seq: u64,
        ops: &'a [u8],
        writes: &mut Vec<(Op<'a>, &'a [u8])>,
    ) -> Option<&'a [u8]> {
        let mut tail = ops.strip_prefix(TransactionMarker::Begin.encoded())?;
        let state = self.origins.get(author);
        if seq != state.applied + 1 || !state.buffer.is_empty() {
            return None;
        }
        writes.clear();
        while writes.len() < self.batch_sizes.slice_entries {
            let before = tail;
            let op = wire::decode_op(&mut tail).ok()?;
            let raw = &before[..before.len() - tail.len()];
            if TransactionMarker::Commit.matches(raw) || !self.has_dependencies_applied(&op) {
                return None;
            }
            writes.push((op, raw));
            if let Some(rest) = tail.strip_prefix(TransactionMarker::Commit.encoded()) {
                return Some(rest);
            }
        }
        None
    }

    fn apply_marker(&mut self, author: OriginIx, seq: u64, marker: TransactionMarker) {
        self.replica.log_remote(author, seq, marker.encoded());
        self.stats.remote_ops += 1;
    }

    /// An operation's dependencies normally arrive on their authors' links. If such a link is silent
    /// or does not exist, they are fetched at once from the peer that sent the operation, which has
    /// them. All later operations, acknowledgements and messages of that stream wait for them.
    fn track_dependencies(&mut self, op: &Op<'_>, from: Origin) {
        if let Some(seen) = op
            .action
            .observed()
            .filter(|_| op.result.is_some() || OpKind::of(op) == OpKind::Fence)
        {
            return self.record_needed(&seen.dots, from); // a caller may be waiting
        }
        let observed = op.action.observed().into_iter();
        for (author, seq) in observed.flat_map(ObservedEntries::dependencies) {
            if !self.is_pushing(author) {
                self.record_needed(&[(author, seq)], from);
            }
        }
    }

    fn apply_remote(&mut self, author: OriginIx, seq: u64, op: &Op<'_>, raw: &[u8], now: WallMs) {
        if let OpKind::Expiry { key } = OpKind::of(op) {
            self.restore_if_renewed(key, &self.resolve(author, seq, &op.action), now);
            let deadline = self.stored_deadline(key);
            self.replica.apply(author, seq, op, raw, now);
            if let Some(deadline) = deadline {
                self.complete_expiry(key, deadline, now);
            }
        } else if let Action::Del { key, .. } = op.action
            && let Some(deadline) = self.stored_deadline(key.0)
        {
            self.replica.apply(author, seq, op, raw, now);
            self.record_deletion(key.0, deadline, Some(self.origins.name(author)));
        } else {
            self.replica.apply(author, seq, op, raw, now);
        }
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
                    self.pulls.record_drain(self.origins.name(ix));
                    self.record_progress_of(self.origins.name(ix));
                    progressed = true;
                    // A message is delivered between the writes before and after it.
                    if (self.pubsub).has_due_message(&self.replica, self.origins.name(ix)) {
                        *budget = 0;
                    }
                }
                let state = self.replica.origins.get_mut(ix);
                if state.buffer.is_empty() {
                    state.buffer.waiting_since = None;
                    self.incoming.blocked.remove(&ix);
                    self.peers
                        .schedule_ack(&self.replica, self.origins.name(ix));
                }
            }
        }
        Ok(true)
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
}

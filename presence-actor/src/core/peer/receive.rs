//! Handling of frames received from peers.
//!
//! Malformed input yields an error that gives the reason. Operations decoded before it stay applied, because each
//! operation is self-contained.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::codec::{self, CodecError};
use headcount_cluster::{GoneReason, Hlc, NodeId, Origin, WallMs};

use super::comparison::CompareRequest;
use super::{Contact, Peer};
use crate::answers::Dot;
use crate::core::homed::{Asked, Word};
use crate::core::{State, StateEvent};
use crate::dot::OriginIx;
use crate::op::{Action, Op};
use crate::pubsub::direct;
use crate::pubsub::interest::Kind;
use crate::raw::Raw;
use crate::store::authors::Standing;
use crate::wire;
use crate::wire::{Frame, Known, Subscribers};

/// Operations that were received but not applied yet.
#[derive(Debug, Default)]
pub(crate) struct Arriving {
    /// The unprocessed remainder of the last frame of operations.
    unapplied: Option<Unapplied>,
    /// Whether blocked operations may be applicable once that frame is processed.
    draining: bool,
    /// The origins whose streams are blocked on missing dependencies.
    blocked: BTreeSet<OriginIx>,
}

impl Arriving {
    /// Whether a frame is only partly processed.
    fn has_rest(&self) -> bool {
        self.unapplied.is_some() || self.draining
    }

    /// Schedules a retry of the blocked operations.
    pub(super) fn drain(&mut self) {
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
struct Unapplied {
    /// The peer that sent it.
    from: Origin,
    author: Origin,
    /// The sequence number of the first remaining operation.
    next: u64,
    run: Bytes,
}

impl State {
    /// Handles a frame from a peer. To bound latency, only one slice of its operations is applied. Call
    /// [`handle_rest`](Self::handle_rest) for the remainder.
    ///
    /// # Errors
    /// [`CodecError`] if the frame is malformed. The link should then be closed.
    pub fn handle_frame(&mut self, from: Origin, payload: &Bytes, now: WallMs) -> Result<(), CodecError> {
        if !self.peers.get(&from).is_some_and(Peer::is_linked) {
            return Ok(()); // the link is already closed
        }
        self.output = true;
        self.finish_rest(now);
        let handled = self.understand(from, payload, now);
        if handled.is_err() {
            self.stats.garbage_frames += 1;
        }
        self.update_readiness();
        handled
    }

    fn understand(&mut self, from: Origin, payload: &Bytes, now: WallMs) -> Result<(), CodecError> {
        let mut tail = &payload[..];
        let start = |tail: &[u8]| payload.len() - tail.len();
        match wire::decode(&mut tail)? {
            Frame::Ops { origin, first, .. } => {
                self.handle_ops(from, origin, first, payload.slice(start(tail)..), now)?;
            }
            Frame::Interest { version, reset, count } => self.handle_interest(from, version, reset, count, tail)?,
            Frame::Messages { after, .. } => self.take_messages(from, after, payload.slice(start(tail)..))?,
            Frame::Part { after, is_last } => self.take_part(from, after, is_last, tail)?,
            Frame::Snapshot { id, last, .. } => self.handle_snapshot(from, id, last, payload.slice(start(tail)..)),
            frame => self.take_frame(from, frame, now),
        }
        Ok(())
    }

    /// Handles a frame without trailing data. It comes from a peer, or from this node when it is a key's home node
    /// itself.
    pub(crate) fn take_frame(&mut self, from: Origin, frame: Frame, now: WallMs) {
        match frame {
            Frame::Hello { known, ready, gone, up, absent } => {
                self.hear_of_gone(gone, now);
                let Some(peer) = self.peers.get_mut(from) else { return };
                peer.link.contact = Contact::Greeted;
                if ready {
                    self.hear_of_restarts(&absent);
                    // A node that is Up counts as absent here until this node has contacted it.
                    let unmet = up.iter().filter(|(origin, _)| !self.peers.contains_key(origin));
                    let unmet: Vec<NodeId> = unmet.map(|(_, node)| node.clone()).chain(absent).collect();
                    self.count_absent(unmet);
                    self.expect_to_meet(up);
                }
                self.handle_vector(from, &known, ready, true);
                if self.forgotten_of(from).next().is_some() {
                    // This node's `Hello` omitted them, because the peer had not mentioned them yet.
                    self.tell_vector(from, false);
                }
                self.homed_peer_changed(from, now);
            }
            // These are frequent, and no call waits for them.
            Frame::Vector { known, ready, resync } => return self.handle_vector(from, &known, ready, resync),
            Frame::Applied { seq } => return self.handle_applied(from, seq),
            Frame::Awaits { seq } => return self.handle_awaits(from, seq),
            Frame::InterestNoted { version } => return self.handle_interest_noted(from, version),
            Frame::Compare { id, vector, keys } => {
                return self.handle_compare(from, CompareRequest { id, vector, keys });
            }
            Frame::Compared { id, vector, missing } => return self.handle_compared(from, id, vector, missing),
            Frame::Pull { number, vector } => self.handle_pull(from, number, vector),
            Frame::BeyondLog { number } => self.handle_beyond_log(from, number),
            Frame::Missed { topic, count } => self.topics.tell_missed(topic.as_deref(), count),
            Frame::Gone { gone, reason: GoneReason::GraceOver } => {
                let news = gone.into_iter().filter(|(origin, _)| !self.origins.is_gone(*origin)).collect();
                self.hear_of_gone(news, now);
            }
            Frame::Gone { gone, reason } => {
                let gone: Vec<Origin> = gone.into_iter().map(|(origin, _)| origin).collect();
                self.handle_gone(&gone, reason, now);
            }
            Frame::SnapshotRequest { id } => self.serve_snapshot(from, id),
            Frame::SnapshotRefused { id } => self.snapshot_refused(from, id),
            Frame::Ask { number, command, after, confirm } => {
                self.handle_ask(from, Asked { number, command, after, confirm, needs: Vec::new() }, now);
            }
            Frame::AskAfter { number, command, after, confirm, needs } => {
                self.handle_ask(from, Asked { number, command, after, confirm, needs }, now);
            }
            Frame::AnswerAfter { number, outcome, after } => self.handle_answer_after(from, number, outcome, after),
            Frame::Fetch { first, last } => return self.handle_fetch(from, first, last),
            Frame::Answer { number, outcome } => self.handle_answer(from, number, outcome),
            Frame::Confirmed { number } => self.take_word(from, number, Word::Confirmed),
            Frame::Lapsed { number } => self.take_word(from, number, Word::Lapsed),
            Frame::Withdraw { number } => self.handle_withdraw(from, number),
            Frame::AskTaken { element, by } => self.handle_ask_taken(from, element, by),
            Frame::Taken { element, takes } => self.handle_taken(from, element, takes),
            Frame::Wait { number, keys, since } => self.handle_wait(from, number, &keys, since, now),
            Frame::EndWait { number } => self.remove_waiter(from, number, now),
            Frame::Offer { number, key } => self.handle_offer(from, number, key),
            Frame::Agree { number, view, until } => self.handle_agree(from, number, view, until, now),
            Frame::Agreed { number, vector, used } => self.handle_agreed(from, number, vector, used, now),
            Frame::Vote { voters, votes } => self.handle_vote(from, voters, votes),
            // A node that is Up here is not removed, whatever another node believes about it.
            Frame::Forget { node } => drop(self.forget_node(&node)),
            // These have trailing data and are handled by the caller.
            Frame::Ops { .. }
            | Frame::Interest { .. }
            | Frame::Messages { .. }
            | Frame::Part { .. }
            | Frame::Snapshot { .. } => {}
        }
        // Any other frame may unblock a call or a home node.
        self.unsettle();
    }

    /// Handles a peer's list of Gone origins, each with the milliseconds during which it may still return after timing
    /// out. The hold also applies to nodes that this one has never contacted, because all nodes that knew them may be
    /// gone when they return.
    fn hear_of_gone(&mut self, gone: Vec<(Origin, u64)>, now: WallMs) {
        let (silent, ended): (Vec<_>, Vec<_>) = gone.into_iter().partition(|(_, held_ms)| *held_ms > 0);
        for (origin, held_ms) in &silent {
            self.hold(*origin, Duration::from_millis(*held_ms));
        }
        for (gone, reason) in [(silent, GoneReason::GraceOver), (ended, GoneReason::Reported)] {
            let gone: Vec<Origin> = gone.into_iter().map(|(origin, _)| origin).collect();
            self.handle_gone(&gone, reason, now);
        }
    }

    pub(crate) fn handle_gone(&mut self, gone: &[Origin], reason: GoneReason, now: WallMs) {
        let mut news = Vec::new();
        for origin in gone {
            if reason == GoneReason::Left
                && let Some(node) = self.name_to_meet(*origin).cloned()
            {
                self.homed.missing.remove(&node);
            }
            let linked = self.peers.get_mut(*origin).filter(|peer| peer.is_linked());
            if let (GoneReason::Left, Some(peer)) = (reason, linked) {
                // A third node's report has overtaken the leave notification. The leaving node's last frames are still
                // in flight, and it expects its leave to be acknowledged.
                peer.link.left_elsewhere = true;
            } else if self.origins.find(*origin).is_none() {
                // Nothing from this origin is or will be stored here. The membership layer must know too: a live node
                // with this origin must be notified before it gets a link, over which it would load a snapshot that
                // lacks its own ephemeral entries.
                if !self.origins.is_gone(*origin) {
                    self.replica.origins.forgotten.remember(*origin, 0);
                    self.events.push_back(StateEvent::DeclareGone(*origin, reason));
                }
            } else if self.give_up(*origin, reason, now) {
                self.events.push_back(StateEvent::DeclareGone(*origin, reason));
                news.push(*origin);
            }
        }
        if !news.is_empty() {
            self.tell_gone(&news, reason);
            self.update_readiness();
        }
    }

    fn handle_applied(&mut self, from: Origin, seq: u64) {
        let (me, head) = (self.origin(), self.written());
        self.homed_progress();
        let Some(peer) = self.peers.get_mut(from) else { return };
        if seq > head {
            self.events.push_back(StateEvent::IdentityReused { peer: from });
            return;
        }
        peer.applied = peer.applied.max(seq);
        let known = peer.vector.entry(me).or_default();
        *known = seq.max(*known);
        self.heard_by_somebody = self.heard_by_somebody.max(seq);
    }

    /// Handles a peer's version vector. `resync` also resets the peer's cursor, the next local operation to push. A
    /// peer without a cursor may get one from any vector, because another node may have supplied the missing history of
    /// Gone origins in the meantime.
    fn handle_vector(&mut self, from: Origin, known: &Known, ready: bool, resync: bool) {
        let me = self.origin();
        let said = known.iter().find(|(origin, _)| *origin == me).map_or(0, |(_, seq)| seq);
        self.handle_applied(from, said);
        let mine = self.replica.origins.get(self.replica.me);
        let is_placed = resync || self.peers.get(&from).is_some_and(|peer| peer.link.cursor.is_none());
        let reaches =
            is_placed && mine.log.reaches(said + 1, mine.applied) && !self.lacks_dead(&known.iter().collect());
        let origins = &self.replica.origins;
        let Some(peer) = self.peers.get_mut(from) else { return };
        if is_placed {
            peer.link.cursor = reaches.then_some(said + 1);
        }
        if resync {
            // Earlier acknowledgements belong to another link. The new report is authoritative.
            peer.applied = said.min(mine.applied);
        }
        if ready && peer.link.sync_target.is_none() {
            peer.link.sync_target = Some(known.iter().collect());
        }
        let was_ready = std::mem::replace(&mut peer.ready, ready);
        peer.told(known, |origin| origins.find(origin).is_some());
        self.confirm_tombstones(from, known);
        self.let_answers_go(from);
        if was_ready != ready {
            self.readiness.heard(from, ready);
            self.view_changed();
        }
        let behind: Vec<(Origin, u64)> =
            known.iter().filter(|(origin, seq)| *origin != me && *seq > self.expected(*origin)).collect();
        if behind.is_empty() {
            return;
        }
        if self.readiness.is_ready() {
            for (origin, target) in behind {
                // Do not pull yet: the operations are probably in flight.
                self.pulls.note_lag(origin, target, from, self.life.round());
            }
        } else if self.readiness.pulled_in != Some(self.life.round()) {
            // Pull from one peer per round, because the others would send duplicates.
            self.readiness.pulled_in = Some(self.life.round());
            self.pull(from);
        }
    }

    /// The sequence number of an origin's last received operation, whether applied or pending.
    pub(crate) fn expected(&self, origin: Origin) -> u64 {
        let Some(ix) = self.origins.find(origin) else { return 0 };
        let state = self.origins.get(ix);
        state.inbox.last().unwrap_or(0).max(state.applied)
    }

    /// Handles a batch of an origin's operations: one slice now, the rest in [`handle_rest`](Self::handle_rest).
    fn handle_ops(
        &mut self,
        from: Origin,
        author: Origin,
        next: u64,
        run: Bytes,
        now: WallMs,
    ) -> Result<(), CodecError> {
        if author == self.origin() {
            return Ok(());
        }
        self.arriving.unapplied = Some(Unapplied { from, author, next, run });
        self.apply_slice(now)
    }

    /// Whether a frame is only partly processed.
    pub fn has_rest(&self) -> bool {
        self.arriving.has_rest()
    }

    /// Processes the next slice of the last frame. Returns whether more remains.
    ///
    /// # Errors
    /// [`CodecError`] if the frame is malformed. The link that it arrived on should then be closed.
    pub fn handle_rest(&mut self, now: WallMs) -> Result<bool, CodecError> {
        if !self.has_rest() {
            return Ok(false);
        }
        self.output = true;
        let applied = self.apply_slice(now);
        if applied.is_err() {
            self.stats.garbage_frames += 1;
        }
        self.update_readiness();
        applied.map(|()| self.has_rest())
    }

    /// Processes the next slice where the caller cannot close the link, so errors are only logged.
    pub(crate) fn work_on_rest(&mut self, now: WallMs) {
        if let Err(error) = self.handle_rest(now) {
            tracing::warn!(node = %self.name(), %error, "a queued operation is malformed");
        }
    }

    /// Finishes the previous frame first, so that no later frame overtakes an operation.
    fn finish_rest(&mut self, now: WallMs) {
        while self.has_rest() {
            self.work_on_rest(now);
        }
    }

    fn apply_slice(&mut self, now: WallMs) -> Result<(), CodecError> {
        let mut budget = self.portions.slice_rows;
        self.arriving.draining |= self.arriving.unapplied.is_some();
        if let Some(run) = self.arriving.unapplied.take() {
            self.apply_run(run, &mut budget, now)?;
        }
        if self.arriving.unapplied.is_none() && std::mem::take(&mut self.arriving.draining) {
            self.arriving.draining = !self.drain_inboxes(&mut budget, now)?;
        }
        self.replica.repeat_erasures();
        self.replica.tell_watchers(Some(self.origin()), now);
        self.hand_out_early();
        self.resume_dependents();
        Ok(())
    }

    fn apply_run(&mut self, run: Unapplied, budget: &mut usize, now: WallMs) -> Result<(), CodecError> {
        let Unapplied { from, author, mut next, run } = run;
        let ix = self.replica.intern(author);
        let mut stamp = Hlc::default();
        let mut tail = &run[..];
        while !tail.is_empty() && *budget > 0 {
            let before = tail;
            let op = wire::decode_op(&mut tail)?;
            let raw = &before[..before.len() - tail.len()];
            *budget = budget.saturating_sub(op.action.weight());
            stamp = stamp.max(op.stamp);
            let expected = self.expected(author);
            if next <= expected {
                self.stats.duplicate_ops += 1;
            } else if next > expected + 1 {
                self.pulls.note_lag(author, next, from, self.life.round());
                tail = &[];
            } else if self.origins.get(ix).inbox.is_empty() && self.depends_on_nothing_missing(&op) {
                self.apply_remote(ix, next, &op, raw, now);
            } else if self.replica.origins.get_mut(ix).inbox.push(next, raw) {
                let round = self.life.round();
                self.replica.origins.get_mut(ix).inbox.waiting_since.get_or_insert(round);
                self.expect_from_others(&op, from);
                self.arriving.blocked.insert(ix);
            } else {
                tail = &[];
            }
            next += 1;
        }
        self.observe_stamp(stamp, author, now);
        if author == from {
            self.owe_confirmation(from);
        }
        if !tail.is_empty() {
            let run = run.slice(run.len() - tail.len()..);
            self.arriving.unapplied = Some(Unapplied { from, author, next, run });
        }
        Ok(())
    }

    /// An operation's dependencies normally arrive on their authors' links. If there is no such link, they are pulled
    /// in the next round from the peer that sent the operation, which has them.
    fn expect_from_others(&mut self, op: &Op<'_>, from: Origin) {
        if let Some(seen) = op.action.seen().filter(|_| op.answers.is_some() || op.action.is_fence()) {
            return self.note_needed(&seen.dots, from); // a caller may be waiting
        }
        for (author, seq) in op.action.seen().into_iter().flat_map(|seen| &seen.dots) {
            let is_linked = self.peers.get(author).is_some_and(Peer::is_greeted);
            if !is_linked && self.origins.applied(*author) < *seq {
                self.pulls.note_lag(*author, *seq, from, self.life.round());
            }
        }
    }

    fn apply_remote(&mut self, author: OriginIx, seq: u64, op: &Op<'_>, raw: &[u8], now: WallMs) {
        self.replica.apply(author, seq, op, raw, now);
        self.stats.remote_ops += 1;
        self.note_behind_sweep(author, seq, op);
        self.record_remote_write(Dot { origin: self.origins.name(author), seq }, &op.action);
        if let Action::Settled { through } = op.action {
            self.note_settled(self.origins.name(author), through);
        }
        self.note_homed_write();
    }

    /// Applies blocked operations whose dependencies have arrived, within a budget. Returns whether it finished.
    fn drain_inboxes(&mut self, budget: &mut usize, now: WallMs) -> Result<bool, CodecError> {
        let mut progressed = !self.arriving.blocked.is_empty();
        while progressed {
            progressed = false;
            for ix in self.arriving.blocked.clone() {
                while let Some((seq, raw)) = self.replica.origins.get_mut(ix).inbox.pop() {
                    let op = wire::decode_op(&mut &raw[..])?;
                    let ready = self.depends_on_nothing_missing(&op);
                    if !ready || *budget == 0 {
                        drop(op);
                        self.replica.origins.get_mut(ix).inbox.put_back(raw);
                        if ready {
                            return Ok(false);
                        }
                        break;
                    }
                    *budget = budget.saturating_sub(op.action.weight());
                    self.apply_remote(ix, seq, &op, &raw, now);
                    self.replica.origins.get_mut(ix).inbox.waiting_since = Some(self.replica.life.round());
                    progressed = true;
                }
                let state = self.replica.origins.get_mut(ix);
                if state.inbox.is_empty() {
                    state.inbox.waiting_since = None;
                    self.arriving.blocked.remove(&ix);
                    self.owe_confirmation(self.origins.name(ix));
                }
            }
        }
        Ok(true)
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
        let Some(peer) = self.peers.get_mut(from) else { return Ok(()) };
        for _ in 0..count {
            let Subscribers { kind, name: Raw(name), count } = codec::take(&mut tail)?;
            match kind {
                Kind::Topic if direct::is_direct(name) => self.direct.set(&peer.member, name, count > 0),
                Kind::Topic | Kind::Pattern => self.interest.set(from, kind, name, count),
            }
        }
        peer.outbox.send(&Frame::InterestNoted { version });
        Ok(())
    }

    /// Declares an origin Gone if it has not been a known member for the grace period. The nodes that would have
    /// declared it are Gone themselves.
    pub(crate) fn bury_strangers(&mut self, now: WallMs) {
        let age = self.life.age();
        for ix in self.origins.indices() {
            let state = self.origins.get(ix);
            let Standing::Hidden { since } = self.origins.standing(ix) else { continue };
            let origin = state.origin;
            // A file may lack the record that an origin is Gone, and peers that have forgotten it do not report it.
            if !state.member && self.peers.values().any(|peer| peer.retired.contains_key(&origin)) {
                self.handle_gone(&[origin], GoneReason::Reported, now);
            } else if !state.member && age.since(since) > self.limits.grace {
                self.handle_gone(&[origin], GoneReason::GraceOver, now);
            }
        }
    }
}

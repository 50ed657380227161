//! Snapshot loading: receives the whole snapshot, merges it in slices ([`merge`](crate::core::replica::merge)), and
//! finally joins the version vectors.
//!
//! The replica is not modified until the last chunk has arrived, so a sender that crashes midway does no harm.

use std::collections::VecDeque;

use bytes::Bytes;
use headcount_cluster::codec::CodecError;
use headcount_cluster::{GoneReason, Origin, WallMs};

use crate::core::replica::merge::Merge;
use crate::core::{State, StateEvent};
use crate::dot::OriginIx;
use crate::limits::PATIENCE_ROUNDS;
use crate::op::Op;
use crate::wire::{self, Frame, Known, Part};

/// The state of snapshot loading. At most one snapshot is loaded at a time.
#[derive(Debug, Default)]
pub(crate) struct Loading {
    load: Option<Load>,
    /// The remains of an ended load, to be dropped where that blocks nothing else.
    litter: Option<Load>,
    last_id: u64,
    /// Whether a snapshot over the limit was reported, and none has fitted since.
    is_too_large: bool,
}

#[derive(Debug)]
struct Load {
    from: Origin,
    id: u64,
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// The gossip round in which the last chunk arrived.
    heard_in: u64,
    /// The merge, which starts when the last chunk has arrived.
    merge: Option<Merge>,
}

impl Loading {
    pub(crate) fn is_under_way(&self) -> bool {
        self.load.is_some()
    }

    /// Whether all chunks have arrived.
    pub(crate) fn is_merging(&self) -> bool {
        self.load.as_ref().is_some_and(|load| load.merge.is_some())
    }

    /// Takes data that the caller should drop where that blocks nothing else.
    pub(crate) fn take_litter(&mut self) -> Option<impl Send + use<>> {
        self.litter.take()
    }

    /// The number of the last request for a snapshot.
    #[cfg(test)]
    pub(crate) fn last_id(&self) -> u64 {
        self.last_id
    }

    /// The state after this many requests, all of which have ended.
    #[cfg(test)]
    pub(crate) fn after(last_id: u64) -> Self {
        Self { last_id, ..Self::default() }
    }

    /// Ends the load, whether or not it is complete.
    fn end(&mut self) {
        self.litter = self.load.take();
    }

    /// The load with this id from this peer, if it is still receiving chunks.
    fn receiving(&mut self, from: Origin, id: u64) -> Option<&mut Load> {
        self.load.as_mut().filter(|load| load.from == from && load.id == id && load.merge.is_none())
    }
}

impl State {
    /// Handles a peer's report that its log does not reach back far enough for the pull with this number. That need not
    /// be the latest pull: a peer with high latency replies after the next one was sent.
    pub(crate) fn handle_beyond_log(&mut self, from: Origin, number: u64) {
        let asked = self.peers.get(&from).is_some_and(|peer| peer.link.pulled.is_some_and(|last| number <= last));
        // A pull sent before the last snapshot was loaded asked for operations that the snapshot covers.
        if asked && !self.pulls.is_answered(number) {
            self.request_snapshot(from);
        }
    }

    pub(crate) fn request_snapshot(&mut self, from: Origin) {
        if self.loading.is_under_way() {
            return;
        }
        self.loading.last_id += 1;
        let id = self.loading.last_id;
        let Some(peer) = self.peers.get_mut(from) else { return };
        peer.outbox.send(&Frame::SnapshotRequest { id });
        let heard_in = self.life.round();
        self.loading.load = Some(Load { from, id, chunks: VecDeque::new(), bytes: 0, heard_in, merge: None });
    }

    /// Abandons a snapshot whose chunks have stopped arriving, because another node may have the missing data.
    pub(crate) fn give_up_slow_load(&mut self) {
        let is_slow = |load: &&Load| load.merge.is_none() && self.life.round() >= load.heard_in + PATIENCE_ROUNDS;
        if let Some(load) = self.loading.load.as_ref().filter(is_slow) {
            tracing::warn!(node = %self.name(), peer = %load.from, "a peer has stopped sending its snapshot; \
                requesting another one");
            self.loading.end();
        }
    }

    /// Handles a peer's abort of its snapshot. A later gossip round requests one again, possibly from another peer.
    pub(crate) fn snapshot_refused(&mut self, from: Origin, id: u64) {
        if self.loading.load.as_ref().is_some_and(|load| load.id == id) {
            self.abandon_load(from);
        }
    }

    /// Abandons an incomplete snapshot from a peer, because its remaining chunks will not arrive.
    pub(crate) fn abandon_load(&mut self, from: Origin) {
        if self.loading.load.as_ref().is_some_and(|load| load.from == from && load.merge.is_none()) {
            self.loading.end();
            self.readiness.pulled_in = None;
        }
    }

    /// Handles a chunk of a snapshot.
    pub(crate) fn handle_snapshot(&mut self, from: Origin, id: u64, last: Option<Known>, parts: Bytes) {
        let Some(load) = self.loading.receiving(from, id) else { return };
        // An empty chunk also uses memory.
        load.bytes += parts.len() + size_of::<Bytes>();
        load.heard_in = self.replica.life.round();
        load.chunks.push_back(parts);
        let limit = self.replica.limits.snapshot_bytes;
        if load.bytes > limit {
            self.loading.end();
            if !std::mem::replace(&mut self.loading.is_too_large, true) {
                self.events.push_back(StateEvent::SnapshotTooLarge { limit });
                self.output = true;
            }
            return;
        }
        if let Some(covered) = last {
            // Journal it before the merge, because this node's next writes may observe its entries.
            if let Some(journal) = &mut self.replica.journal {
                journal.add_snapshot(load.chunks.iter().cloned(), covered.clone());
            }
            load.merge = Some(Merge::new(covered, self.replica.keyspace.seed));
            self.loading.is_too_large = false;
            self.refuse_snapshots();
        }
    }

    /// Merges one slice, if a merge is in progress.
    pub(crate) fn merge_slice(&mut self, now: WallMs) {
        let Some(mut load) = self.loading.load.take_if(|load| load.merge.is_some()) else { return };
        let Some(merge) = &mut load.merge else { return };
        if !load.chunks.is_empty() {
            if let Err(error) = self.merge_chunks(merge, &mut load.chunks) {
                // The entries merged so far are valid. The vector is not joined, so nothing counts as applied.
                tracing::warn!(node = %self.name(), %error, "dropped a malformed snapshot");
                self.stats.garbage_frames += 1;
                self.loading.litter = Some(load);
                return;
            }
            self.replica.repeat_erasures();
        } else if self.replica.sweep_slice(merge, self.portions.slice_rows) {
            self.join_vectors(merge.covered(), now);
            self.loading.litter = Some(load);
            return;
        }
        self.loading.load = Some(load);
    }

    /// Merges a snapshot from this node's file, all at once.
    pub(crate) fn merge_stored(&mut self, chunks: VecDeque<Bytes>, covered: Known, now: WallMs) {
        let is_first = self.keyspace.changes == 0;
        let merge = Some(if is_first { Merge::first(covered) } else { Merge::new(covered, self.keyspace.seed) });
        self.loading.load = Some(Load { from: self.origin(), id: 0, chunks, bytes: 0, heard_in: 0, merge });
        while self.loading.is_merging() {
            self.merge_slice(now);
        }
    }

    /// Merges one slice, and continues to the end of a folded counter.
    fn merge_chunks(&mut self, merge: &mut Merge, chunks: &mut VecDeque<Bytes>) -> Result<(), CodecError> {
        let mut most = self.portions.slice_rows;
        while let Some(chunk) = chunks.pop_front() {
            let merged = self.merge_parts(merge, &chunk, std::mem::take(&mut most))?;
            if merged < chunk.len() {
                chunks.push_front(chunk.slice(merged..));
            }
            if merge.folded.is_none() {
                return Ok(());
            }
        }
        self.replica.sweep_folded(merge, None);
        Ok(())
    }

    /// Merges about the given number of parts of a chunk. Returns the number of bytes consumed.
    fn merge_parts(&mut self, merge: &mut Merge, chunk: &Bytes, mut most: usize) -> Result<usize, CodecError> {
        let mut rest = &chunk[..];
        while !rest.is_empty() {
            let merged = chunk.len() - rest.len();
            let part = wire::decode_part(&mut rest)?;
            self.replica.sweep_folded(merge, Some(&part));
            if most == 0 && merge.folded.is_none() {
                return Ok(merged);
            }
            most = most.saturating_sub(1);
            match part {
                Part::Key(key) => merge.key = key.0.into(),
                Part::String(tag, content) => self.replica.merge_row(merge, None, tag, content),
                Part::Field(field, tag, content) => self.replica.merge_row(merge, Some(field.0), tag, content),
                Part::Member(member, tag) => self.replica.merge_member(merge, member.0, tag),
                Part::Expiry(tag, deadline) => self.replica.merge_expiry(merge, tag, deadline),
                Part::Settled(caller, through) => self.note_settled(caller, through),
                Part::Answered(caller, number, record) => self.note_record(caller, number, record),
                Part::Element(name, owner, value) => self.replica.merge_element(merge, name, owner, value.0),
            }
        }
        Ok(chunk.len())
    }

    /// Marks everything that the snapshot covers as applied.
    fn join_vectors(&mut self, covered: &Known, now: WallMs) {
        for (origin, seq) in covered.vector.iter().chain(&covered.retired) {
            if *seq > self.origins.applied(*origin) {
                let ix = self.replica.intern(*origin);
                self.join(ix, *seq);
            }
        }
        for (origin, seq) in &covered.forgotten {
            if self.origins.author(*origin).is_none() {
                self.replica.origins.forgotten.remember(*origin, *seq);
            } else if *seq > self.origins.applied(*origin) {
                let ix = self.replica.intern(*origin);
                self.join(ix, *seq);
            }
        }
        self.forget_as_told(&covered.forgotten);
        let gone: Vec<Origin> = covered.forgotten.iter().map(|(origin, _)| *origin).collect();
        self.handle_gone(&gone, GoneReason::Reported, now);
        self.replica.repeat_erasures();
        self.note_answers_of_snapshot();
        self.replica.keyspace.spent.restart_barrier();
        self.comparison.note_snapshot(self.replica.life.round());
        self.stats.snapshots_loaded += 1;
        self.pulls.answer_all();
        self.arriving.drain();
        for peer in self.linked_peers() {
            self.tell_vector(peer, true);
        }
        self.hand_out_early();
        self.update_readiness();
    }

    /// Advances an origin to `seq`, which a snapshot covers.
    fn join(&mut self, ix: OriginIx, seq: u64) {
        if seq > self.origins.get(ix).applied && ix != self.me {
            let state = self.replica.origins.advance(ix, seq);
            state.log.clear();
            state.inbox.drop_through(seq);
        }
    }

    /// Records an operation that was applied during the sweep of a snapshot merge.
    pub(crate) fn note_behind_sweep(&mut self, author: OriginIx, seq: u64, op: &Op<'_>) {
        let Some(load) = self.loading.load.as_mut().filter(|load| load.chunks.is_empty()) else { return };
        if let Some(merge) = &mut load.merge {
            merge.note_behind(op, (author, seq), self.replica.origins.name(author), self.portions.swept_again_bytes);
        }
    }
}

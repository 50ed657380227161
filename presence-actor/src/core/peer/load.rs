//! Loading a snapshot: first this node receives all of it, then merges it in slices
//! ([`merge`](crate::core::replica::merge)), and at last joins the vectors.
//!
//! Until the last chunk has come nothing is touched, so a server that dies half-way costs nothing.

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

/// The snapshot that this node loads: one at a time.
#[derive(Debug, Default)]
pub(crate) struct Loading {
    load: Option<Load>,
    /// What is left of one that ended: to be dropped where nobody waits.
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
    /// The gossip round in which something of it came last.
    heard_in: u64,
    /// What is done with it, once the last chunk is here.
    merge: Option<Merge>,
}

impl Loading {
    pub(crate) fn is_under_way(&self) -> bool {
        self.load.is_some()
    }

    /// Whether all of it has come.
    pub(crate) fn is_merging(&self) -> bool {
        self.load.as_ref().is_some_and(|load| load.merge.is_some())
    }

    /// What the caller should drop once nobody waits for it.
    pub(crate) fn take_litter(&mut self) -> Option<impl Send + use<>> {
        self.litter.take()
    }

    /// The number of the last request for a snapshot.
    #[cfg(test)]
    pub(crate) fn last_id(&self) -> u64 {
        self.last_id
    }

    /// As after so many requests, all of them over.
    #[cfg(test)]
    pub(crate) fn after(last_id: u64) -> Self {
        Self { last_id, ..Self::default() }
    }

    /// The snapshot ends, whether or not all of it has come.
    fn end(&mut self) {
        self.litter = self.load.take();
    }

    /// The snapshot with this number of this peer, while chunks of it come.
    fn receiving(&mut self, from: Origin, id: u64) -> Option<&mut Load> {
        self.load.as_mut().filter(|load| load.from == from && load.id == id && load.merge.is_none())
    }
}

impl State {
    /// A peer's log does not reach back to where this node stood when it sent the pull with this number, be it not the
    /// last: a peer that is far away answers after the next was sent.
    pub(crate) fn handle_beyond_log(&mut self, from: Origin, number: u64) {
        let asked = self.peers.get(&from).is_some_and(|peer| peer.link.pulled.is_some_and(|last| number <= last));
        // An answer to a pull from before the last snapshot speaks of what that has brought.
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

    /// A snapshot of which nothing comes is not waited for: another node may have what this one lacks.
    pub(crate) fn give_up_slow_load(&mut self) {
        let is_slow = |load: &&Load| load.merge.is_none() && self.life.round() >= load.heard_in + PATIENCE_ROUNDS;
        if let Some(load) = self.loading.load.as_ref().filter(is_slow) {
            tracing::warn!(node = %self.name(), peer = %load.from, "a peer has stopped sending its snapshot; \
                requesting another one");
            self.loading.end();
        }
    }

    /// The peer cannot go on; the next gossip round finds another or the same.
    pub(crate) fn snapshot_refused(&mut self, from: Origin, id: u64) {
        if self.loading.load.as_ref().is_some_and(|load| load.id == id) {
            self.abandon_load(from);
        }
    }

    /// The link to a peer is gone, and with it what it had not sent yet.
    pub(crate) fn abandon_load(&mut self, from: Origin) {
        if self.loading.load.as_ref().is_some_and(|load| load.from == from && load.merge.is_none()) {
            self.loading.end();
            self.readiness.pulled_in = None;
        }
    }

    /// Takes a chunk.
    pub(crate) fn handle_snapshot(&mut self, from: Origin, id: u64, last: Option<Known>, parts: Bytes) {
        let Some(load) = self.loading.receiving(from, id) else { return };
        // An empty chunk costs something too.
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
            // Before the merge, because this node's next writes may have seen rows of it.
            if let Some(journal) = &mut self.replica.journal {
                journal.add_snapshot(load.chunks.iter().cloned(), covered.clone());
            }
            load.merge = Some(Merge::new(covered, self.replica.keyspace.seed));
            self.loading.is_too_large = false;
            self.refuse_snapshots();
        }
    }

    /// One slice of merging, when there is something to merge.
    pub(crate) fn merge_slice(&mut self, now: WallMs) {
        let Some(mut load) = self.loading.load.take_if(|load| load.merge.is_some()) else { return };
        let Some(merge) = &mut load.merge else { return };
        if !load.chunks.is_empty() {
            if let Err(error) = self.merge_chunks(merge, &mut load.chunks) {
                // The rest is as good as what came; the vector is not joined, so nothing is taken for known.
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

    /// Merges a slice, and on to the end of a folded counter.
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

    /// Merges about `most` parts of a chunk; returns how many of its bytes that were.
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

    /// All that the snapshot covers is known here now.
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

    /// An origin is known up to `seq` by a snapshot.
    fn join(&mut self, ix: OriginIx, seq: u64) {
        if seq > self.origins.get(ix).applied && ix != self.me {
            let state = self.replica.origins.advance(ix, seq);
            state.log.clear();
            state.inbox.drop_through(seq);
        }
    }

    /// An operation was applied while a snapshot is merged.
    pub(crate) fn note_behind_sweep(&mut self, author: OriginIx, seq: u64, op: &Op<'_>) {
        let Some(load) = self.loading.load.as_mut().filter(|load| load.chunks.is_empty()) else { return };
        if let Some(merge) = &mut load.merge {
            merge.note_behind(op, (author, seq), self.replica.origins.name(author), self.portions.swept_again_bytes);
        }
    }
}

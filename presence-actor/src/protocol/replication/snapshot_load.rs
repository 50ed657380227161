//! Snapshot loading: receives the whole snapshot, merges it in slices
//! ([`merge`](crate::replica::merging::merge)), and finally merges the snapshot's version vector into
//! this node's.
//!
//! The replica is not modified until the last chunk has arrived, so a sender that crashes midway
//! does no harm.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use headcount_cluster::primitives::codec::CodecError;
use headcount_cluster::{GoneReason, Origin, WallMs};

use crate::collections::blob::Blob;
use crate::format::dot::OriginIx;
use crate::format::op::Op;
use crate::format::wire::{self, Frame, KnownVersions, SnapshotPart};
use crate::protocol::{State, StateEvent};
use crate::replica::merging::merge::SnapshotMerge;
use crate::types::limits::STALL_TIMEOUT_ROUNDS;

/// The state of snapshot loading. At most one snapshot is loaded at a time.
#[derive(Debug, Default)]
pub(crate) struct SnapshotLoader {
    current: Option<SnapshotLoad>,
    /// The remains of an ended load, to be dropped where that blocks nothing else.
    deferred_drop: Option<SnapshotLoad>,
    last_id: u64,
    /// Whether a snapshot over the limit was reported, and none has fitted since.
    is_too_large: bool,
    /// The keys whose deadlines the merge has removed.
    removed_deadlines: Vec<(Blob, WallMs)>,
}

#[derive(Debug)]
struct SnapshotLoad {
    from: Origin,
    id: u64,
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// The gossip round in which the last chunk arrived.
    last_chunk_round: u64,
    /// The merge, which starts when the last chunk has arrived.
    merge: Option<SnapshotMerge>,
}

impl SnapshotLoader {
    pub(crate) fn is_active(&self) -> bool {
        self.current.is_some()
    }

    /// Whether all chunks have arrived.
    pub(crate) fn is_merging(&self) -> bool {
        self.current
            .as_ref()
            .is_some_and(|load| load.merge.is_some())
    }

    /// Takes data that the caller should drop where that blocks nothing else.
    pub(crate) fn take_deferred_drop(&mut self) -> Option<impl Send + use<>> {
        self.deferred_drop.take()
    }

    /// The number of the last request for a snapshot.
    #[cfg(test)]
    pub(crate) fn last_id(&self) -> u64 {
        self.last_id
    }

    /// The state after this many requests, all of which have ended.
    #[cfg(test)]
    pub(crate) fn with_last_id(last_id: u64) -> Self {
        Self {
            last_id,
            ..Self::default()
        }
    }

    /// Ends the load, whether or not it is complete.
    fn end(&mut self) {
        self.deferred_drop = self.current.take();
    }

    /// The load with this id from this peer, if it is still receiving chunks.
    fn receiving(&mut self, from: Origin, id: u64) -> Option<&mut SnapshotLoad> {
        self.current
            .as_mut()
            .filter(|load| load.from == from && load.id == id && load.merge.is_none())
    }
}

impl State {
    /// Handles a peer's report that its log does not reach back far enough for the pull with this
    /// number. That need not be the latest pull: a peer with high latency replies after the next
    /// one was sent.
    pub(crate) fn handle_beyond_log(&mut self, from: Origin, number: u64) {
        let was_requested = self
            .peers
            .get(&from)
            .is_some_and(|peer| peer.link.last_pull.is_some_and(|last| number <= last));
        // A pull sent before the last snapshot was loaded asked for operations that the snapshot
        // covers.
        if was_requested && !self.pulls.is_superseded(number) {
            self.request_snapshot(from);
        }
    }

    pub(crate) fn request_snapshot(&mut self, from: Origin) {
        if self.snapshot_loader.is_active() {
            return;
        }
        self.snapshot_loader.last_id += 1;
        let id = self.snapshot_loader.last_id;
        if !self.peers.contains_key(&from) {
            return;
        }
        self.peers.send(from, &Frame::SnapshotRequest { id });
        let round = self.uptime.round();
        self.snapshot_loader.current = Some(SnapshotLoad {
            from,
            id,
            chunks: VecDeque::new(),
            bytes: 0,
            last_chunk_round: round,
            merge: None,
        });
    }

    /// Abandons a snapshot whose chunks have stopped arriving, because another node may have the
    /// missing data.
    pub(crate) fn time_out_load(&mut self) {
        let is_slow = |load: &&SnapshotLoad| {
            load.merge.is_none()
                && self.uptime.round() >= load.last_chunk_round + STALL_TIMEOUT_ROUNDS
        };
        if let Some(load) = self.snapshot_loader.current.as_ref().filter(is_slow) {
            tracing::warn!(node = %self.name(), peer = %load.from, "a peer has stopped sending its snapshot; \
                requesting another one");
            self.snapshot_loader.end();
        }
    }

    /// Notes that data has arrived from a peer. Its next chunk may be queued behind that, or be sent
    /// in fragments, so a slow link has not stalled.
    #[inline]
    pub(super) fn record_snapshot_progress(&mut self, from: Origin) {
        let current = self.snapshot_loader.current.as_mut();
        if let Some(load) = current.filter(|load| load.from == from) {
            load.last_chunk_round = self.replica.uptime.round();
        }
    }

    /// Handles a peer's abort of its snapshot. A later gossip round requests one again, possibly
    /// from another peer.
    pub(crate) fn handle_snapshot_refused(&mut self, from: Origin, id: u64) {
        if self
            .snapshot_loader
            .current
            .as_ref()
            .is_some_and(|load| load.id == id)
        {
            self.abandon_load(from);
            self.pulls.record_snapshot_refusal();
        }
    }

    /// Abandons an incomplete snapshot from a peer, because its remaining chunks will not arrive.
    pub(crate) fn abandon_load(&mut self, from: Origin) {
        if self
            .snapshot_loader
            .current
            .as_ref()
            .is_some_and(|load| load.from == from && load.merge.is_none())
        {
            self.snapshot_loader.end();
        }
    }

    /// Handles a chunk of a snapshot.
    pub(crate) fn handle_snapshot(
        &mut self,
        from: Origin,
        id: u64,
        last: Option<KnownVersions>,
        parts: Bytes,
    ) {
        let Some(load) = self.snapshot_loader.receiving(from, id) else {
            return;
        };
        // An empty chunk also uses memory.
        load.bytes += parts.len() + size_of::<Bytes>();
        load.last_chunk_round = self.replica.uptime.round();
        load.chunks.push_back(parts);
        let limit = self.replica.limits.snapshot_bytes;
        if load.bytes > limit {
            self.snapshot_loader.end();
            if !std::mem::replace(&mut self.snapshot_loader.is_too_large, true) {
                self.events
                    .push_back(StateEvent::SnapshotTooLarge { limit });
                self.peers.wake_shell();
            }
            return;
        }
        if let Some(covered) = last {
            // Journal it before the merge, because this node's next writes may observe its entries.
            if let Some(journal) = &mut self.replica.journal {
                journal.add_snapshot(load.chunks.iter().cloned(), covered.clone());
            }
            load.merge = Some(SnapshotMerge::new(covered, self.replica.keyspace.seed));
            self.snapshot_loader.is_too_large = false;
            self.abort_outgoing_snapshots();
        }
    }

    /// Merges one slice, if a merge is in progress, and follows up the deadlines that it removes.
    pub(crate) fn merge_slice(&mut self, now: WallMs) {
        if !self.snapshot_loader.is_merging() {
            return;
        }
        self.replica.keyspace.removed_deadlines = Some(Vec::new());
        self.merge_or_sweep_slice(now);
        let removed = self.replica.keyspace.removed_deadlines.take();
        let loader = &mut self.snapshot_loader;
        (loader.removed_deadlines).extend(removed.into_iter().flatten());
        // A later chunk may have the key's new deadline.
        if (loader.current.as_ref()).is_none_or(|load| load.chunks.is_empty()) {
            for (key, deadline) in std::mem::take(&mut loader.removed_deadlines) {
                if deadline <= now {
                    self.complete_expiry(&key, deadline, now);
                } else {
                    self.record_deletion(&key, deadline, None);
                }
            }
        }
    }

    fn merge_or_sweep_slice(&mut self, now: WallMs) {
        let Some(mut load) = self
            .snapshot_loader
            .current
            .take_if(|load| load.merge.is_some())
        else {
            return;
        };
        let Some(merge) = &mut load.merge else { return };
        if !load.chunks.is_empty() {
            if let Err(error) = self.merge_chunks(merge, &mut load.chunks) {
                // The entries merged so far are valid. The vector is not joined, so nothing counts
                // as applied.
                tracing::warn!(node = %self.name(), %error, "dropped a malformed snapshot");
                self.stats.garbage_frames += 1;
                self.snapshot_loader.deferred_drop = Some(load);
                return;
            }
            self.replica.repeat_erasures();
        } else if self
            .replica
            .sweep_slice(merge, self.batch_sizes.slice_entries)
        {
            self.join_vectors(load.from, merge.covered(), now);
            self.snapshot_loader.deferred_drop = Some(load);
            return;
        }
        self.snapshot_loader.current = Some(load);
    }

    /// Merges a snapshot from this node's file, all at once.
    pub(crate) fn merge_stored(
        &mut self,
        chunks: VecDeque<Bytes>,
        covered: KnownVersions,
        now: WallMs,
    ) {
        let is_first = self.keyspace.change_count == 0;
        let merge = if is_first {
            SnapshotMerge::initial(covered)
        } else {
            SnapshotMerge::new(covered, self.keyspace.seed)
        };
        self.load_stored(chunks, merge);
        while self.snapshot_loader.is_merging() {
            self.merge_or_sweep_slice(now);
        }
    }

    /// Starts to merge a snapshot from another node's file, in slices like one from a peer.
    pub(crate) fn begin_stored_merge(&mut self, chunks: VecDeque<Bytes>, covered: KnownVersions) {
        assert!(!self.is_loading(), "one snapshot is loaded at a time");
        if let Some(journal) = &mut self.replica.journal {
            journal.add_snapshot(chunks.iter().cloned(), covered.clone());
        }
        self.load_stored(chunks, SnapshotMerge::new(covered, self.keyspace.seed));
        self.abort_outgoing_snapshots();
        self.peers.wake_shell();
    }

    fn load_stored(&mut self, chunks: VecDeque<Bytes>, merge: SnapshotMerge) {
        self.snapshot_loader.current = Some(SnapshotLoad {
            from: self.origin(),
            id: 0,
            chunks,
            bytes: 0,
            last_chunk_round: 0,
            merge: Some(merge),
        });
    }

    /// Merges one slice, and continues to the end of a folded counter.
    fn merge_chunks(
        &mut self,
        merge: &mut SnapshotMerge,
        chunks: &mut VecDeque<Bytes>,
    ) -> Result<(), CodecError> {
        let mut budget = self.batch_sizes.slice_entries;
        while let Some(chunk) = chunks.pop_front() {
            let merged = self.merge_parts(merge, &chunk, std::mem::take(&mut budget))?;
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
    fn merge_parts(
        &mut self,
        merge: &mut SnapshotMerge,
        chunk: &Bytes,
        mut budget: usize,
    ) -> Result<usize, CodecError> {
        let mut rest = &chunk[..];
        while !rest.is_empty() {
            let merged = chunk.len() - rest.len();
            let part = wire::decode_part(&mut rest)?;
            self.replica.sweep_folded(merge, Some(&part));
            if budget == 0 && merge.folded.is_none() {
                return Ok(merged);
            }
            budget = budget.saturating_sub(1);
            match part {
                SnapshotPart::Key(key) => merge.key = key.0.into(),
                SnapshotPart::String(tag, content) => {
                    self.replica.merge_register_entry(merge, None, tag, content);
                }
                SnapshotPart::Field(field, tag, content) => {
                    self.replica
                        .merge_register_entry(merge, Some(field.0), tag, content);
                }
                SnapshotPart::Member(member, tag) => {
                    self.replica.merge_member(merge, member.0, tag);
                }
                SnapshotPart::Expiry(tag, deadline) => {
                    self.replica.merge_expiry(merge, tag, deadline);
                }
                SnapshotPart::ResultsAcked(caller, through) => {
                    self.handle_replies_acked(caller, through);
                }
                SnapshotPart::CallResult(caller, number, record) => {
                    self.merge_reply_record(caller, number, record);
                }
                SnapshotPart::Element(name, owner, value) => {
                    self.replica.merge_element(merge, name, owner, value.0);
                }
            }
        }
        Ok(chunk.len())
    }

    /// Marks everything that the snapshot covers as applied.
    fn join_vectors(&mut self, from: Origin, covered: &KnownVersions, now: WallMs) {
        // Any other peer is already sending what follows the snapshot, or starts with any vector.
        let is_misplaced = |(peer, seq): &(Origin, u64)| *seq > self.last_received(*peer);
        let to_resync: BTreeMap<Origin, u64> = covered.iter().filter(is_misplaced).collect();
        let advanced: Vec<Origin> = (covered.iter())
            .filter_map(|(origin, seq)| (seq > self.origins.applied(origin)).then_some(origin))
            .collect();
        for (origin, seq) in covered.vector.iter().chain(&covered.retired) {
            if *seq > self.origins.applied(*origin) {
                let ix = self.replica.intern(*origin);
                self.advance_origin(ix, *seq);
            }
        }
        for (origin, seq) in &covered.forgotten {
            if self.origins.find_author(*origin).is_none() {
                self.replica.origins.forgotten.record(*origin, *seq);
            } else if *seq > self.origins.applied(*origin) {
                let ix = self.replica.intern(*origin);
                self.advance_origin(ix, *seq);
            }
        }
        // The sender may be of another cluster, whose nodes fold counters without this one's entries.
        // A ready node therefore forgets these origins only by agreement. Old files need no such care.
        if !self.readiness.is_ready() || self.has_persistence() {
            self.apply_forgotten(&covered.forgotten);
        }
        let gone: Vec<Origin> = covered
            .forgotten
            .iter()
            .map(|(origin, _)| *origin)
            .collect();
        self.handle_gone(&gone, GoneReason::Reported, now);
        self.replica.repeat_erasures();
        self.process_snapshot_replies();
        self.replica.keyspace.tombstones.reset_barriers();
        self.comparison.record_snapshot(self.replica.uptime.round());
        self.stats.snapshots_loaded += 1;
        self.pulls.record_snapshot(from);
        self.incoming.schedule_drain();
        for peer in self.linked_peers() {
            let resync = to_resync.contains_key(&peer) || !self.pulls.is_pushed_in_sequence(peer);
            self.send_vector(peer, resync);
            if resync {
                self.expect_push(peer);
            }
        }
        for origin in advanced {
            self.record_progress_of(origin);
        }
        self.handle_applied_writes(now);
        self.update_readiness();
    }

    /// Advances an origin to `seq`, which a snapshot covers.
    fn advance_origin(&mut self, ix: OriginIx, seq: u64) {
        if seq > self.origins.get(ix).applied && ix != self.me {
            let state = self.replica.origins.advance(ix, seq);
            state.log.clear();
            state.buffer.drop_through(seq);
        }
    }

    /// Records an operation that was applied during the sweep of a snapshot merge.
    pub(crate) fn record_for_resweep(&mut self, author: OriginIx, seq: u64, op: &Op<'_>) {
        let Some(load) = self
            .snapshot_loader
            .current
            .as_mut()
            .filter(|load| load.chunks.is_empty())
        else {
            return;
        };
        if let Some(merge) = &mut load.merge {
            merge.record_op(
                op,
                (author, seq),
                self.replica.origins.name(author),
                self.batch_sizes.resweep_bytes,
            );
        }
    }
}

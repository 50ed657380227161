//! Restoring from the data file. Records are applied in order, before the node has an origin or any
//! peer.
//!
//! The result is the whole replica, including other nodes' ephemeral entries: the version vector
//! covers them, so their absence would mean that they were removed. They stay hidden unless their
//! owner turns out to be alive. The origins under which this node wrote the file are treated as
//! Gone.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use headcount_cluster::primitives::codec::{self, CodecError};
use headcount_cluster::{GoneReason, Member, NodeId, Origin, StoredIdentity, WallMs};

use super::{FileOwner, UnusedFile};
use crate::format::encoding::op::TransactionMarker::{Begin, Commit};
use crate::format::journal::{Journal, JournalRecord};
use crate::format::op::{Action, Op};
use crate::format::{term_origin, wire};
use crate::protocol::{State, StoredLog};
use crate::replica::store::authors::OriginStatus;
use crate::telemetry::stats::Stats;
use crate::types::limits::Limits;

/// Rebuilds a node's state from its data file.
#[derive(Debug)]
pub struct Restore {
    state: State,
    now: WallMs,
    /// The origin that wrote the records.
    writer: Option<Origin>,
    /// The peers that the writer had contacted.
    peers: Vec<Origin>,
    /// The origin and sequence number of the next operation.
    next: Option<(Origin, u64)>,
    /// The chunks of a snapshot whose end has not been read yet.
    chunks: VecDeque<Bytes>,
    /// For each caller, the call number up to which all calls have ended. Applied once at the end,
    /// because each update scans all of the caller's stored replies.
    acked: BTreeMap<Origin, u64>,
    /// For each origin, the operations of a transaction whose end has not been read, with their
    /// sequence numbers. They are dropped if it never is.
    unfinished: BTreeMap<Origin, Vec<(u64, Bytes)>>,
}

impl Restore {
    /// Starts with an empty state. The arguments are those of [`State::clustered`].
    pub fn new(node: NodeId, limits: Limits, now: WallMs, seed: u64) -> Self {
        let mut state = State::with_origin(Origin(0), Some(node), limits, now, seed);
        state.replica.keyspace.keep_tombstones = true;
        Self {
            state,
            now,
            writer: None,
            peers: Vec::new(),
            next: None,
            chunks: VecDeque::new(),
            acked: BTreeMap::new(),
            unfinished: BTreeMap::new(),
        }
    }

    /// Applies a buffer of complete records.
    ///
    /// # Errors
    /// [`CodecError`] if the records are malformed or operations are missing.
    pub fn read(&mut self, records: &Bytes) -> Result<(), CodecError> {
        let mut rest = &records[..];
        while !rest.is_empty() {
            match codec::decode_next(&mut rest)? {
                JournalRecord::Op => self.read_op(records, &mut rest)?,
                JournalRecord::Stream(origin, seq) => {
                    wire::check_sequence(seq)?;
                    self.next = Some((origin, seq));
                }
                JournalRecord::Chunk(chunk) => self.chunks.push_back(records.slice_ref(chunk.0)),
                JournalRecord::Snapshot(covered) => {
                    covered
                        .iter()
                        .try_for_each(|(_, seq)| wire::check_sequence(seq))?;
                    self.state
                        .merge_stored(std::mem::take(&mut self.chunks), covered, self.now);
                    self.state.replica.purge_gone_entries(usize::MAX);
                }
                JournalRecord::OwnOrigin(origin) => self.switch_writer(origin),
                JournalRecord::Peer(origin) => self.peers.push(origin),
                JournalRecord::Gone(origin) => self.mark_gone(origin),
                JournalRecord::Forgotten(origin) => self.forget(origin),
            }
        }
        self.state.replica.repeat_erasures();
        Ok(())
    }

    /// Whether a snapshot among the records was malformed, so that only a part of it was applied.
    pub fn has_dropped_snapshot(&self) -> bool {
        self.state.stats.garbage_frames > 0
    }

    /// The identity of the cluster that has written the records.
    pub fn identity(&self) -> StoredIdentity {
        self.state.stored_identity()
    }

    /// Returns the restored state, only for reading its data.
    pub fn into_state(self) -> State {
        self.state
    }

    /// Returns the restored state, which runs as member `me` and keeps a journal.
    pub fn finish(mut self, me: &Member) -> State {
        self.state.disk.was_alone = self
            .peers
            .iter()
            .all(|peer| self.state.origins.is_gone(*peer));
        self.state.disk.loaded_at = (self.state.keyspace.ledger.entries() > 0).then_some(self.now);
        self.state.disk.unused.report.has_own_file = self.state.has_persistence();
        self.switch_writer(me.origin());
        let mut state = self.state;
        state.begin_membership(me);
        let replica = &mut state.replica;
        let placeholder = replica.switch_origin(me.origin());
        replica.origins.set_status(placeholder, OriginStatus::Gone);
        replica.origins.forget(placeholder);
        replica.journal = Some(Journal::default());
        replica.record(&JournalRecord::OwnOrigin(me.origin()));
        for (caller, through) in self.acked {
            state.handle_replies_acked(caller, through);
        }
        state.release_dormant();
        state.update_persistent_nodes(self.now);
        state.events.clear();
        state.stats = Stats::default();
        state
    }

    /// Returns the contents for another node to merge, with those of the file `consensus` beside them.
    pub fn into_unused_file(mut self, owner: FileOwner, log: StoredLog) -> UnusedFile {
        if let Some(writer) = self.writer {
            self.mark_gone(writer);
        }
        let mut state = self.state;
        for (caller, through) in self.acked {
            state.handle_replies_acked(caller, through);
        }
        let log = state.read_unused_log(log);
        let has_ended = |origin: &Origin| {
            state.origins.is_gone(*origin)
                || owner == FileOwner::LastNode && !term_origin::is_term(*origin)
        };
        let origins = state.origins.iter().map(|(_, it)| it.origin);
        let gone = origins.filter(|it| *it != state.origin()).filter(has_ended);
        let mut scan =
            (state.begin_checkpoint_scan()).expect("a state without peers loads nothing");
        let mut chunks = VecDeque::new();
        while !scan.is_done() {
            chunks.push_back(state.next_chunk(&mut scan, state.batch_sizes).bytes.into());
        }
        UnusedFile {
            owner,
            chunks,
            covered: scan.vector,
            writers: state.writing_nodes(),
            gone: gone.collect(),
            restored_at: state.restored_at(),
            log,
        }
    }

    /// Takes the next operation off `rest`, which is a part of `records`.
    fn read_op(&mut self, records: &Bytes, rest: &mut &[u8]) -> Result<(), CodecError> {
        let before = *rest;
        let op = wire::decode_op(rest)?;
        let raw = &before[..before.len() - rest.len()];
        let (origin, seq) = self.next.ok_or_else(missing_operations)?;
        self.next = Some((origin, seq + 1));
        // Any other operation shows that the node got the transaction again after a crash.
        let is_continued =
            |ops: &Vec<(u64, Bytes)>| ops.last().is_some_and(|(last, _)| last + 1 == seq);
        let mut ops = match self.unfinished.remove(&origin).filter(is_continued) {
            Some(ops) => ops,
            None if Begin.matches(raw) => Vec::new(),
            None => return self.apply(origin, seq, &op, raw),
        };
        ops.push((seq, records.slice_ref(raw)));
        if !Commit.matches(raw) {
            self.unfinished.insert(origin, ops);
            return Ok(());
        }
        ops.iter().try_for_each(|(seq, raw)| {
            self.apply(origin, *seq, &wire::decode_op(&mut &raw[..])?, raw)
        })
    }

    fn apply(
        &mut self,
        origin: Origin,
        seq: u64,
        op: &Op<'_>,
        raw: &[u8],
    ) -> Result<(), CodecError> {
        if seq > self.state.origins.applied(origin) + 1 {
            return Err(missing_operations());
        }
        // A snapshot is recorded at the point where its merge began, so it may cover operations
        // that arrived during the merge.
        if seq > self.state.origins.applied(origin) {
            let state = &mut self.state;
            let author = state.replica.intern(origin);
            state.replica.apply(author, seq, op, raw, self.now);
            // Ensures that later writes get later timestamps, even if the wall clock has moved
            // back.
            let _ = state.replica.clock.observe(op.stamp, self.now);
            state.process_atomic_write();
            if let Action::ResultsAcked { through } = op.action {
                self.acked.insert(origin, through);
            }
            if !state.has_dependencies_applied(op) {
                state.replica.defer_erasure(author, seq, op);
            }
        }
        Ok(())
    }

    fn switch_writer(&mut self, writer: Origin) {
        // The previous writer may have stopped in the middle of a snapshot.
        self.chunks.clear();
        self.peers.clear();
        if let Some(previous) = self
            .writer
            .replace(writer)
            .filter(|previous| *previous != writer)
        {
            self.mark_gone(previous);
        }
    }

    fn forget(&mut self, origin: Origin) {
        self.state.replica.end_windows(origin, self.now);
        self.state.replica.purge_gone_entries(usize::MAX);
        let applied = self.state.origins.applied(origin);
        self.state.apply_forgotten(&[(origin, applied)]);
    }

    fn mark_gone(&mut self, origin: Origin) {
        self.state.mark_gone(origin, GoneReason::Reported, self.now);
        self.state.replica.purge_gone_entries(usize::MAX);
    }
}

fn missing_operations() -> CodecError {
    CodecError::malformed("operations are missing")
}

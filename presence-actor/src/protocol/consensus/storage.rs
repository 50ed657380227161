//! The core's part of the file `consensus`: the vote and the log of a node with a `data_dir`.
//!
//! Records are numbered, and a message waits until the records before it are saved. The data file
//! takes the place of Raft's snapshot, so two rules tie the files together: the dependencies of an
//! entry are in the data file before the entry is in the log, and an entry is dropped only once its
//! operations are in the data file.

use std::collections::VecDeque;

use crdts::VClock;
use headcount_cluster::primitives::codec::{self, CodecError};
use headcount_cluster::{NodeId, Origin};

use super::raft::{Applied, Raft};
use crate::format::consensus::{Entry, KnownVoters, LogRecord};
use crate::protocol::State;
use crate::telemetry::health::DiskSpace;

/// Gossip rounds without a saved record after which a node counts as stalled. Three seconds at the
/// default interval.
const STALL_ROUNDS: u64 = 15;

/// The size at which a write takes no further record.
const WRITE_BYTES: usize = 4 << 20;

/// The size of the unwritten records up to which a leader commits without its own disk.
const MAX_UNWRITTEN_BYTES: usize = 32 << 20;

/// The minimum gossip rounds between two rewrites that only shorten the file.
const REWRITE_INTERVAL_ROUNDS: u64 = 25;

/// The size up to which a leader keeps entries for a follower that lacks them.
const MAX_RETAINED_BYTES: usize = 64 << 20;

/// Beyond this size, the log grows only while the data file can be written.
const MAX_LOG_BYTES: usize = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct LogStorage {
    file: Option<LogFile>,
    last_record: u64,
    last_saved: u64,
    /// What the replica had when the journal was last taken, or without a file in the last round.
    taken: DataMark,
    /// What the data file has.
    in_data: DataMark,
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // they are independent
struct LogFile {
    /// The records that the shell has not taken.
    records: VecDeque<LogRecord>,
    records_bytes: usize,
    needs_checkpoint: bool,
    /// Whether those records depend on operations that the data file lacks.
    needs_data: bool,
    /// Whether the shell has yet to be woken for them.
    needs_wake: bool,
    /// The size of the entries that were appended since the last checkpoint.
    appended_bytes: usize,
    /// The first index of the last checkpoint, and its gossip round.
    checkpoint: (u64, u64),
    /// The gossip round since which a record has been waiting, with none saved.
    waiting_since: Option<u64>,
    has_last_write_failed: bool,
}

#[derive(Debug, Clone, Default)]
struct DataMark {
    vector: VClock<Origin>,
    applied: Applied,
}

/// Records for the file `consensus`.
#[derive(Debug)]
pub struct LogWrite {
    records: Vec<LogRecord>,
    last_record: u64,
    /// Whether they replace the whole file.
    pub is_checkpoint: bool,
    /// Whether the data file must be synced first.
    pub needs_data: bool,
}

/// The contents of the file `consensus`.
#[derive(Debug, Default)]
pub struct StoredLog(Vec<LogRecord>);

impl LogWrite {
    /// The approximate size of the encoded records.
    pub fn bytes(&self) -> usize {
        self.records.iter().map(size_of_record).sum()
    }

    /// The encoded records.
    pub fn encode(&self) -> impl Iterator<Item = Vec<u8>> {
        self.records.iter().map(|record| {
            let mut bytes = Vec::new();
            codec::append(record, &mut bytes);
            bytes
        })
    }
}

impl StoredLog {
    /// Adds a buffer of complete records.
    ///
    /// # Errors
    /// [`CodecError`] if they are malformed.
    pub fn read(&mut self, mut records: &[u8]) -> Result<(), CodecError> {
        while !records.is_empty() {
            let record: LogRecord = codec::decode_next(&mut records)?;
            if !record.is_valid() {
                return Err(CodecError::malformed("an inconsistent Raft record"));
            }
            self.0.push(record);
        }
        Ok(())
    }
}

impl LogStorage {
    pub(super) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    pub(super) fn last_record(&self) -> u64 {
        self.last_record
    }

    pub(super) fn last_saved(&self) -> u64 {
        self.last_saved
    }

    pub(super) fn is_saved(&self) -> bool {
        self.last_saved == self.last_record
    }

    pub(super) fn is_far_behind(&self) -> bool {
        (self.file.as_ref()).is_some_and(|file| file.records_bytes > MAX_UNWRITTEN_BYTES)
    }

    pub(super) fn is_stalled(&self, round: u64) -> bool {
        let since = self.file.as_ref().and_then(|file| file.waiting_since);
        since.is_some_and(|since| round >= since + STALL_ROUNDS)
    }

    /// Queues a record, and returns its number. Without a file, all records have the number 0.
    pub(super) fn add(&mut self, record: LogRecord) -> u64 {
        if let Some(file) = &mut self.file {
            file.records_bytes += size_of_record(&record);
            file.records.push_back(record);
            file.needs_wake = true;
            self.last_record += 1;
        }
        self.last_record
    }

    /// Makes the next write replace the file, because the state has changed without a record.
    pub(super) fn request_checkpoint(&mut self) {
        if let Some(file) = &mut self.file {
            (file.needs_checkpoint, file.needs_wake) = (true, true);
            self.last_record += 1;
        }
    }

    /// Makes the next write wait until the data file has these operations.
    pub(super) fn require(&mut self, dependencies: &[(Origin, u64)]) {
        if let Some(file) = &mut self.file {
            let is_missing = |(origin, seq): &(Origin, u64)| self.in_data.vector.get(origin) < *seq;
            file.needs_data |= dependencies.iter().any(is_missing);
        }
    }

    /// Handles the replacement of the log, whose indexes start again.
    pub(super) fn forget_log(&mut self) {
        (self.taken.applied, self.in_data.applied) = Default::default();
        self.request_checkpoint();
    }

    pub(super) fn take_wake(&mut self) -> bool {
        (self.file.as_mut()).is_some_and(|file| std::mem::take(&mut file.needs_wake))
    }
}

impl State {
    /// Makes this node keep its vote and log in a file, which had these contents. Call it after the
    /// data file has been restored, and before any other input. Returns `false` if the contents do
    /// not fit the data. The node then ignores them, and rejoins the voters with a new id.
    pub fn open_log(&mut self, StoredLog(records): StoredLog) -> bool {
        self.consensus.storage.file = Some(LogFile::default());
        self.consensus.storage.request_checkpoint();
        self.consensus.storage.in_data.vector = self.origins.vector();
        records.is_empty() || self.restore_log(records).is_some()
    }

    fn restore_log(&mut self, records: Vec<LogRecord>) -> Option<()> {
        let mut records = records.into_iter();
        let LogRecord::Start {
            id,
            known,
            promised,
            snapshot,
        } = records.next()?
        else {
            return None;
        };
        // Even without its vote, the node must not take the cluster for a new one.
        self.consensus.promised = known.generation;
        self.consensus.known = *known;
        let raft = Raft::restore(id, &snapshot, records)?;
        let latest = KnownVoters {
            generation: self.consensus.known.generation,
            term: raft.last().term,
            index: raft.last().index,
            configuration: raft.configuration().clone(),
        };
        if latest.configuration.is_valid() && latest.is_later_than(&self.consensus.known) {
            self.consensus.known = latest;
        }
        (snapshot.last_op)
            .is_none_or(|dot| self.origins.applied(dot.origin) >= dot.seq)
            .then(|| (self.consensus.raft, self.consensus.promised) = (raft, promised))
    }

    /// Whether [`take_log_write`](Self::take_log_write) has something.
    pub fn has_log_write(&self) -> bool {
        let file = self.consensus.storage.file.as_ref();
        file.is_some_and(|file| file.needs_checkpoint || !file.records.is_empty())
    }

    /// The last saved record, if a later one is being saved. A disk that is full or broken is not
    /// slow, and has conditions of its own.
    pub(crate) fn log_position_if_saving(&self) -> Option<u64> {
        let storage = &self.consensus.storage;
        let has_failed = (storage.file.as_ref()).is_some_and(|file| file.has_last_write_failed);
        (!storage.is_saved() && !has_failed).then_some(storage.last_saved)
    }

    /// Takes the next records for the file. Call [`handle_log_saved`](Self::handle_log_saved) or
    /// [`handle_log_failed`](Self::handle_log_failed) before the next call.
    pub fn take_log_write(&mut self) -> Option<LogWrite> {
        self.collect_raft_outputs();
        let has_write = self.has_log_write();
        let (consensus, round) = (&mut self.consensus, self.replica.uptime.round());
        let file = consensus.storage.file.as_mut().filter(|_| has_write)?;
        let is_checkpoint = std::mem::take(&mut file.needs_checkpoint);
        let mut records = Vec::new();
        if is_checkpoint {
            let (snapshot, later) = consensus.raft.checkpoint();
            records.push(LogRecord::Start {
                id: consensus.raft.id(),
                known: Box::new(consensus.known.clone()),
                promised: consensus.promised,
                snapshot: Box::new(snapshot),
            });
            records.extend(later);
            file.records.clear();
            file.records_bytes = 0;
            file.appended_bytes = 0;
            file.checkpoint = (consensus.raft.first_index(), round);
        }
        let mut bytes = 0;
        while let Some(record) = file.records.pop_front_if(|_| bytes < WRITE_BYTES) {
            bytes += size_of_record(&record);
            records.push(record);
        }
        file.records_bytes -= bytes;
        file.appended_bytes += bytes;
        Some(LogWrite {
            records,
            last_record: consensus.storage.last_record - file.records.len() as u64,
            is_checkpoint,
            needs_data: std::mem::take(&mut file.needs_data)
                || consensus.raft.bytes() > MAX_LOG_BYTES,
        })
    }

    /// Records that a write is on disk.
    pub fn handle_log_saved(&mut self, write: &LogWrite) {
        let storage = &mut self.consensus.storage;
        storage.last_saved = write.last_record;
        let was_waiting = (storage.file.as_mut()).and_then(|file| {
            file.has_last_write_failed = false;
            file.waiting_since.take()
        });
        self.consensus.needs_review |= was_waiting.is_some() || self.leader().is_none();
        self.wake_atomic();
    }

    /// Records that a write has failed. The next one replaces the file, whose end is unknown.
    pub fn handle_log_failed(&mut self, write: &LogWrite) {
        self.consensus.storage.request_checkpoint();
        if let Some(file) = &mut self.consensus.storage.file {
            file.needs_data |= write.needs_data;
            file.has_last_write_failed = true;
        }
    }

    #[cfg(test)]
    pub(crate) fn log_bytes(&self) -> usize {
        self.consensus.raft.bytes()
    }

    /// Notes what the journal that the shell is taking completes.
    pub(crate) fn mark_taken_data(&mut self) {
        self.consensus.storage.taken = DataMark {
            vector: self.origins.vector(),
            applied: self.consensus.raft.applied(),
        };
    }

    pub(crate) fn mark_saved_data(&mut self) {
        let storage = &mut self.consensus.storage;
        storage.in_data.clone_from(&storage.taken);
    }

    /// One of these nodes that is a voter, if the other voters are no quorum.
    pub(crate) fn needed_voter_among(&self, nodes: &[Origin]) -> Option<NodeId> {
        if nodes.is_empty() {
            return None;
        }
        let (status, configuration) = (self.status(), &self.consensus.known.configuration);
        let (among, others): (Vec<_>, Vec<_>) = (self.participants(&status).into_iter())
            .filter(|it| configuration.is_voter(it.status.id))
            .partition(|it| nodes.contains(&it.origin));
        let votes = |id| {
            others
                .iter()
                .any(|it| it.status.id == id && it.status.can_vote())
        };
        let needed = among
            .first()
            .filter(|_| !configuration.is_quorum(|id, _| votes(id)));
        needed.map(|it| it.name.clone())
    }

    /// Drops the entries that are no longer needed, from memory and in time from the file.
    pub(super) fn compact_log(&mut self) {
        if !self.consensus.storage.has_file() {
            self.mark_saved_data();
            self.consensus.storage.taken.applied = self.consensus.raft.applied();
        }
        let round = self.uptime.round();
        let space = self.disk_space();
        let (raft, storage) = (&mut self.consensus.raft, &mut self.consensus.storage);
        let through = storage.in_data.applied;
        let mut followers = self.consensus.routes.keys();
        let is_needed = followers.any(|id| raft.matched(*id).is_some_and(|it| it < through.index));
        if !is_needed || raft.bytes() > MAX_RETAINED_BYTES || space != DiskSpace::Ample {
            raft.compact(through);
        }
        let is_saved = storage.is_saved();
        let Some(file) = &mut storage.file else {
            return;
        };
        if !is_saved {
            file.waiting_since.get_or_insert(round);
        }
        let (first_index, rewritten_in) = file.checkpoint;
        let is_due = round >= rewritten_in + REWRITE_INTERVAL_ROUNDS;
        let has_dropped_entries = raft.first_index() > first_index;
        let should_rewrite = match space {
            DiskSpace::Ample => has_dropped_entries && is_due,
            DiskSpace::Scarce => has_dropped_entries,
            // An idle voter must find out that it cannot write before its vote is needed.
            DiskSpace::Full => has_dropped_entries || is_due,
        };
        if should_rewrite && file.appended_bytes >= 2 * raft.bytes() {
            storage.request_checkpoint();
        }
    }
}

fn size_of_record(record: &LogRecord) -> usize {
    let LogRecord::Entries { entries, .. } = record else {
        return size_of::<LogRecord>();
    };
    let size_of_entry = |entry: &Entry| match entry {
        Entry::Chunk(chunk) => size_of::<Entry>() + chunk.bytes.len(),
        Entry::Term(_) | Entry::Configuration(_) => size_of::<Entry>(),
    };
    entries.iter().map(size_of_entry).sum()
}

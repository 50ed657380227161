//! The operation log: one origin's recent operations, encoded, for sending to peers as they are
//! written and for peers that need to catch up.
//!
//! Operations are encoded once, when they are written, into segments; a peer is sent a copy of a
//! run of bytes. Whole segments are pruned from the front. Invariant: the log is either empty or
//! holds exactly the operations `first()..=last()`, where `last()` is the origin's applied sequence
//! number.

use std::collections::VecDeque;

use headcount_cluster::primitives::knobs::Knob;

/// Bytes after which a segment is closed.
const SEGMENT_BYTES: usize = 64 * 1024;

#[derive(Debug)]
struct LogSegment {
    /// Sequence number of its first operation.
    first: u64,
    bytes: Vec<u8>,
    /// Where each operation ends in `bytes`.
    ends: Vec<u32>,
    /// The gossip round of its last operation.
    round: u64,
    /// Whether the segment is closed to appends.
    closed: bool,
}

impl LogSegment {
    fn last(&self) -> u64 {
        self.first + self.ends.len() as u64 - 1
    }

    fn start_of(&self, index: usize) -> usize {
        index
            .checked_sub(1)
            .map_or(0, |before| self.ends[before] as usize)
    }
}

/// A run of operations.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OpRun<'a> {
    /// Sequence number of the first.
    pub(crate) first: u64,
    /// How many.
    pub(crate) count: u64,
    /// Their encodings, one after the other.
    pub(crate) bytes: &'a [u8],
}

/// The operations that are kept of one origin.
#[derive(Debug, Default)]
pub(crate) struct Oplog {
    segments: VecDeque<LogSegment>,
    bytes: usize,
}

impl Oplog {
    /// Appends operation `seq`, which `write` encodes, in a gossip round. A gap empties the log
    /// first: it holds one run only.
    pub(crate) fn append(&mut self, seq: u64, round: u64, write: impl FnOnce(&mut Vec<u8>)) {
        if self
            .segments
            .back()
            .is_some_and(|last| last.last() + 1 != seq)
        {
            self.clear();
        }
        let has_room = self.segments.back().is_some_and(|last| {
            !last.closed && last.bytes.len() < Knob::LogSegmentBytes.cap(SEGMENT_BYTES)
        });
        if !has_room {
            self.segments.push_back(LogSegment {
                first: seq,
                bytes: Vec::new(),
                ends: Vec::new(),
                round,
                closed: false,
            });
        }
        let segment = self
            .segments
            .back_mut()
            .expect("a segment was just added if there was none");
        segment.round = round;
        let before = segment.bytes.len();
        write(&mut segment.bytes);
        segment.ends.push(segment.bytes.len() as u32);
        self.bytes += segment.bytes.len() - before;
    }

    /// Closes the last segment, so that the current contents can be pruned regardless of later
    /// appends.
    pub(crate) fn close_segment(&mut self) {
        if let Some(segment) = self.segments.back_mut() {
            segment.closed = true;
        }
    }

    /// Forgets everything.
    pub(crate) fn clear(&mut self) {
        self.segments.clear();
        self.bytes = 0;
    }

    /// Sequence number of the oldest operation held.
    pub(crate) fn first(&self) -> Option<u64> {
        self.segments.front().map(|segment| segment.first)
    }

    /// Bytes held.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sequence number of the last operation that [`prune_oldest`](Self::prune_oldest) would drop.
    pub(crate) fn last_of_oldest_segment(&self) -> Option<u64> {
        self.segments.front().map(LogSegment::last)
    }

    /// Whether all operations of the oldest segment came before a gossip round.
    pub(crate) fn has_segment_before(&self, round: u64) -> bool {
        self.segments.front().is_some_and(|it| it.round < round)
    }

    /// The mean size of the latest operations.
    pub(crate) fn mean_op_bytes(&self) -> Option<u64> {
        // The last segment may have just been started.
        let latest = || self.segments.iter().rev().take(2);
        let bytes: usize = latest().map(|it| it.bytes.len()).sum();
        let ops: usize = latest().map(|it| it.ends.len()).sum();
        (bytes as u64).checked_div(ops as u64)
    }

    /// Whether all operations from `seq` to `applied` are held.
    pub(crate) fn covers(&self, seq: u64, applied: u64) -> bool {
        seq > applied || self.first().is_some_and(|first| first <= seq)
    }

    /// The contiguous operations from `seq` up to at most `until` that fit in `max_bytes`, but at
    /// least one.
    pub(crate) fn run(&self, seq: u64, until: u64, max_bytes: usize) -> Option<OpRun<'_>> {
        if seq > until {
            return None;
        }
        let after = self
            .segments
            .partition_point(|segment| segment.first <= seq);
        let segment = self.segments.get(after.checked_sub(1)?)?;
        let index = (seq - segment.first) as usize;
        if index >= segment.ends.len() {
            return None;
        }
        let start = segment.start_of(index);
        let max_count = (until - seq + 1).min((segment.ends.len() - index) as u64) as usize;
        let ends = &segment.ends[index..index + max_count];
        let fitting = ends
            .partition_point(|end| *end as usize - start <= max_bytes)
            .max(1);
        Some(OpRun {
            first: seq,
            count: fitting as u64,
            bytes: &segment.bytes[start..ends[fitting - 1] as usize],
        })
    }

    /// Prunes whole segments whose operations came before a gossip round, as long as `is_acked`
    /// accepts the number of their last one.
    pub(crate) fn prune_acked(&mut self, before_round: u64, is_acked: impl Fn(u64) -> bool) {
        while self
            .segments
            .front()
            .is_some_and(|segment| segment.round < before_round && is_acked(segment.last()))
        {
            self.prune_oldest();
        }
    }

    /// Prunes the oldest segments until at most `max_bytes` or one segment is left.
    pub(crate) fn prune_to(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes && self.segments.len() > 1 {
            self.prune_oldest();
        }
    }

    /// Removes the operations after `seq`.
    pub(crate) fn truncate(&mut self, seq: u64) {
        while let Some(segment) = self.segments.back_mut().filter(|it| it.last() > seq) {
            let kept = (seq + 1).saturating_sub(segment.first) as usize;
            let end = segment.start_of(kept);
            self.bytes -= segment.bytes.len() - end;
            segment.bytes.truncate(end);
            segment.bytes.shrink_to(SEGMENT_BYTES);
            segment.ends.truncate(kept);
            if kept == 0 {
                self.segments.pop_back();
            }
        }
    }

    /// Prunes the oldest segment.
    pub(crate) fn prune_oldest(&mut self) {
        if let Some(segment) = self.segments.pop_front() {
            self.bytes -= segment.bytes.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(from: u64, to: u64, size: usize) -> Oplog {
        let mut log = Oplog::default();
        for seq in from..=to {
            log.append(seq, seq / 50, |bytes| {
                bytes.extend(std::iter::repeat_n(seq as u8, size));
            });
        }
        log
    }

    #[test]
    fn runs_are_contiguous_and_respect_both_bounds() {
        let log = log(1, 10, 100);
        let run = log.run(3, 10, 250).unwrap();
        assert_eq!((run.first, run.count, run.bytes.len()), (3, 2, 200));
        let run = log.run(3, 3, 10_000).unwrap();
        assert_eq!((run.count, run.bytes), (1, &[3_u8; 100][..]));
        assert_eq!(
            log.run(3, 10, 1).unwrap().count,
            1,
            "a run has at least one operation, however large"
        );
        assert_eq!(log.run(11, 10, 100), None);
        assert_eq!(log.run(11, 20, 100), None);
    }

    #[test]
    fn pruning_removes_whole_segments_and_updates_the_covered_range() {
        let mut log = log(1, 200, 1000);
        let bytes = log.bytes();
        log.prune_acked(1, |seq| seq <= 100);
        assert_eq!(
            log.first(),
            Some(1),
            "the first segment has operations of round 1"
        );
        log.prune_acked(2, |seq| seq <= 100);
        let first = log.first().unwrap();
        assert!(first > 1 && first <= 101);
        assert!(log.bytes() < bytes);
        assert!(!log.covers(first - 1, 200));
        assert!(log.covers(first, 200));
        assert!(
            log.covers(201, 200),
            "nothing is missing beyond what was applied"
        );
        log.prune_acked(u64::MAX, |seq| seq <= 200);
        assert_eq!((log.bytes(), log.first()), (0, None));
    }

    #[test]
    fn a_closed_segment_is_pruned_regardless_of_later_appends() {
        let mut log = log(1, 3, 10);
        log.close_segment();
        log.append(4, 9, |bytes| bytes.push(4));
        log.prune_acked(9, |seq| seq <= 4);
        assert_eq!((log.first(), log.bytes()), (Some(4), 1));
    }

    #[test]
    fn a_sequence_gap_resets_the_log() {
        let mut log = log(1, 3, 10);
        log.append(9, 0, |bytes| bytes.push(9));
        assert_eq!(log.first(), Some(9));
        assert_eq!(log.bytes(), 1);
    }
}

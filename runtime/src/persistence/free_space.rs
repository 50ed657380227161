//! The disk budget that all of a node's files share.
//!
//! A file shrinks only through a rewrite, which needs space for a second file. Files that had filled
//! their volume could therefore never shrink, however much data is deleted. To prevent this, they
//! stop growing while a reserve is still free. Truncating the old file to make room would be
//! simpler, but a crash would then lose saved writes.
//!
//! A node needs its Raft log even to delete, so it reports the volume as full a *margin* earlier.
//! If the cluster then refuses growing writes, the remaining ones may use all space. If not, the
//! files stop at the end of the margin. Rewrites renew the margin, but only up to half of the
//! capacity, so three eighths of it stay free.

use std::io;
use std::sync::Arc;

use headcount_presence::actor::DiskBudget;
use headcount_presence::internal::DiskSpace;
use headcount_presence::protocol::{Checkpoint, State};
use parking_lot::Mutex;

use super::storage::FileKind;

/// The margin is the capacity divided by this. It takes the writes in flight, and then deletions.
const MARGIN_DIVISOR: u64 = 8;

/// The log is shortened without delay once it exceeds the capacity divided by this.
const LOG_SHARE_DIVISOR: u64 = 32;

/// A write to another file leaves the free space divided by this to the log.
const LOG_HEADROOM_DIVISOR: u64 = 16;

pub(crate) type SharedBudget = Arc<Mutex<Budget>>;

/// The space of a node's files, and what they may still take.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The files plus the free space, or `None` if the operating system does not report that.
    capacity: Option<u64>,
    /// By [`NodeFile`].
    files: [Usage; 3],
    /// The free space when the reserve was set: when the volume became full, and after each rewrite of
    /// the data file while it is.
    baseline: Option<u64>,
    /// Whether the data file takes no writes until it is rewritten.
    awaits_rewrite: bool,
    min_checkpoint_bytes: u64,
    policy: Policy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeFile {
    Data,
    Copies,
    Consensus,
}

/// The sizes of a file, in bytes.
#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    current: u64,
    /// Its replacement, while that is being written.
    next: u64,
    /// What was appended since then, which the replacement needs too.
    backlog: u64,
    /// Its contents in memory.
    live: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Policy {
    #[default]
    Reserving,
    /// While the cluster refuses growing writes.
    Draining,
}

impl DiskBudget for Budget {
    fn update(&mut self, state: &State) -> DiskSpace {
        self.policy = Policy::Reserving;
        self.min_checkpoint_bytes = Checkpoint::min_bytes(state);
        self.set_live_bytes(NodeFile::Data, state.data_bytes() as u64);
        self.space()
    }

    fn set_draining(&mut self) {
        self.policy = Policy::Draining;
    }
}

impl Budget {
    /// Takes a measurement that began when the files had [`used_bytes`](Self::used_bytes).
    pub(super) fn set_measured(&mut self, used_bytes: u64, free_bytes: Option<u64>) {
        let measured = free_bytes.map(|free| free.saturating_add(used_bytes));
        // A file that was replaced meanwhile counts both as used and as free. The data file's writer
        // takes the measurements, so only the other files can be affected.
        let [_, copies, log] = self.files;
        let may_be_too_high = copies.next + log.next > 0 || self.used_bytes() < used_bytes;
        self.capacity = match self.capacity {
            Some(known) if may_be_too_high => measured.map(|it| it.min(known)),
            _ => measured,
        };
        self.update_baseline();
    }

    pub(super) fn set_live_bytes(&mut self, file: NodeFile, bytes: u64) {
        self.files[file as usize].live = bytes;
        self.update_baseline();
    }

    /// Records that a file was loaded or replaced.
    pub(super) fn set_length(&mut self, file: NodeFile, bytes: u64) {
        self.discard_next(file);
        self.files[file as usize].current = bytes;
        if file == NodeFile::Data {
            (self.baseline, self.awaits_rewrite) = (self.baseline_after_rewrite(), false);
        }
        self.update_baseline();
    }

    /// The log is about to shrink, and the data file must not take the space that it frees.
    fn baseline_after_rewrite(&self) -> Option<u64> {
        let (free, log) = (self.free_bytes()?, self.files[NodeFile::Consensus as usize]);
        Some((self.capacity? / 2).clamp(free, free + log.current))
    }

    /// Keeps the reserve until the data file is rewritten, even if deletions end the shortage. The log
    /// cannot shrink before that, so it must not take the space first.
    pub(super) fn await_rewrite(&mut self) {
        self.awaits_rewrite = true;
    }

    pub(super) fn discard_next(&mut self, file: NodeFile) {
        let usage = &mut self.files[file as usize];
        (usage.next, usage.backlog) = (0, 0);
    }

    /// Takes the space for a file to grow to `length`.
    pub(super) fn claim(&mut self, file: NodeFile, kind: FileKind, length: u64) -> io::Result<()> {
        self.check(file, kind, length)?;
        let usage = &mut self.files[file as usize];
        match kind {
            FileKind::Next => usage.next = length,
            FileKind::Current => {
                if usage.next > 0 {
                    usage.backlog += length.saturating_sub(usage.current);
                }
                usage.current = length;
            }
        }
        self.update_baseline();
        Ok(())
    }

    /// Fails unless a file may grow to `length`.
    pub(super) fn check(&self, file: NodeFile, kind: FileKind, length: u64) -> io::Result<()> {
        let Some(free) = self.free_bytes() else {
            return Ok(());
        };
        let is_rewrite = kind == FileKind::Next;
        let growth = length.saturating_sub(self.files[file as usize].current);
        let written = if is_rewrite { length } else { growth };
        // A write that fails halfway would keep the space that deletions need.
        if file != NodeFile::Consensus && written > free - free / LOG_HEADROOM_DIVISOR {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let fits = if is_rewrite && file == NodeFile::Data {
            // It may use the reserve, but must leave room for the rewrite after it.
            self.policy != Policy::Reserving || 2 * length <= free + self.current_bytes()
        } else {
            growth == 0 || growth + self.reserve(file) <= free
        };
        if fits { Ok(()) } else { Err(reserved_error()) }
    }

    /// Fails if the data file could not be rewritten after a peer's snapshot is appended to it. A
    /// rewrite in its place needs half the space.
    pub(super) fn check_snapshot(&self, bytes: u64) -> io::Result<()> {
        let needed = 2 * bytes + bytes / 4;
        if self.free_bytes().is_some_and(|it| it < needed) {
            return Err(reserved_error());
        }
        Ok(())
    }

    /// The size of all files, including unfinished replacements.
    pub(super) fn used_bytes(&self) -> u64 {
        self.files.iter().map(|it| it.current + it.next).sum()
    }

    /// Whether the files should be kept short, at the cost of more frequent rewrites.
    pub(super) fn is_scarce(&self) -> bool {
        (self.capacity).is_none_or(|capacity| self.current_bytes() > capacity / 3)
    }

    /// Whether the volume has reached its margin.
    pub(super) fn is_full(&self) -> bool {
        self.free_bytes().is_some_and(|it| it < self.wanted_bytes())
    }

    /// The free space below which the volume is full: enough to rewrite every file, and the margin.
    pub(crate) fn wanted_bytes(&self) -> u64 {
        let rewritten = |it: Usage| it.current.min(it.live + it.backlog);
        let [data, copies, log] = self.files;
        let checkpoint = rewritten(data).max(self.min_checkpoint_bytes);
        // If a rewrite makes the file longer, the one after it must still fit.
        let growth = checkpoint.saturating_sub(data.current);
        checkpoint + growth + rewritten(copies) + log.current + self.margin()
    }

    fn space(&self) -> DiskSpace {
        let log = self.files[NodeFile::Consensus as usize].current;
        if self.is_full() {
            DiskSpace::Full
        } else if self.capacity.is_some_and(|it| log > it / LOG_SHARE_DIVISOR) {
            DiskSpace::Scarce
        } else {
            DiskSpace::Ample
        }
    }

    /// What a growing file must leave free. It depends on the baseline, so that a node can
    /// append at all on a volume that is already tight.
    fn reserve(&self, file: NodeFile) -> u64 {
        let baseline = self.baseline.unwrap_or(0);
        match self.policy {
            // Hosts can send their snapshots to other nodes.
            Policy::Reserving | Policy::Draining if file == NodeFile::Copies => self.wanted_bytes(),
            Policy::Reserving => baseline - self.margin().min(baseline / 2),
            Policy::Draining => 0,
        }
    }

    fn update_baseline(&mut self) {
        if self.is_full() {
            self.baseline = self.baseline.or(self.free_bytes());
        } else if !self.awaits_rewrite {
            self.baseline = None;
        }
    }

    fn margin(&self) -> u64 {
        self.capacity.unwrap_or(0) / MARGIN_DIVISOR
    }

    /// Replacements count as free, because the reserve is meant for them.
    fn free_bytes(&self) -> Option<u64> {
        Some(self.capacity?.saturating_sub(self.current_bytes()))
    }

    fn current_bytes(&self) -> u64 {
        self.files.iter().map(|it| it.current).sum()
    }
}

fn reserved_error() -> io::Error {
    io::Error::other(
        "the volume is nearly full, and the remaining space is reserved for compaction",
    )
}

#[cfg(test)]
mod tests {
    use super::FileKind::{Current, Next};
    use super::NodeFile::{Consensus, Copies, Data};
    use super::*;

    fn budget(policy: Policy, data: u64, free: u64) -> Budget {
        let mut budget = Budget {
            policy,
            ..Budget::default()
        };
        budget.set_length(Data, data);
        budget.set_live_bytes(Data, data);
        budget.set_measured(data, Some(free));
        budget
    }

    fn longest(budget: &Budget, file: NodeFile, kind: FileKind) -> Option<u64> {
        (0..10_000).find(|length| budget.check(file, kind, length + 1).is_err())
    }

    #[test]
    fn nothing_is_refused_on_a_volume_of_unknown_size() {
        assert_eq!(longest(&Budget::default(), Data, Current), None);
    }

    #[test]
    fn a_log_fills_the_volume_a_margin_before_it_stops_and_never_stops_a_drain() {
        let mut budget = budget(Policy::Reserving, 3000, 5000);
        let spaces = [250, 251, 500, 501].map(|length| {
            budget.claim(Consensus, Current, length).unwrap();
            budget.space()
        });
        let [ample, scarce] = [DiskSpace::Ample, DiskSpace::Scarce];
        assert_eq!(spaces, [ample, scarce, scarce, DiskSpace::Full]);
        assert_eq!(longest(&budget, Consensus, Current), Some(1501));
        assert_eq!(longest(&budget, Consensus, Next), Some(1501));
        budget.policy = Policy::Draining;
        assert_eq!(longest(&budget, Consensus, Current), Some(5000));
        assert_eq!(longest(&budget, Copies, Current), Some(0));
        assert_eq!(longest(&budget, Data, Next), Some(4499 - 4499 / 16));
    }

    #[test]
    fn the_data_file_cannot_take_the_space_that_a_long_log_had_during_its_rewrite() {
        let mut budget = budget(Policy::Reserving, 3000, 5000);
        budget.claim(Consensus, Current, 1200).unwrap();
        budget.set_live_bytes(Data, 3500);
        budget.claim(Data, Next, 3500).unwrap();
        budget.set_length(Data, 3500);
        budget.set_length(Consensus, 100);
        assert_eq!(longest(&budget, Data, Current), Some(4900));
    }

    #[test]
    fn a_rewrite_leaves_room_for_the_next_unless_the_cluster_needs_this_node() {
        let mut budget = budget(Policy::Reserving, 100, 7900);
        assert_eq!(longest(&budget, Data, Next), Some(4000));
        budget.policy = Policy::Draining;
        assert_eq!(longest(&budget, Data, Next), Some(7900 - 7900 / 16));
    }

    #[test]
    fn the_space_of_a_replaced_file_is_not_counted_twice() {
        for is_recorded in [false, true] {
            let mut budget = budget(Policy::Reserving, 3000, 5000);
            budget.claim(Consensus, Current, 1200).unwrap();
            budget.claim(Consensus, Next, 100).unwrap();
            let used_bytes = budget.used_bytes();
            if is_recorded {
                budget.set_length(Consensus, 100);
            }
            budget.set_measured(used_bytes, Some(4900));
            assert_eq!(budget.capacity, Some(8000));
            // Another program has taken space.
            budget.set_measured(used_bytes, Some(700));
            assert_eq!(budget.capacity, Some(5000));
            budget.set_length(Consensus, 100);
            budget.set_measured(budget.used_bytes(), Some(6900));
            assert_eq!(budget.capacity, Some(10_000));
        }
    }
}

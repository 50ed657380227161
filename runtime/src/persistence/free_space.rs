//! Free space reserve.
//!
//! The data file shrinks only through a rewrite, which needs space for a second file. A file that
//! had filled its volume could therefore never shrink, however much data is deleted. To prevent
//! this, appends stop while a quarter of the space available to the file is still free. Truncating
//! the old file to make room would be simpler, but a crash would then lose saved writes.

/// The measured capacity of the data volume.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskSpace {
    /// The length of the file plus the free bytes, or `None` if the operating system does not
    /// report free space.
    total_bytes: Option<u64>,
    /// Half of what was free when the file was opened or rewritten, so that a node on a tight
    /// volume can append at all.
    max_reserve_bytes: Option<u64>,
}

impl DiskSpace {
    /// Takes a measurement, made while no next file exists.
    pub(super) fn update(&mut self, file_bytes: u64, free_bytes: Option<u64>) {
        self.total_bytes = free_bytes.map(|free| free.saturating_add(file_bytes));
        self.max_reserve_bytes = self.max_reserve_bytes.or(free_bytes.map(|free| free / 2));
    }

    /// Whether a file of this length should be kept short, at the cost of more frequent rewrites.
    pub(super) fn is_scarce(&self, file_bytes: u64) -> bool {
        self.total_bytes.is_none_or(|total| file_bytes > total / 3)
    }

    /// Whether the file may grow to this length.
    pub(super) fn can_grow_to(&self, file_bytes: u64) -> bool {
        let reserve = (file_bytes / 3).min(self.max_reserve_bytes.unwrap_or(0));
        self.total_bytes
            .is_none_or(|total| file_bytes + reserve <= total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_leaves_a_quarter_of_the_space_or_half_of_what_was_free() {
        for (file, free, longest) in [(100, 3900, 3000), (3600, 400, 3800), (4000, 0, 4000)] {
            let mut space = DiskSpace::default();
            space.update(file, Some(free));
            space.update(longest, Some(file + free - longest));
            assert!(
                space.can_grow_to(longest) && !space.can_grow_to(longest + 1),
                "{file}"
            );
        }
        assert!(DiskSpace::default().can_grow_to(u64::MAX / 2));
    }
}

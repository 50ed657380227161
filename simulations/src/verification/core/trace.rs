//! The delivery trace: a hash of all deliveries and, if enabled in advance, a line of text for
//! each.
//!
//! Two runs are identical if their hashes are equal. Otherwise, the lines show where they diverge.
//! Each delivery is chained into the previous hash, so order matters and memory use is constant.

use std::fmt::Write;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The trace of a run so far.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    hash: u64,
    lines: Option<String>,
}

impl Trace {
    /// Starts recording lines.
    pub(crate) fn record_lines(&mut self) {
        self.lines.get_or_insert_default();
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn lines(&self) -> &str {
        self.lines.as_deref().unwrap_or_default()
    }

    /// Records a delivery. `at` is in microseconds.
    pub(crate) fn record(&mut self, at: u64, from: u32, to: u32, kind: &'static str, bytes: &[u8]) {
        let position = at.rotate_left(20) ^ (u64::from(from) << 32) ^ u64::from(to);
        self.hash = xxh3_64_with_seed(
            bytes,
            self.hash ^ position.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        );
        if let Some(lines) = &mut self.lines {
            // Writing to a string does not fail.
            let _ = writeln!(
                lines,
                "{:>13.6} n{from} > n{to} {kind} {} B {:016x}",
                at as f64 / 1e6,
                bytes.len(),
                self.hash
            );
        }
    }
}

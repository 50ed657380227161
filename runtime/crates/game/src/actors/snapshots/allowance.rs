//! How far a saved state may grow at the memory limit. An actor or a durable room whose state cannot
//! be saved does not survive its host.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A state may grow by a quarter, or by this much if that is more.
const MIN_GROWTH_BYTES: usize = 1024;

#[derive(Default)]
pub(crate) struct Allowance {
    base_bytes: AtomicUsize,
}

impl Allowance {
    /// Counts growth from a snapshot that was restored, or taken below the limit.
    pub(in crate::actors) fn reset(&self, snapshot: &[u8]) {
        self.base_bytes
            .store(state_bytes(snapshot), Ordering::Relaxed);
    }

    pub(in crate::actors) fn covers(&self, snapshot: &[u8]) -> bool {
        let base = self.base_bytes.load(Ordering::Relaxed);
        state_bytes(snapshot) <= base + (base / 4).max(MIN_GROWTH_BYTES)
    }
}

/// The header does not count, so that an alarm can always be recorded.
fn state_bytes(snapshot: &[u8]) -> usize {
    let state = snapshot.splitn(2, |byte| *byte == b'\n').nth(1);
    state.map_or(0, <[u8]>::len)
}

//! Memory accounting for indexes that are kept outside the state, such as the sorted index of a
//! leaderboard.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size of one index. It counts towards the node's memory use until this value is dropped.
///
/// The total is atomic because indexes are updated without the state lock.
#[derive(Debug)]
pub struct IndexMemory {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl IndexMemory {
    pub(in crate::replica::store) fn new(total: &Arc<AtomicUsize>) -> Self {
        Self {
            total: Arc::clone(total),
            bytes: 0,
        }
    }

    /// Sets the size of the index, in bytes.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before != bytes {
            self.total
                .fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for IndexMemory {
    fn drop(&mut self) {
        self.set(0);
    }
}

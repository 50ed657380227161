//! The warning of a read before the node is ready. Such a read succeeds, but may lack the cluster's data.

use std::sync::atomic::Ordering;

use super::Shared;
use crate::types::reserved_keys::RESERVED_PREFIX;

impl Shared {
    /// Makes the application's first read log a warning, unless the node is ready by then.
    pub fn warn_of_early_reads(&self) {
        self.checks_reads.store(true, Ordering::Relaxed);
    }

    /// Notes a read. Those of reserved keys are headcount's own, and expect an incomplete replica.
    #[inline]
    pub fn check_early_read(&self, key: &[u8]) {
        if self.checks_reads.load(Ordering::Relaxed) && !key.starts_with(RESERVED_PREFIX) {
            self.handle_first_read();
        }
    }

    #[cold]
    fn handle_first_read(&self) {
        let is_first = self.checks_reads.swap(false, Ordering::Relaxed);
        self.read(|state, _| {
            if is_first && state.ready().is_none() {
                tracing::warn!(node = %state.name(), "the application has read data before this node is ready, \
                    so the result may lack what the cluster has. Await `ready` first");
            }
        });
    }
}

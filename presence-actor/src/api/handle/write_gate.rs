//! The writers that wait for the peers to catch up. The core decides when they do
//! (`protocol/peers/backpressure.rs`).

use std::sync::atomic::{AtomicBool, Ordering};

use headcount_cluster::platform::executor;
use tokio::sync::Notify;

use crate::protocol::PATIENCE;

#[derive(Debug, Default)]
pub(crate) struct WriteGate {
    is_shut: AtomicBool,
    opened: Notify,
}

impl WriteGate {
    pub(crate) fn set_shut(&self, is_shut: bool) {
        if self.is_shut.load(Ordering::Relaxed) != is_shut {
            self.is_shut.store(is_shut, Ordering::SeqCst);
            self.opened.notify_waiters();
        }
    }

    #[inline]
    pub(crate) fn is_shut(&self) -> bool {
        self.is_shut.load(Ordering::SeqCst)
    }

    /// Waits while the gate is shut. The timeout bounds each call, also if the node stops meanwhile.
    pub(crate) async fn pass(&self) {
        if self.is_shut() {
            // Boxed, so that the future of a write that does not wait is small.
            Box::pin(async {
                let opened = self.opened.notified();
                if self.is_shut() {
                    let _ = executor::timeout(PATIENCE, opened).await;
                }
            })
            .await;
        }
    }
}

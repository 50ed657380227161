//! Polling for a condition, shared by all test suites.

use std::time::{Duration, Instant};

use headcount_cluster::platform::executor::{sleep, timeout};

/// The time after which a wait counts as hung. Only a failing test reaches it.
pub const HUNG_AFTER: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls a condition until it holds. Panics after [`HUNG_AFTER`].
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let reached = async {
        while !holds().await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(HUNG_AFTER, reached)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

/// Like [`until`], but blocks the thread.
#[track_caller]
pub fn blocking_until(what: &str, holds: impl FnMut() -> bool) {
    assert!(blocking_poll(holds), "timed out waiting until {what}");
}

/// Like [`blocking_until`], but returns false on timeout, for a caller that has more to report.
#[must_use]
#[allow(clippy::disallowed_methods)] // it waits for real threads and processes
pub fn blocking_poll(mut holds: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    while !holds() {
        if started.elapsed() >= HUNG_AFTER {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

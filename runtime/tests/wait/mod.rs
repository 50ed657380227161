//! Waiting for a condition, shared by the asynchronous test suites.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// Polls a condition until it holds. Panics after a minute.
pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let reached = async {
        while !holds().await {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_mins(1), reached)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

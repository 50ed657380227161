//! Virtual time for the nodes of a test, so that their timers can be long and still fire.
//!
//! It needs a single-threaded runtime, and does not affect the clock of Redis. Tokio's clock does not
//! stay paused, because it would then jump to the timeout of every call that waits for Redis.

use std::pin::pin;
use std::time::Duration;

use tokio::time::{advance, pause, resume, sleep, timeout};

/// A fast-forward skips a second after each such interval.
const STEP_INTERVAL: Duration = Duration::from_millis(5);
/// About a minute of real time, which only a failing test reaches.
const MAX_STEPS: usize = 12_000;

/// Advances the clock at once.
pub(crate) async fn skip(duration: Duration) {
    pause();
    advance(duration).await;
    resume();
}

/// Awaits a future that ends with a timeout. Any other call may time out meanwhile too.
pub(crate) async fn fast_forward<T>(what: &str, future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    for _ in 0..MAX_STEPS {
        if let Ok(output) = timeout(STEP_INTERVAL, &mut future).await {
            return output;
        }
        skip(Duration::from_secs(1)).await;
    }
    panic!("timed out waiting until {what}")
}

/// Like [`fast_forward`], until a condition holds.
pub(crate) async fn fast_forward_until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let reached = async {
        while !holds().await {
            sleep(STEP_INTERVAL).await;
        }
    };
    fast_forward(what, Box::pin(reached)).await;
}

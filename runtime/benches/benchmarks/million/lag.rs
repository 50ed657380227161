//! The time from a call on one server until a player on another has its result.

use std::cell::RefCell;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

static THIS_SERVER: LazyLock<u32> = LazyLock::new(std::process::id);

/// Where and when something was sent. The servers share a clock.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Stamp {
    server: u32,
    micros: u64,
}

#[derive(Default)]
pub(super) struct Lags(RefCell<Vec<u64>>);

impl Stamp {
    pub(super) fn now() -> Self {
        Self {
            server: *THIS_SERVER,
            micros: UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64,
        }
    }
}

impl Lags {
    pub(super) fn record(&self, sent: Stamp) {
        if sent.server != *THIS_SERVER {
            let lag = Stamp::now().micros.saturating_sub(sent.micros);
            self.0.borrow_mut().push(lag);
        }
    }

    /// The 99th percentile since the last call, or zero if nothing has arrived.
    pub(super) fn take_p99(&self) -> Duration {
        let mut lags = self.0.take();
        lags.sort_unstable();
        Duration::from_micros(lags.get(lags.len() * 99 / 100).copied().unwrap_or(0))
    }
}

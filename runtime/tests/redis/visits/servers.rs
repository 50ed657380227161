//! The faults of the checker's servers, whichever language those are written in.

use std::time::Duration;

use runtime_harness::visits::{Fault, IncidentKind};
use tokio::time::sleep;

pub(super) trait Servers {
    fn count(&self) -> usize;

    /// Returns when the server is ready.
    async fn start(&mut self, server: usize);

    /// Records the incident, which is a `Leave` or a `Crash`.
    async fn stop(&mut self, server: usize, kind: IncidentKind);

    async fn deploy(&mut self) {
        for server in 0..self.count() {
            self.stop(server, IncidentKind::Leave).await;
            self.start(server).await;
        }
    }

    async fn crash(&mut self, server: usize, times: u32, down_for: Duration) {
        for _ in 0..times {
            self.stop(server, IncidentKind::Crash).await;
            sleep(down_for).await;
            self.start(server).await;
            sleep(Fault::UPTIME_IN_LOOP).await;
        }
    }
}

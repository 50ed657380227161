//! The fullest topics, which take a scan of all keys.
//!
//! The scan runs only on request, in slices, and all requests share its result. So it costs nothing
//! while no dashboard is open, and the same for any number of them.

use std::rc::Rc;
use std::time::Duration;

use headcount_presence::internal::TopicScan;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::Node;

const MAX_TOPICS: usize = 10;

/// How many keys and fields one lock acquisition visits.
const SLICE_ENTRIES: usize = 1024;

/// The pause between two slices, which leaves the lock and the node's thread to other work.
const SLICE_PAUSE: Duration = Duration::from_millis(1);

/// A result is reused for at least this time, and for `REUSE_FACTOR` times as long as it took.
const MIN_REUSE_TIME: Duration = Duration::from_secs(1);
const REUSE_FACTOR: u32 = 4;

/// How long a request waits for a scan, before it gets the previous result.
const MAX_WAIT: Duration = Duration::from_secs(1);

pub(super) struct FullestTopics {
    requested: Rc<Notify>,
    results: watch::Receiver<Option<Rc<ScanResult>>>,
    _scanner: AbortOnDropHandle<()>,
}

pub(super) struct ScanResult {
    pub(super) scan: TopicScan,
    pub(super) finished_at: Instant,
    reused_until: Instant,
}

impl FullestTopics {
    pub(super) fn start(node: Node) -> Self {
        let requested = Rc::new(Notify::new());
        let requests = Rc::clone(&requested);
        let (sender, results) = watch::channel(None);
        let scanner = spawn_local(async move {
            loop {
                requests.notified().await;
                // The request may have been made during the previous scan.
                if !is_fresh(sender.borrow().as_deref()) {
                    sender.send_replace(Some(Rc::new(scan(&node).await)));
                }
            }
        });
        Self {
            requested,
            results,
            _scanner: AbortOnDropHandle::new(scanner),
        }
    }

    /// `None` until the first scan has finished.
    pub(super) async fn latest(&self) -> Option<Rc<ScanResult>> {
        let mut results = self.results.clone();
        if !is_fresh(results.borrow_and_update().as_deref()) {
            self.requested.notify_one();
            let _ = timeout(MAX_WAIT, results.changed()).await;
        }
        results.borrow().clone()
    }
}

fn is_fresh(result: Option<&ScanResult>) -> bool {
    result.is_some_and(|it| Instant::now() < it.reused_until)
}

async fn scan(node: &Node) -> ScanResult {
    let started_at = Instant::now();
    let mut scan = TopicScan::new(MAX_TOPICS);
    while !scan.is_finished() {
        sleep(SLICE_PAUSE).await;
        node.shared.yield_to_loops();
        (node.shared).read(|state, now| state.scan_topics(&mut scan, SLICE_ENTRIES, now));
    }
    let finished_at = Instant::now();
    ScanResult {
        scan,
        finished_at,
        reused_until: finished_at + MIN_REUSE_TIME.max((finished_at - started_at) * REUSE_FACTOR),
    }
}

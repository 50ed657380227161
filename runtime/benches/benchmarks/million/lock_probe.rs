//! An upper bound on the processor time for which a thread holds the state lock.
//!
//! A probe takes the lock every few milliseconds. No thread can have held it for more processor time
//! than that thread has used between two probes. Elapsed time would also count other processes.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headcount::Node;

const PROBE_INTERVAL: Duration = Duration::from_millis(3);

pub(super) struct LockProbe {
    longest_ns: Arc<AtomicU64>,
}

impl LockProbe {
    /// Observes the threads that are running now.
    pub(super) fn start(node: &Node) -> Self {
        let threads = std::fs::read_dir("/proc/self/task").expect("this needs Linux");
        let mut threads: Vec<(File, u64)> = (threads.flatten())
            .filter_map(|thread| File::open(thread.path().join("schedstat")).ok())
            .filter_map(|mut file| cpu_nanos(&mut file).map(|used| (file, used)))
            .collect();
        let (shared, longest_ns) = (Arc::clone(node.presence().shared()), Arc::default());
        let probe = Self {
            longest_ns: Arc::clone(&longest_ns),
        };
        std::thread::spawn(move || {
            // With a higher priority, which needs root, the probe is rarely late and the bound is closer.
            let _ = rustix::process::nice(-20);
            loop {
                std::thread::sleep(PROBE_INTERVAL);
                // The write lock, so that it also waits for readers.
                shared.batch_topics(|_| {
                    for (file, before) in &mut threads {
                        let used = cpu_nanos(file).unwrap_or(*before);
                        let since = used - std::mem::replace(before, used);
                        longest_ns.fetch_max(since, Ordering::Relaxed);
                    }
                });
            }
        });
        probe
    }

    /// The bound since the last call.
    pub(super) fn take_longest(&self) -> Duration {
        Duration::from_nanos(self.longest_ns.swap(0, Ordering::Relaxed))
    }
}

/// `None` for a thread that has ended.
fn cpu_nanos(schedstat: &mut File) -> Option<u64> {
    let mut buffer = [0; 64];
    schedstat.rewind().ok()?;
    let length = schedstat.read(&mut buffer).ok()?;
    let text = str::from_utf8(&buffer[..length]).ok()?;
    text.split(' ').next()?.parse().ok()
}

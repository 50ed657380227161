//! Link heartbeats from a second thread, while the node's thread is busy.
//!
//! A command on a very large key holds the state lock for seconds, and the node's thread either
//! runs that command or waits for the lock. Gossip and pings stop meanwhile. Peers keep a node Up
//! while its link delivers data, so this thread writes to the links instead. It never takes the
//! state lock. Running gossip and the links on their own thread would also work, but would add a
//! thread wake-up to every frame received.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use headcount_presence::api::handle::Shared;

/// How long heartbeats are sent for a busy node. After that it is presumed to hang, and its peers
/// must take over.
const MAX_BUSY: Duration = Duration::from_secs(15);

/// Links are checked this many times in each heartbeat interval.
const CHECKS_PER_HEARTBEAT: u32 = 4;

/// The thread stops when this is dropped.
pub(super) struct Keepalive {
    _running: mpsc::Sender<()>,
}

impl Keepalive {
    pub(super) fn start(shared: Arc<Shared>, heartbeat_interval: Duration) -> io::Result<Self> {
        let interval = heartbeat_interval / CHECKS_PER_HEARTBEAT;
        // A link's task writes in every heartbeat interval, so it is late if it misses more checks
        // than that.
        let overdue = CHECKS_PER_HEARTBEAT + 1..=MAX_BUSY.div_duration_f64(interval) as u32;
        let (running, stopped) = mpsc::channel();
        std::thread::Builder::new()
            .name("headcount-keepalive".to_owned())
            .spawn(move || {
                while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    shared
                        .direct_writers()
                        .iter()
                        .for_each(|line| line.keep_alive(&overdue));
                }
            })?;
        Ok(Self { _running: running })
    }
}

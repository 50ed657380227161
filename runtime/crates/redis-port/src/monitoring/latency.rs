//! Command latency: the time from the start of a command until its reply is ready.
//!
//! It is measured on the client's own node, so it includes waiting for the state lock, the primary,
//! a majority or a disk. Commands that are executed together are measured together, and each thread
//! has its own histogram, so a pipeline pays nothing for each command.

use std::sync::Arc;
use std::thread::{self, ThreadId};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connection::session::Session;
use crate::protocol::parser::RequestParser;
use crate::store::{Histogram, HistogramTotals};

/// The histograms of all worker threads.
#[derive(Debug, Default)]
pub(crate) struct CommandLatency(Mutex<Vec<(ThreadId, Arc<Histogram>)>>);

/// Times the commands of one connection.
pub(crate) struct LatencyTimer {
    histogram: Arc<Histogram>,
    /// When the commands in progress started.
    started_at: Option<Instant>,
    /// The number of requests that are in the histogram.
    recorded: u64,
}

impl CommandLatency {
    /// Creates a timer for a connection on the calling thread.
    pub(crate) fn timer(&self) -> LatencyTimer {
        let id = thread::current().id();
        let mut threads = self.0.lock();
        let known = threads.iter().position(|(owner, _)| *owner == id);
        let index = known.unwrap_or_else(|| {
            threads.push((id, Arc::default()));
            threads.len() - 1
        });
        LatencyTimer {
            histogram: Arc::clone(&threads[index].1),
            started_at: None,
            recorded: 0,
        }
    }

    pub(crate) fn totals(&self) -> HistogramTotals {
        HistogramTotals::of(self.0.lock().iter().map(|(_, histogram)| &**histogram))
    }
}

impl LatencyTimer {
    /// Must be called before the session executes requests.
    #[inline]
    pub(crate) fn start(&mut self) {
        self.started_at.get_or_insert_with(Instant::now);
    }

    /// Records the commands that have finished by the time of the session's last progress. The timer
    /// stops while the delay is the client's own: it blocks, has sent only a part of a request, or
    /// does not read.
    #[inline]
    pub(crate) fn update(
        &mut self,
        session: &Session,
        parser: &RequestParser,
        progress_at: Instant,
    ) {
        let Some(started_at) = self.started_at else {
            return;
        };
        let is_blocked = session.is_blocked_for_data();
        // A deferred command has left the parser, but has no reply yet.
        if !is_blocked && (session.deferred.is_some() || session.is_subscribe_pending()) {
            return;
        }
        if parser.popped() > self.recorded {
            self.histogram
                .record(progress_at - started_at, parser.popped() - self.recorded);
            self.recorded = parser.popped();
            self.started_at = Some(progress_at);
        }
        if is_blocked || !parser.has_request() || session.is_output_full() {
            self.started_at = None;
        }
    }
}

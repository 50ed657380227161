//! The queue of events for JavaScript. Each node and emitter has one.
//!
//! Only the first event wakes JavaScript; events that arrive before it drains the queue join the same batch. An open
//! queue keeps the process running, so that a node stops only when the application stops it.

use std::sync::Arc;

use napi::Status;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::data::{Failure, Piece};

/// Wakes JavaScript.
pub(crate) type Wake = ThreadsafeFunction<(), (), (), Status, false>;

/// The number that JavaScript assigned to the call or stream that receives an event.
pub(crate) type Address = i64;

#[derive(Debug)]
pub(crate) enum News {
    /// The result of a call.
    Answer(Piece),
    /// The failure of a call or a stream.
    Failure(Failure),
    /// The failure of a command that has or may have taken effect, and the value of its error's `outcome` property.
    FailureWithOutcome(Failure, &'static str),
    /// An item of a stream.
    Item(Piece),
    /// The end of a stream.
    End,
}

/// Limits on queued stream items. While the queue is below both, it accepts another item of any size. Beyond them, each
/// stream drops events and reports the gap, as it would for any slow reader.
const MAX_WAITING: usize = 100_000;
const MAX_WAITING_BYTES: usize = 64 << 20;

#[derive(Default)]
struct Waiting {
    news: Vec<(Address, News)>,
    bytes: usize,
}

impl Waiting {
    fn is_full(&self) -> bool {
        self.news.len() >= MAX_WAITING || self.bytes >= MAX_WAITING_BYTES
    }
}

pub(crate) struct Mail {
    waiting: Mutex<Waiting>,
    wake: Mutex<Option<Wake>>,
    /// Notified when JavaScript drains a full queue.
    emptied: Notify,
}

impl Mail {
    pub(crate) fn new(wake: Wake) -> Arc<Self> {
        Arc::new(Self { waiting: Mutex::default(), wake: Mutex::new(Some(wake)), emptied: Notify::new() })
    }

    pub(crate) fn put(&self, to: Address, news: News) {
        let mut waiting = self.waiting.lock();
        if let News::Answer(piece) | News::Item(piece) = &news {
            waiting.bytes += piece.bytes();
        }
        waiting.news.push((to, news));
        let is_first = waiting.news.len() == 1;
        drop(waiting);
        if is_first && let Some(wake) = &*self.wake.lock() {
            wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
    }

    /// Waits until the queue has room for a stream item.
    pub(crate) async fn room(&self) {
        loop {
            let emptied = self.emptied.notified();
            if !self.waiting.lock().is_full() {
                return;
            }
            emptied.await;
        }
    }

    /// Queues the result or the error of a call.
    pub(crate) fn answer(&self, call: Address, answer: Result<Piece, Failure>) {
        self.put(call, answer.map_or_else(News::Failure, News::Answer));
    }

    /// Drains the queue. Each event has four elements: its address, its kind and up to two values.
    pub(crate) fn take(&self) -> Vec<Piece> {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        if waiting.is_full() {
            self.emptied.notify_waiters();
        }
        let pieces = |(to, news): (Address, News)| {
            let (kind, first, second) = match news {
                News::Answer(answer) => (0, answer, Piece::Nothing),
                News::Failure(error) => (1, Piece::Text(error.status), Piece::Text(error.reason)),
                News::Item(item) => (2, item, Piece::Nothing),
                News::End => (3, Piece::Nothing, Piece::Nothing),
                News::FailureWithOutcome(error, outcome) => {
                    let parts = vec![Piece::Text(error.status), Piece::Text(error.reason)];
                    (4, Piece::List(parts), Piece::Text(outcome.to_owned()))
                }
            };
            [Piece::Number(to as f64), Piece::Number(f64::from(kind)), first, second]
        };
        waiting.news.into_iter().flat_map(pieces).collect()
    }

    /// Allows the process to exit. Queued events can still be taken.
    pub(crate) fn close(&self) {
        self.wake.lock().take();
    }
}

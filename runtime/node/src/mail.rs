//! What JavaScript has to hear of, in one queue for each node.
//!
//! Only the first piece of news wakes JavaScript; what comes until it has emptied the queue comes along. An open queue
//! keeps the process running, so that a node ends when its program ends it.

use std::sync::Arc;

use napi::Status;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::data::{Failure, Piece};

/// Wakes JavaScript.
pub(crate) type Wake = ThreadsafeFunction<(), (), (), Status, false>;

/// The call or the stream that gets a piece of news, by the number that JavaScript gave it.
pub(crate) type Address = i64;

#[derive(Debug)]
pub(crate) enum News {
    /// A call has its answer.
    Answer(Piece),
    /// A call has failed, or a stream.
    Failure(Failure),
    /// A stream has brought something.
    Item(Piece),
    /// A stream is over.
    End,
}

/// News of streams that may wait for JavaScript: as long as there is less of both, one more is taken, however large.
/// Beyond it each stream loses what it would lose with any slow reader, and says so.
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
    /// Told when JavaScript has emptied the queue.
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

    /// Waits until there is room for what a stream brings.
    pub(crate) async fn room(&self) {
        loop {
            let emptied = self.emptied.notified();
            if !self.waiting.lock().is_full() {
                return;
            }
            emptied.await;
        }
    }

    /// The answer to a call, or why there is none.
    pub(crate) fn answer(&self, call: Address, answer: Result<Piece, Failure>) {
        self.put(call, answer.map_or_else(News::Failure, News::Answer));
    }

    /// All news so far: for each its address, its kind, and one or two pieces.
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
            };
            [Piece::Number(to as f64), Piece::Number(f64::from(kind)), first, second]
        };
        waiting.news.into_iter().flat_map(pieces).collect()
    }

    /// Lets the process end. What waits can still be taken.
    pub(crate) fn close(&self) {
        self.wake.lock().take();
    }
}

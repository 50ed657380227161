//! Flow control for write scripts.
//!
//! Redis takes tens of microseconds for a script, and executes a connection's commands in order.
//! If a burst of writes were sent at once, its last writes would time out, and so would the reads,
//! publishes and heartbeats behind them. Beyond a limit, writes therefore wait here, in order.
//!
//! A queued write's timeout runs from its call or from the latest reply to a queued write,
//! whichever is later. It never expires while the queue advances, and an outage is reported as
//! early as without a queue.
//!
//! A task executes the queued writes. With a semaphore instead, callers that are not being polled,
//! as in a buffered stream, would hold its permits and block all other writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures::channel::mpsc;
use futures::future::{BoxFuture, poll_fn};
use futures::{FutureExt as _, StreamExt as _};
use headcount_cluster::platform::executor;
use parking_lot::Mutex;
use redis::Value;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::RedisFault;

/// How many writes their callers send themselves, before further ones are queued.
const MAX_DIRECT_WRITES: usize = 400;

/// How many queued writes are in flight. Redis takes about 10 ms for them.
const QUEUED_IN_FLIGHT: usize = 128;

type Reply = Result<Value, RedisFault>;

#[derive(Debug)]
pub(super) struct WriteQueue {
    timeout: Duration,
    direct_writes: AtomicUsize,
    queued_writes: AtomicUsize,
    last_reply: Arc<Mutex<Instant>>,
    jobs: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

impl WriteQueue {
    /// Starts the task, which ends when the queue is dropped.
    pub(super) fn start(timeout: Duration) -> Self {
        let (jobs, queued) = mpsc::unbounded();
        executor::spawn(queued.for_each_concurrent(QUEUED_IN_FLIGHT, |job| job));
        Self {
            timeout,
            direct_writes: AtomicUsize::new(0),
            queued_writes: AtomicUsize::new(0),
            last_reply: Arc::new(Mutex::new(Instant::now())),
            jobs,
        }
    }

    /// Executes a write in its turn. `write` gets its deadline, which may have passed.
    pub(super) async fn run<F: Future<Output = Reply> + Send>(
        &self,
        write: impl FnOnce(Instant) -> F + Send + 'static,
    ) -> Reply {
        let (called_at, timeout) = (Instant::now(), self.timeout);
        if self.queued_writes.load(Ordering::Relaxed) == 0
            && self.direct_writes.load(Ordering::Relaxed) < MAX_DIRECT_WRITES
        {
            let _counted = Counted::new(&self.direct_writes);
            return write(called_at + timeout).await;
        }
        let _counted = Counted::new(&self.queued_writes);
        let last_reply = Arc::clone(&self.last_reply);
        let write = async move {
            let deadline = called_at.max(*last_reply.lock()) + timeout;
            let reply = write(deadline).await;
            if matches!(reply, Ok(_) | Err(RedisFault::Rejected { .. })) {
                *last_reply.lock() = Instant::now();
            }
            reply
        };
        self.enqueue(write.boxed()).await
    }

    async fn enqueue(&self, write: BoxFuture<'static, Reply>) -> Reply {
        let write = QueuedWrite(Arc::new(Mutex::new(Some(write))));
        let (shared, (mut sender, reply)) = (Arc::clone(&write.0), oneshot::channel());
        let job = async move {
            let write = poll_fn(|cx| match &mut *shared.lock() {
                Some(write) => write.poll_unpin(cx),
                None => Poll::Pending,
            });
            tokio::select! {
                biased;
                reply = write => drop(sender.send(reply)),
                () = sender.closed() => {}
            }
        };
        // If the task has ended, the receiver reports that.
        let _ = self.jobs.unbounded_send(job.boxed());
        let stopped = |_| Err(RedisFault::Disconnected("its runtime has shut down".into()));
        reply.await.unwrap_or_else(stopped)
    }
}

/// Cancels a write before its caller's drop returns. Otherwise it could be sent after the script
/// that ends its session, and nothing would remove its entry.
struct QueuedWrite(Arc<Mutex<Option<BoxFuture<'static, Reply>>>>);

impl Drop for QueuedWrite {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

/// Adds one to a counter until it is dropped.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{sleep_until, timeout_at};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);
    const SCRIPT_TIME: Duration = Duration::from_millis(1);

    /// Executes one write at a time, and stops responding after `capacity` of them.
    struct MockRedis {
        capacity: usize,
        busy_until: Instant,
        received: Vec<usize>,
    }

    fn start(capacity: usize) -> (WriteQueue, Arc<Mutex<MockRedis>>) {
        let redis = MockRedis {
            capacity,
            busy_until: Instant::now(),
            received: Vec::new(),
        };
        (WriteQueue::start(TIMEOUT), Arc::new(Mutex::new(redis)))
    }

    async fn write(queue: &WriteQueue, redis: &Arc<Mutex<MockRedis>>, number: usize) -> Reply {
        let redis = Arc::clone(redis);
        let send = move |deadline| async move {
            let replied_at = {
                let mut redis = redis.lock();
                redis.received.push(number);
                redis.busy_until = redis.busy_until.max(Instant::now()) + SCRIPT_TIME;
                if redis.received.len() > redis.capacity {
                    redis.busy_until += 100 * TIMEOUT;
                }
                redis.busy_until
            };
            let reply = timeout_at(deadline, sleep_until(replied_at)).await;
            (reply.map(|()| Value::Okay)).or(Err(RedisFault::TimedOut { waited: TIMEOUT }))
        };
        queue.run(send).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_that_outlasts_the_timeout_succeeds_in_order() {
        let ((queue, redis), began) = (start(usize::MAX), Instant::now());
        let replies = join_all((0..6_000).map(|number| write(&queue, &redis, number))).await;
        assert!(began.elapsed() >= 3 * TIMEOUT);
        assert!(replies.iter().all(Result::is_ok));
        assert!(redis.lock().received.iter().copied().eq(0..6_000));
    }

    #[tokio::test(start_paused = true)]
    async fn all_writes_fail_one_timeout_after_the_last_reply() {
        for capacity in [0, 3_000] {
            let ((queue, redis), began) = (start(capacity), Instant::now());
            let replies = join_all((0..6_000).map(|number| write(&queue, &redis, number))).await;
            assert_eq!(replies.iter().flatten().count(), capacity);
            assert_eq!(began.elapsed(), SCRIPT_TIME * capacity as u32 + TIMEOUT);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_writes_are_not_sent_and_free_their_places() {
        let (queue, redis) = start(usize::MAX);
        let burst = join_all((0..6_000).map(|number| write(&queue, &redis, number)));
        let cancelled = timeout_at(Instant::now() + TIMEOUT, burst).await;
        assert!(cancelled.is_err());
        let sent = redis.lock().received.len();
        let later = join_all((0..1_000).map(|number| write(&queue, &redis, number))).await;
        assert!(later.iter().all(Result::is_ok));
        assert_eq!(redis.lock().received.len(), sent + 1_000);
    }
}

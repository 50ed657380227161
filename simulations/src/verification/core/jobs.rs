//! A deterministic executor for client jobs: futures that use a process's handles.
//!
//! Handles use tokio's timers, so jobs run in their own runtime, whose clock is paused until the
//! world advances it. That clock advances only while there are jobs, in whole milliseconds, and
//! stops when a timer wakes a job. Invariants: a job is polled only in its process's turn, and jobs
//! are polled in the order in which they were woken.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::task::{ArcWake, AtomicWaker, waker};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep_until};

/// All jobs of a world.
pub(crate) struct Jobs {
    runtime: Runtime,
    epoch: Instant,
    running: BTreeMap<u64, Job>,
    started: u64,
    woken: Arc<WakeQueue>,
}

struct Job {
    node: u32,
    future: LocalBoxFuture<'static, ()>,
    waker: Waker,
    wake: Arc<JobWaker>,
}

/// The jobs that were woken and not polled since, in order.
#[derive(Default)]
struct WakeQueue {
    any: AtomicBool,
    ids: Mutex<Vec<u64>>,
    /// The task that is advancing the clock.
    clock: AtomicWaker,
}

struct JobWaker {
    id: u64,
    is_woken: AtomicBool,
    woken: Arc<WakeQueue>,
}

impl ArcWake for JobWaker {
    fn wake_by_ref(wake: &Arc<Self>) {
        if !wake.is_woken.swap(true, Ordering::Relaxed) {
            wake.woken.ids.lock().push(wake.id);
            wake.woken.any.store(true, Ordering::Relaxed);
            wake.woken.clock.wake();
        }
    }
}

impl Jobs {
    pub(crate) fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        let runtime = runtime.expect("building a runtime without I/O cannot fail");
        let epoch = runtime.block_on(async { Instant::now() });
        Self {
            runtime,
            epoch,
            running: BTreeMap::new(),
            started: 0,
            woken: Arc::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Adds a job. It is first polled together with the woken jobs.
    pub(crate) fn start(&mut self, node: u32, future: LocalBoxFuture<'static, ()>) {
        self.started += 1;
        let wake = Arc::new(JobWaker {
            id: self.started,
            is_woken: AtomicBool::new(false),
            woken: self.woken.clone(),
        });
        JobWaker::wake_by_ref(&wake);
        self.running.insert(
            self.started,
            Job {
                node,
                future,
                waker: waker(Arc::clone(&wake)),
                wake,
            },
        );
    }

    /// Drops the jobs of a process that has ended.
    pub(crate) fn cancel_all(&mut self, node: u32) {
        let _guard = self.runtime.enter();
        self.running.retain(|_, job| job.node != node);
    }

    /// Whether jobs were woken.
    pub(crate) fn has_woken(&self) -> bool {
        self.woken.any.load(Ordering::Relaxed)
    }

    /// The jobs that were woken since the last time, in order.
    pub(crate) fn take_woken(&mut self) -> Vec<u64> {
        self.woken.any.store(false, Ordering::Relaxed);
        std::mem::take(&mut *self.woken.ids.lock())
    }

    /// Requeues jobs that were taken but not polled.
    pub(crate) fn requeue(&mut self, ids: &[u64]) {
        if !ids.is_empty() {
            self.woken.ids.lock().extend(ids);
            self.woken.any.store(true, Ordering::Relaxed);
        }
    }

    /// The node on which a job runs; `None` when it has ended.
    pub(crate) fn node_of(&self, id: u64) -> Option<u32> {
        self.running.get(&id).map(|job| job.node)
    }

    /// Polls a job.
    pub(crate) fn poll(&mut self, id: u64) {
        let Some(job) = self.running.get_mut(&id) else {
            return;
        };
        let _guard = self.runtime.enter();
        job.wake.is_woken.store(false, Ordering::Relaxed);
        if let Poll::Ready(()) = job
            .future
            .as_mut()
            .poll(&mut Context::from_waker(&job.waker))
        {
            self.running.remove(&id);
        }
    }

    /// Advances the timer clock to `until_ms` after the world's start, or until a job is woken.
    /// Returns the time reached.
    pub(crate) fn advance_clock(&mut self, until_ms: u64) -> u64 {
        let Self {
            runtime,
            epoch,
            woken,
            ..
        } = self;
        let target = *epoch + Duration::from_millis(until_ms);
        runtime.block_on(async {
            let mut arrived = std::pin::pin!(sleep_until(target));
            std::future::poll_fn(|context| {
                woken.clock.register(context.waker());
                if woken.any.load(Ordering::Relaxed) {
                    Poll::Ready(())
                } else {
                    arrived.as_mut().poll(context)
                }
            })
            .await;
            (Instant::now() - *epoch).as_millis() as u64
        })
    }
}

impl std::fmt::Debug for Jobs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Jobs")
            .field("count", &self.running.len())
            .finish_non_exhaustive()
    }
}

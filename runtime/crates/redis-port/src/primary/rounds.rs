//! The leader's executor: runs the waiting batches of all sessions in one round.
//!
//! A round is undone before the state lock is released, so its batches must run under one lock
//! acquisition, and therefore on one thread. That is the node's, where forwarded batches arrive.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::store::{Confirmation, RoundStart, Store, Writer};

/// The time after which a round takes no further batch.
pub(super) const ROUND_TIME: Duration = Duration::from_millis(2);

/// How long batches wait for a round. Their sessions then route them again, until `home_wait`.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// Work for a round. It is called with `None` if there will be no round for it.
type Job = Box<dyn FnOnce(Option<&mut Writer<'_>>)>;
type SendJob = Box<dyn FnOnce(Option<&mut Writer<'_>>) + Send>;

/// What this node's other threads send to the executor. The queue needs no limit, because each
/// client connection has at most one item in it.
pub(crate) struct LeaderInbox {
    sender: mpsc::UnboundedSender<Submission>,
    receiver: Mutex<Option<mpsc::UnboundedReceiver<Submission>>>,
}

pub(super) enum Submission {
    /// A request as a peer would forward it, and the receiver of the reply.
    Batch(Bytes, oneshot::Sender<Bytes>),
    Job(SendJob),
}

/// A handle for tasks on the node's thread.
#[derive(Clone)]
pub(super) struct Rounds(mpsc::UnboundedSender<Job>);

impl LeaderInbox {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let receiver = Mutex::new(Some(receiver));
        Self { sender, receiver }
    }

    pub(super) fn take_receiver(&self) -> Option<mpsc::UnboundedReceiver<Submission>> {
        self.receiver.lock().take()
    }

    /// Executes a request. The reply is empty if the node has stopped meanwhile.
    pub(super) async fn execute(&self, request: Bytes) -> Bytes {
        let (sender, reply) = oneshot::channel();
        drop(self.sender.send(Submission::Batch(request, sender)));
        reply.await.unwrap_or_default()
    }

    /// Runs `write` in the next round, unless this node does not lead.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        write: impl FnOnce(&mut Writer<'_>) -> T + Send + 'static,
    ) -> Option<(T, Confirmation)> {
        let (sender, result) = oneshot::channel();
        let job: SendJob = Box::new(move |store| {
            drop(sender.send(store.map(|store| (write(store), store.confirm_round()))));
        });
        drop(self.sender.send(Submission::Job(job)));
        result.await.ok()?
    }
}

impl Rounds {
    /// Returns the handle, and the executor's task.
    pub(super) fn new(store: Store) -> (Self, impl Future<Output = ()>) {
        let (sender, jobs) = mpsc::unbounded_channel();
        (Self(sender), execute(store, jobs))
    }

    pub(super) fn submit(&self, job: Job) {
        drop(self.0.send(job));
    }

    /// Runs `job` in the next round. Returns `None` if it panics.
    pub(super) async fn run<T: 'static>(
        &self,
        job: impl FnOnce(Option<&mut Writer<'_>>) -> T + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        self.submit(Box::new(move |store| drop(sender.send(job(store)))));
        result.await.ok()
    }
}

async fn execute(store: Store, mut queue: mpsc::UnboundedReceiver<Job>) {
    let mut jobs = VecDeque::new();
    loop {
        if jobs.is_empty() {
            let Some(job) = queue.recv().await else {
                return;
            };
            jobs.push_back(job);
        }
        let deadline = Instant::now() + MAX_WAIT;
        let has_run = loop {
            jobs.extend(std::iter::from_fn(|| queue.try_recv().ok()));
            match store.write(|store| store.run_round(|store| run_jobs(&mut jobs, store))) {
                RoundStart::Executed(()) => break true,
                RoundStart::NotLeader => break false,
                RoundStart::Busy(turn) => {
                    if timeout_at(deadline, turn).await.is_err() {
                        break false;
                    }
                }
            }
        };
        if !has_run {
            jobs.drain(..).for_each(|job| job(None));
        }
        // A single voter without a disk never waits for a commit.
        tokio::task::yield_now().await;
    }
}

fn run_jobs(jobs: &mut VecDeque<Job>, store: &mut Writer<'_>) {
    let started_at = Instant::now();
    while let Some(job) = jobs.pop_front() {
        // A panic ends only its own session, as it does on a client's thread.
        drop(catch_unwind(AssertUnwindSafe(|| job(Some(store)))));
        store.commit_transaction();
        if store.is_round_full() || started_at.elapsed() >= ROUND_TIME {
            return;
        }
    }
}

//! Threads for tasks that are not `Send`.

use std::{io, thread};

use futures::future::{BoxFuture, LocalBoxFuture};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, LocalSet};
use tokio_util::sync::CancellationToken;

/// The future is boxed, so that tokio's task code is compiled once instead of for each type.
type SpawnFn = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// Spawns tasks on one thread, from any thread.
#[derive(Debug, Clone)]
pub struct Spawner(mpsc::UnboundedSender<SpawnFn>);

impl Spawner {
    /// Runs tasks in the calling thread's `LocalSet` until `shutdown` is cancelled.
    pub fn on_this_thread(shutdown: CancellationToken) -> Self {
        let (spawner, starts) = mpsc::unbounded_channel();
        tokio::task::spawn_local(run(starts, shutdown));
        Self(spawner)
    }

    /// Starts a thread that runs until `shutdown` is cancelled.
    pub fn on_new_thread(name: &str, shutdown: CancellationToken) -> io::Result<Self> {
        let (spawner, starts) = mpsc::unbounded_channel();
        let (error_sender, startup_error) = std::sync::mpsc::channel();
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                match tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                {
                    Ok(runtime) => {
                        drop(error_sender);
                        run_local(&runtime, run(starts, shutdown));
                    }
                    Err(error) => drop(error_sender.send(error)),
                }
            })?;
        startup_error.recv().map_or(Ok(Self(spawner)), Err)
    }

    /// Starts the task that `make` returns on that thread.
    pub fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        make: impl FnOnce() -> F + Send + 'static,
    ) {
        // Sending fails only if the node has stopped.
        drop(self.0.send(Box::new(|| Box::pin(make()))));
    }

    /// Executes `work` on that thread, so that it finishes even if the caller stops polling. Dropping
    /// the future cancels it. Returns `None` if the thread has stopped.
    pub async fn execute<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> Option<T> {
        let (mut sender, result) = oneshot::channel();
        self.spawn(async move || {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                output = work => drop(sender.send(output)),
            }
        });
        result.await.ok()
    }
}

/// Runs `main` and the local tasks that it spawns, until `main` ends or panics.
pub fn run_local(runtime: &Runtime, main: impl Future<Output = ()> + 'static) {
    // As a task, `main` is polled only when it is woken. `block_on` polls its future whenever any
    // task is.
    let tasks = LocalSet::new();
    drop(tasks.block_on(runtime, tasks.spawn_local(main)));
}

async fn run(mut starts: mpsc::UnboundedReceiver<SpawnFn>, shutdown: CancellationToken) {
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            Some(_) = tasks.join_next() => {}
            Some(start) = starts.recv() => drop(tasks.spawn_local(start())),
        }
    }
}

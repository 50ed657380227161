//! Threads for tasks that are not `Send`.
//!
//! The node's own tasks run on the node's thread. Actors run on separate threads, because a slow
//! handler would otherwise make the node unresponsive. In a simulation, all tasks share the
//! simulated machine's thread and pause with it.

use std::num::NonZeroUsize;
use std::sync::OnceLock;
use std::thread;

use tokio::sync::mpsc;
use tokio::task::{JoinSet, LocalSet};
use tokio_util::sync::CancellationToken;

type SpawnFn = Box<dyn FnOnce(&mut JoinSet<()>) + Send>;

pub(crate) struct Threads {
    pub(crate) node: Spawner,
    /// Each thread is started lazily, with its first actor.
    actors: Vec<OnceLock<Spawner>>,
    shutdown: CancellationToken,
}

/// Spawns tasks on one thread, from any thread. The tasks are cancelled when the node stops.
#[derive(Clone)]
pub(crate) struct Spawner(mpsc::UnboundedSender<SpawnFn>);

impl Threads {
    /// Must be called on the node's thread.
    pub(crate) fn new(is_simulated: bool) -> Self {
        let ((node, starts), shutdown) = (mpsc::unbounded_channel(), CancellationToken::new());
        tokio::task::spawn_local(run(starts, shutdown.clone()));
        let count = if is_simulated {
            0
        } else {
            thread::available_parallelism().map_or(1, NonZeroUsize::get)
        };
        Self {
            node: Spawner(node),
            actors: vec![OnceLock::new(); count],
            shutdown,
        }
    }

    /// Returns an actor's thread. An id always maps to the same thread, so two local instances
    /// cannot run in parallel.
    pub(crate) fn for_actor(&self, id: &str) -> &Spawner {
        let hash = xxhash_rust::xxh3::xxh3_64(id.as_bytes()) as usize;
        let Some(index) = hash.checked_rem(self.actors.len()) else {
            return &self.node;
        };
        self.actors[index].get_or_init(|| {
            Spawner::on_new_thread("headcount-actors", self.shutdown.clone()).unwrap_or_else(
                |error| {
                    tracing::error!(
                        "cannot start a thread for actors, so they run on the node's thread: \
                         {error}"
                    );
                    self.node.clone()
                },
            )
        })
    }

    pub(super) fn close(&self) {
        self.shutdown.cancel();
    }
}

impl Spawner {
    /// Starts a thread that runs until `shutdown` is cancelled.
    pub(crate) fn on_new_thread(name: &str, shutdown: CancellationToken) -> std::io::Result<Self> {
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
                        LocalSet::new().block_on(&runtime, run(starts, shutdown));
                    }
                    Err(error) => drop(error_sender.send(error)),
                }
            })?;
        startup_error.recv().map_or(Ok(Self(spawner)), Err)
    }

    pub(crate) fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        make: impl FnOnce() -> F + Send + 'static,
    ) {
        // Sending fails only if the node has stopped.
        drop(
            self.0
                .send(Box::new(|tasks| drop(tasks.spawn_local(make())))),
        );
    }
}

async fn run(mut starts: mpsc::UnboundedReceiver<SpawnFn>, shutdown: CancellationToken) {
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            Some(_) = tasks.join_next() => {}
            Some(start) = starts.recv() => start(&mut tasks),
        }
    }
}

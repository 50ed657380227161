//! Threads for tasks that are not `Send`.
//!
//! The node's own tasks run on the node's thread. Actors run on separate threads, because a slow
//! handler would otherwise make the node unresponsive. In a simulation, all tasks share the
//! simulated machine's thread and pause with it.

use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};
use std::thread;

use headcount_cluster::NodeId;
use headcount_cluster::platform::spawner::Spawner;
use tokio_util::sync::CancellationToken;

use super::watchdog::ActorThread;

/// The number of extra threads, which get actors only in place of blocked ones.
const SPARE_THREADS: usize = 4;

pub struct Threads {
    pub(crate) node: Spawner,
    /// One thread for each core, then the spare ones. Each is started with its first actor.
    actors: Vec<OnceLock<Arc<ActorThread>>>,
    /// Matchmakers have their own thread, so that no handler of the game can block them.
    matchmaking: OnceLock<Arc<ActorThread>>,
    shutdown: CancellationToken,
}

impl Threads {
    /// Must be called on the node's thread.
    pub fn new(is_simulated: bool) -> Self {
        let shutdown = CancellationToken::new();
        let count = if is_simulated {
            0
        } else {
            thread::available_parallelism().map_or(1, NonZeroUsize::get) + SPARE_THREADS
        };
        Self {
            node: Spawner::on_this_thread(shutdown.clone()),
            actors: vec![OnceLock::new(); count],
            matchmaking: OnceLock::new(),
            shutdown,
        }
    }

    /// Whether the node runs in a simulation, where it must start no threads.
    pub(crate) fn is_simulated(&self) -> bool {
        self.actors.is_empty()
    }

    /// Returns the thread for a new instance of an actor, avoiding blocked threads.
    pub(crate) fn for_actor(&self, me: &NodeId, kind: &str, id: &str) -> Arc<ActorThread> {
        if self.actors.is_empty() {
            return self.for_matchmaker(me);
        }
        // Two local instances of an actor must not run in parallel.
        let mut started = self.actors.iter().filter_map(OnceLock::get);
        if let Some(thread) = started.find(|thread| thread.is_running((kind, id))) {
            return Arc::clone(thread);
        }
        let hash = xxhash_rust::xxh3::xxh3_64(id.as_bytes()) as usize;
        let (before, after) = self
            .actors
            .split_at(hash % (self.actors.len() - SPARE_THREADS));
        let mut slots = after.iter().chain(before);
        let slot = slots
            .find(|slot| slot.get().is_none_or(|thread| !thread.is_blocked()))
            .unwrap_or(&after[0]);
        Arc::clone(slot.get_or_init(|| self.start_actor_thread("headcount-actors", me)))
    }

    pub(crate) fn for_matchmaker(&self, me: &NodeId) -> Arc<ActorThread> {
        let start = || self.start_actor_thread("headcount-pools", me);
        Arc::clone(self.matchmaking.get_or_init(start))
    }

    /// Returns the node's thread, for actors whose code runs outside Rust.
    pub(crate) fn for_node(&self) -> Arc<ActorThread> {
        ActorThread::new(self.node.clone())
    }

    fn start_actor_thread(&self, name: &str, me: &NodeId) -> Arc<ActorThread> {
        if self.actors.is_empty() {
            return self.for_node();
        }
        let spawner = Spawner::on_new_thread(name, self.shutdown.clone()).unwrap_or_else(|error| {
            tracing::error!(
                "cannot start a thread for actors, so they run on the node's thread: {error}"
            );
            self.node.clone()
        });
        let thread = ActorThread::new(spawner);
        let watched = Arc::clone(&thread);
        let me = me.clone();
        self.node.spawn(async move || watched.watch(&me).await);
        thread
    }

    pub(super) fn close(&self) {
        self.shutdown.cancel();
    }
}

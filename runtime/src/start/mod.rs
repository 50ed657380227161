//! The start of a node: membership, state, actor and doors are put together on one thread.
//!
//! A simulation runs the same code on its own thread, inside a `LocalSet`.
//!
//! - `runner`: what that thread does until the node ends; `clients`: its answers to clients
//! - `outside`: files and HTTP, which a simulated node does not have

mod clients;
mod outside;
mod runner;

use std::sync::Arc;

use actix::Actor;
use headcount_cluster::{Cluster, ClusterConfig, World};
use headcount_presence::Limits;
use headcount_presence::actor::PresenceActor;
use headcount_presence::core::State;
use headcount_presence::handle::Shared;
use tokio::sync::{mpsc, oneshot, watch};

use self::outside::Outside;
use self::runner::Runner;
use crate::node::{Node, NodeBuilder, NodeError, StopReason, View};
use crate::requests::{Exchange, Links};

impl NodeBuilder {
    /// Starts the node on a thread of its own. Returns when the node listens and has asked its seeds once;
    /// [`Node::ready`] then waits until it has caught up with the cluster.
    ///
    /// # Errors
    /// [`NodeError`]. After an error, or when the future is dropped, nothing is left running.
    pub async fn start(self) -> Result<Node, NodeError> {
        self.config.check_in_cluster()?;
        let config = self.config.cluster_config()?;
        let limits = self.config.presence_limits();
        let outside = Outside::new(self.config, &config);
        let (started, start) = oneshot::channel();
        let name = format!("headcount-{}", config.node);
        let thread = std::thread::Builder::new().name(name).spawn(move || {
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(started.send(Err(NodeError::Thread(error.to_string())))),
            };
            let tasks = tokio::task::LocalSet::new();
            tasks.block_on(&runtime, run(config, limits, World::real(), Some(outside), started));
        });
        thread.map_err(|error| NodeError::Thread(error.to_string()))?;
        start.await.unwrap_or(Err(NodeError::Stopped(StopReason::Failed)))
    }

    /// For simulations: starts the node on the calling thread, in the present `LocalSet`, with a network and a clock of
    /// the caller's.
    ///
    /// # Errors
    /// [`NodeError`]. After an error nothing is left running.
    ///
    /// # Panics
    /// Outside of a tokio `LocalSet`.
    pub async fn start_on(self, world: World) -> Result<Node, NodeError> {
        self.config.check_in_cluster()?;
        let config = self.config.cluster_config()?;
        let limits = self.config.presence_limits();
        let (started, start) = oneshot::channel();
        tokio::task::spawn_local(run(config, limits, world, None, started));
        start.await.unwrap_or(Err(NodeError::Stopped(StopReason::Failed)))
    }
}

/// The node's life.
async fn run(
    config: ClusterConfig,
    limits: Limits,
    world: World,
    outside: Option<Outside>,
    mut started: oneshot::Sender<Result<Node, NodeError>>,
) {
    let (gossip_interval, rng_seed) = (config.gossip_interval, world.rng_seed);
    let starting = tokio::select! {
        biased;
        () = started.closed() => return,
        starting = Cluster::start(config, world) => starting,
    };
    let (cluster, events) = match starting {
        Ok(cluster) => cluster,
        Err(error) => return drop(started.send(Err(error.into()))),
    };
    let (me, clock) = (cluster.me(), cluster.clock());
    let shared = Shared::attended(State::clustered(&me, limits.clone(), clock.now(), rng_seed), clock);
    let (tell, told) = mpsc::unbounded_channel();
    let exchange = Exchange::new(me.node, limits, Arc::new(Links(Arc::clone(&shared))));
    let hearing = Arc::clone(&exchange);
    PresenceActor::new(Arc::clone(&shared), events, tell, move |arrival| hearing.hear(arrival)).start();
    shared.wake();
    // An actor that is dropped before its first turn would begin as it is dropped, when the timers have gone.
    tokio::task::yield_now().await;
    let (ready, stopped) = (watch::Sender::new(None), watch::Sender::new(None));
    // The thread's own handle: it neither keeps the node running nor can end it.
    let node = Node {
        shared,
        exchange,
        namespaces: Arc::default(),
        view: Arc::new(View::new(&cluster)),
        orders: mpsc::channel(1).0,
        ready: ready.subscribe(),
        stopped: stopped.subscribe(),
        runtime: tokio::runtime::Handle::current(),
    };
    #[cfg(feature = "http")]
    let _answering = crate::http::answer_others(node.clone());
    #[cfg(feature = "metrics")]
    let _telling = crate::figures::facade::tell(node.clone());
    let (orders, ordered) = mpsc::channel(1);
    let runner = Runner { cluster, node: node.clone(), ready, stopped, clients: None };
    if let Some(Err(error)) = outside.map(|outside| outside.attend(&node)) {
        drop(started.send(Err(error)));
    } else if started.send(Ok(Node { orders, ..node.clone() })).is_ok() {
        runner.follow(told, ordered, gossip_interval).await;
    }
    node.exchange.close();
    node.shared.write(|state, _| state.close());
}

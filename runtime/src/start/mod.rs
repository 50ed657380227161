//! Node startup: assembles membership, state, the presence actor and the listeners on one thread.
//!
//! A simulation runs the same code on its own thread, inside a `LocalSet`.
//!
//! - `joining`: binding the port, loading the data file and contacting the seeds
//! - `own_ports`: whether a port that is in use belongs to this process
//! - `main_loop`: the thread's main loop
//! - `leave`: the graceful leave, and the flush when the last handle is dropped
//! - `last_copy`: what the last node to stop does with the data
//! - `external_services`: the key file, HTTP and the Redis protocol, of which a simulated node has
//!   only the last
//! - `keepalive`: link heartbeats while the node's thread is busy, which a simulated node does not
//!   have either
//! - `simulated`: what a program's start of a node does inside a simulation

mod external_services;
mod joining;
mod keepalive;
mod last_copy;
mod leave;
mod main_loop;
mod own_ports;
pub(crate) mod simulated;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use headcount_cluster::platform::executor;
use headcount_cluster::platform::open_files::{self, NODE_FILES};
use headcount_cluster::platform::spawner::Spawner;
use headcount_cluster::primitives::clock::ExactClock;
use headcount_cluster::{Member, WallClock, World};
use headcount_presence::ClusterPresence;
use headcount_presence::actor::{JournalSource, LogSource, PresenceActor};
use headcount_presence::api::handle::Shared;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::external_services::{ExternalListeners, ExternalServices, Host};
use self::joining::{JoinConfig, Joined};
use self::keepalive::Keepalive;
use self::last_copy::{LastCopy, OnLoss};
use self::main_loop::Runner;
use self::own_ports::OwnPorts;
use crate::config::Interface;
use crate::node::{Control, MembershipCache, Node, NodeBuilder, NodeError, StopReason};
use crate::persistence::{
    ConsensusFile, CopiesFile, DataFile, DiskHandle, DiskStorage, DiskWriter,
};
use headcount_game::services::{NodeServices, Threads};
use headcount_rosters::RosterServices;
use headcount_rpc::client::budget::ClientBudget;
use headcount_rpc::{ClusterTransport, Dispatcher};

impl NodeBuilder {
    /// Starts the node on its own thread. Returns once the node is listening and has contacted its
    /// seeds once. Use [`Node::ready`] to wait until it has caught up with the cluster.
    ///
    /// A node with a fixed port and no seeds first listens for a running cluster: by default for
    /// 0.3 seconds on loopback, and otherwise for up to three. If it is alone and waits for no other
    /// node, it is ready when this returns.
    ///
    /// In a simulation, it returns the node of the simulated machine instead.
    ///
    /// # Errors
    /// [`NodeError`]. After an error, or if the future is dropped, nothing is left running.
    pub async fn start(self) -> Result<Node, NodeError> {
        self.config.check_nothing_is_lost()?;
        if let Some(simulated) = simulated::start_node(&self.config) {
            return simulated;
        }
        let resp = self.config.resp.listen.clone();
        let has_seeds = !self.config.seeds.is_empty();
        let ports = OwnPorts::register(&self.config);
        let started = self.spawn_thread(Arc::clone(&ports))?.await;
        let node = started
            .unwrap_or(Err(NodeError::Stopped(StopReason::Failed)))
            .inspect(|node| ports.add_chosen(node))
            .map_err(|error| ports.explain(error, resp.as_deref()))?;
        if !has_seeds {
            Box::pin(await_lone_founding(&node)).await;
        }
        Ok(node)
    }

    /// This is not `async`, because every crate that awaited it would compile the main loop again.
    fn spawn_thread(
        self,
        ports: Arc<OwnPorts>,
    ) -> Result<oneshot::Receiver<Result<Node, NodeError>>, NodeError> {
        let config = self.config.with_advertised_ip()?;
        let mut joining = JoinConfig::new(&config)?;
        config.check_start(&joining.cluster, Interface::Rust)?;
        // A port that the system chooses is no other node's seed.
        joining.cluster.listens_before_start = joining.cluster.listen.port() != 0;
        joining.allow_keeping(&config);
        let files = open_files::raise_limit(NODE_FILES);
        if files < NODE_FILES {
            tracing::warn!(
                node = %joining.cluster.node,
                "the open file limit allows only {files} files and connections; raise it to at least \
                 {NODE_FILES} (`ulimit -n`, LimitNOFILE)"
            );
        }
        let mut world = World::real();
        if config.resp.is_enabled() {
            // The whole node uses this clock. Mixed with a coarser one, time would appear to go
            // backwards.
            world.clock = Arc::new(ExactClock);
        }
        let external = ExternalServices::new(config, &joining.cluster);
        let (started, start) = oneshot::channel();
        let name = format!("headcount-{}", joining.cluster.node);
        let thread = std::thread::Builder::new().name(name).spawn(move || {
            await_later_incarnation(&*world.clock);
            let runtime = match tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
            {
                Ok(runtime) => runtime,
                Err(error) => return drop(started.send(Err(NodeError::Thread(error.to_string())))),
            };
            // `block_on` polls the main loop before any task, so a killed node answers no later frame.
            let tasks = tokio::task::LocalSet::new();
            let joined = joining.join(world, None);
            // It does so whenever a task wakes, so a set of one skips the loop until its own wake-up.
            let mut main_loop = FuturesUnordered::new();
            main_loop.push(run(joined, Host::OwnThread(external), started));
            tasks.block_on(&runtime, main_loop.next());
            // The ports are this process's until the tasks have closed their sockets.
            drop((tasks, runtime, ports));
        });
        thread.map_err(|error| NodeError::Thread(error.to_string()))?;
        Ok(start)
    }

    /// Starts the node on the calling thread, in the current `LocalSet`, with the caller's network
    /// and clock. Intended for simulations.
    ///
    /// # Errors
    /// [`NodeError`]. After an error, nothing is left running.
    ///
    /// # Panics
    /// If called outside a tokio `LocalSet`.
    pub async fn start_on(self, world: World) -> Result<Node, NodeError> {
        self.start_with(world, None).await
    }

    /// Like [`start_on`](Self::start_on), with a folder that replaces the directory in `data_dir`.
    #[doc(hidden)] // for the simulations
    pub async fn start_with(
        self,
        world: World,
        storage: Option<Box<dyn DiskStorage>>,
    ) -> Result<Node, NodeError> {
        self.config.check_nothing_is_discarded()?;
        let joining = JoinConfig::new(&self.config)?;
        let (started, start) = oneshot::channel();
        tokio::task::spawn_local(run(
            joining.join(world, storage),
            Host::Simulation(self.config),
            started,
        ));
        start
            .await
            .unwrap_or(Err(NodeError::Stopped(StopReason::Failed)))
    }
}

/// Waits until a node without seeds is ready, unless that depends on other nodes. Otherwise a
/// synchronous call right after the start would succeed or fail by chance.
async fn await_lone_founding(node: &Node) {
    const CHECK_INTERVAL: Duration = Duration::from_millis(10);
    let is_lone = || node.startup_wait().is_none() && node.member_details().is_empty();
    while is_lone()
        && executor::timeout(CHECK_INTERVAL, node.ready())
            .await
            .is_err()
    {}
}

/// Waits until the clock has ticked, so that this node is younger than every node that was started
/// before it. The oldest node is the primary, and equal start times would be ordered at random.
#[allow(clippy::disallowed_methods)] // simulations do not start a thread
fn await_later_incarnation(clock: &dyn WallClock) {
    /// Longer than a tick of the coarse clock. Only a clock that is set back needs this bound.
    const MAX_WAIT_MS: usize = 20;
    let called_at = ExactClock.now();
    for _ in (0..MAX_WAIT_MS).take_while(|_| clock.now() <= called_at) {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Starts the writers of the data file and the Raft log. They run until the set is dropped.
fn start_writing(
    me: &Member,
    shared: &Arc<Shared>,
    (file, journal): (DataFile, JournalSource),
    consensus: Option<(ConsensusFile, LogSource)>,
) -> (DiskHandle, JoinSet<()>) {
    let (disk, mut writing) = DiskWriter::spawn(me.node.clone(), Arc::clone(shared), journal, file);
    if let Some((file, log)) = consensus {
        writing.spawn_local(file.run(Arc::clone(shared), log, disk.clone()));
    }
    (disk, writing)
}

/// Starts the background tasks of the game features. The file is written until the set is dropped.
fn start_services(
    services: &Arc<NodeServices>,
    me: &Member,
    copies: Option<CopiesFile>,
) -> JoinSet<()> {
    // A tool's node is about to leave. It must not make a small cluster use copies either.
    if !me.node.is_tool() {
        headcount_game::leaderboard::sweeper::start(services);
        headcount_game::actors::backups::start(services);
        headcount_game::actors::calls::order::start(services);
        headcount_game::actors::placement::conflicts::start(services);
    }
    let mut writing = JoinSet::new();
    if let Some(file) = copies {
        writing.spawn_local(file.run());
    }
    writing
}

/// Starts the removal of lingering sessions, and returns what runs the rosters' other tasks.
fn start_roster_tasks(
    me: &Member,
    presence: &ClusterPresence,
    node_thread: Spawner,
    stopped: CancellationToken,
) -> Arc<RosterServices> {
    if !me.node.is_tool() {
        let presence = presence.clone();
        node_thread.spawn(async move || presence.expire_lingering_sessions().await);
    }
    let spawn = move |task| node_thread.spawn(move || task);
    let process = (me.node.whole(), me.origin().0);
    let application = ClusterPresence::new(presence.shared());
    RosterServices::in_cluster(process, application, stopped, spawn)
}

/// Runs the node from startup until it stops.
async fn run(
    joining: impl Future<Output = Result<Joined, NodeError>>,
    host: Host,
    mut started: oneshot::Sender<Result<Node, NodeError>>,
) {
    let starting = tokio::select! {
        biased;
        () = started.closed() => return,
        starting = Box::pin(joining) => starting,
    };
    let Joined {
        cluster,
        events,
        driver,
        file,
        copies,
        consensus,
        merger,
        kept,
        sync_times,
        cluster_name,
        zone,
        lease_timing,
    } = match starting {
        Ok(joined) => joined,
        Err(error) => return drop(started.send(Err(error))),
    };
    let shared = Arc::clone(driver.shared());
    shared.hold_calls();
    let me = cluster.me();
    let limits = shared.read(|state, _| state.limits().clone());
    let gossip_interval = limits.gossip_interval;
    if matches!(host, Host::OwnThread(_)) {
        shared.enable_loop_priority();
    }
    let keepalive = match &host {
        Host::OwnThread(external) => Some(Keepalive::start(
            Arc::clone(&shared),
            external.heartbeat_interval,
        )),
        Host::Simulation(_) => None,
    };
    let _keepalive = match keepalive.transpose() {
        Ok(keepalive) => keepalive,
        Err(error) => return drop(started.send(Err(NodeError::Thread(error.to_string())))),
    };
    let (disk, _writing) = file
        .map(|file| start_writing(&me, &shared, file, consensus))
        .unzip();
    let _merging = merger.map(|merger| merger.spawn(disk.clone()));
    let (event_tx, presence_events) = mpsc::unbounded_channel();
    let dispatcher = Dispatcher::new(
        me.node.clone(),
        limits,
        Arc::new(ClusterTransport(Arc::clone(&shared))),
    );
    let receiver = Arc::clone(&dispatcher);
    let actor = PresenceActor::spawn(driver, events, event_tx, move |direct_event| {
        receiver.dispatch(direct_event);
    });
    shared.wake();
    // Let the actor start. If it were dropped before its first poll, it would start during the
    // drop, when the timers no longer exist.
    tokio::task::yield_now().await;
    let (ready, stopped) = (watch::Sender::new(None), watch::Sender::new(None));
    let (presence, threads) = (
        ClusterPresence::new(&shared).before_ready(),
        Threads::new(matches!(host, Host::Simulation(_))),
    );
    let services = Arc::new(NodeServices::new(
        &me,
        &presence,
        Arc::clone(&dispatcher),
        threads,
        lease_timing,
        (copies.as_ref()).map_or_else(Arc::default, |file| Arc::clone(&file.store)),
        zone,
    ));
    let _writing_copies = start_services(&services, &me, copies);
    let stopping = CancellationToken::new();
    let node_thread = Spawner::on_this_thread(stopping.clone());
    let rosters = start_roster_tasks(&me, &presence, node_thread, stopping.clone());
    let _admitting = stopping.drop_guard();
    // The thread's own handle, which neither keeps the node running nor can stop it.
    let node = Node {
        started_at: shared.now(),
        cluster_name,
        client_budget: shared
            .read(|state, _| ClientBudget::new(state.limits().max_client_memory_bytes)),
        shared,
        actor: Arc::new(actor),
        dispatcher,
        disk,
        sync_times,
        services,
        namespaces: Arc::default(),
        codec: Arc::default(),
        rosters,
        #[cfg(feature = "resp")]
        resp: Arc::default(),
        member_cache: Arc::new(MembershipCache::new(&cluster)),
        control: Arc::new(Control::detached()),
        ready: ready.subscribe(),
        stopped: stopped.subscribe(),
        runtime: tokio::runtime::Handle::current(),
    };
    let _saving = node.serve_save_requests();
    #[cfg(feature = "http")]
    let _serving = crate::server::http::serve_peers(node.clone());
    #[cfg(feature = "metrics")]
    let _publishing = crate::metrics::facade::spawn_publisher(node.clone());
    let (commands, command_rx) = mpsc::channel(1);
    let last_copy = LastCopy::new(kept, OnLoss::of(&host));
    let control = Arc::new(match host {
        Host::OwnThread(_) => Control::flushing(commands, &last_copy.reporter),
        Host::Simulation(_) => Control::without_flush(commands),
    });
    let listeners = match host {
        Host::OwnThread(external) => external.start(&node),
        Host::Simulation(config) => ExternalListeners::simulated(&node, &config),
    };
    match listeners {
        Err(error) => drop(started.send(Err(error))),
        Ok(listeners) => {
            let runner = Runner {
                cluster,
                node: node.clone(),
                ready,
                stopped,
                clients: None,
                listeners,
                last_copy,
                becoming_ready: JoinSet::new(),
            };
            if started
                .send(Ok(Node {
                    control,
                    ..node.clone()
                }))
                .is_ok()
            {
                runner
                    .run(presence_events, command_rx, gossip_interval)
                    .await;
            }
        }
    }
    node.services.close();
    node.dispatcher.close();
    node.actor.close_now();
}

//! The cluster handle, which connects the sockets, gossip and the protocol core.
//!
//! `start` binds the sockets and lets the core join. After that, one loop feeds gossip and time to
//! the core, and small tasks serve each connection. All of them run on the calling thread. Dropping
//! the [`Cluster`] aborts them without notifying peers, like a crash; [`Cluster::leave`] leaves
//! gracefully.

use std::collections::BTreeSet;
use std::fmt;
use std::future::pending;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, sleep_until};
use tracing::{error, info, warn};

use crate::config::ClusterConfig;
use crate::core::{Core, LeaveOutcome, OtherCluster};
use crate::counters::ClusterStats;
use crate::error::{IncompatibleNode, StartError};
use crate::event::ClusterEvent;
use crate::founding_obstacle::SeedCensus;
use crate::gossip::{FallbackMessage, Gossip, LiveWatch, StrangerMessage};
use crate::link::Link;
use crate::net::client_admission::Client;
use crate::net::event_queue::EventSender;
use crate::net::hub::Hub;
use crate::net::{Datagrams, Listener, World, listener};
use crate::primitives::addr::canonical;
use crate::primitives::clock::WallClock;
use crate::primitives::id::Origin;
use crate::primitives::identity::{ClusterId, ClusterIdentity};
use crate::primitives::limits::{MAX_INCARNATIONS, WARN_INCARNATIONS};
use crate::primitives::member::{GoneReason, Member, MemberDetails, MemberState};
use crate::primitives::ports;
use crate::primitives::probe::Probe;

/// Attempts to find a port that is free for both TCP and UDP, when the operating system chooses the
/// port.
const PORT_ATTEMPTS: usize = 16;

/// How long gossip may take to release its socket after it is stopped.
const GOSSIP_STOP_TIMEOUT: Duration = Duration::from_millis(200);

/// One node's membership of a cluster. It runs inside a `LocalSet`, on the thread that started it.
pub struct Cluster {
    hub: Rc<Hub>,
}

impl Cluster {
    /// Binds the sockets, contacts the seeds and joins the cluster. Returns after the first round
    /// of seed probes, whether or not a seed answered, unless the result is an error or
    /// `require_join` is set. A node without seeds may
    /// [listen first](ClusterConfig::listens_before_start). Later progress is reported by events.
    ///
    /// # Errors
    /// [`StartError`]; nothing is left running.
    ///
    /// # Panics
    /// Outside of a tokio `LocalSet`, as `spawn_local` does.
    pub async fn start(
        config: ClusterConfig,
        world: World,
    ) -> Result<(Self, mpsc::Receiver<ClusterEvent>), StartError> {
        Self::join(Self::bind(config, world, |_| ()).await?).await
    }

    /// The first half of [`start`](Self::start), for a caller that needs the node's name before
    /// peers learn of it. From a port range, it binds the free port with the lowest `rank`.
    pub async fn bind<R: Ord>(
        mut config: ClusterConfig,
        world: World,
        rank: impl Fn(u16) -> R,
    ) -> Result<BoundNode, StartError> {
        config.validate()?;
        let world = world.encrypted(config.keyring.as_ref(), &config.cluster);
        let (listener, datagrams) = bind(&config, &world, rank).await?;
        let bound = listener
            .local_addr()
            .map_err(|source| StartError::bind("TCP", config.listen, source))?;
        config.apply_bound_addr(bound);
        Ok(BoundNode {
            config,
            world,
            sockets: (listener, datagrams),
        })
    }

    /// The second half of [`start`](Self::start).
    pub async fn join(
        bound: BoundNode,
    ) -> Result<(Self, mpsc::Receiver<ClusterEvent>), StartError> {
        let BoundNode {
            config,
            world,
            sockets: (listener, datagrams),
        } = bound;
        let (events, receiver) = EventSender::new();
        let (started_tx, started) = oneshot::channel();
        // From here on an early return drops the cluster, and with it every task.
        let (senders, receivers) = Gossip::channels();
        let cluster = Self {
            hub: Rc::new(Hub::new(config, world, events, started_tx, senders)),
        };
        let hub = &cluster.hub;
        hub.spawn(forward_tcp_fallback(Rc::clone(hub), receivers.to_links));
        hub.spawn(forward_probes(Rc::clone(hub), receivers.probes));
        hub.spawn(screen_strangers(Rc::clone(hub), receivers.strangers));
        let pumping = Rc::clone(hub);
        hub.spawn(async move { pumping.events.pump().await });
        hub.spawn(listener::run(Rc::clone(hub), listener));
        hub.drive(|core, _| core.start());
        hub.spawn(run_main_loop(Rc::clone(hub), datagrams));
        started
            .await
            .unwrap_or_else(|_| Err(StartError::Gossip("its task has ended".to_owned())))?;
        let me = hub.me();
        info!(node = %me.node, addr = %me.addr, incarnation = %me.incarnation, cluster = hub.config.cluster,
            "node {} is listening on {}", me.node, hub.config.listen);
        if me.node.whole() != me.node.as_str() {
            info!(node = %me.node, "peers show this node as {}, because its name is longer than 32 \
                bytes", me.node.as_str());
        }
        Ok((cluster, receiver))
    }

    /// Returns this node's identity, with its current incarnation.
    pub fn me(&self) -> Member {
        self.hub.me()
    }

    /// The other members that are not Gone, sorted by name.
    pub fn members(&self) -> Vec<(Member, MemberState)> {
        self.hub.read(|core| {
            core.members()
                .map(|(member, state)| (member.clone(), state))
                .collect()
        })
    }

    /// Returns the details of the other members that are not Gone, sorted by name.
    pub fn details(&self) -> Vec<MemberDetails> {
        let udp_blocked = self
            .hub
            .datagram_counters
            .udp_blocked
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        self.hub
            .read(|core| core.details(self.hub.now(), &udp_blocked))
    }

    /// Returns each seed and why it failed, if no node can join through any of them. The list is
    /// empty if a seed responds, if this node is one, or if there are none.
    pub fn dead_seeds(&self) -> Vec<(String, String)> {
        self.hub.read(Core::dead_seeds)
    }

    /// Counts the seeds' machines that are present.
    pub fn seed_census(&self) -> SeedCensus {
        self.hub.read(Core::seed_census)
    }

    /// Returns the id of this node's cluster, once it belongs to one.
    pub fn id(&self) -> Option<ClusterId> {
        self.hub.read(Core::cluster_id)
    }

    /// Returns the clusters with the same name and keys that stay apart from this one.
    pub fn other_clusters(&self) -> Vec<OtherCluster> {
        self.hub.read(Core::other_clusters)
    }

    /// Returns the ids that [`merge`](Self::merge) accepts.
    pub fn mergeable_ids(&self) -> BTreeSet<ClusterId> {
        self.hub.read(Core::mergeable_ids)
    }

    /// Merges with a cluster that this node has recently met.
    pub fn merge(&self, id: ClusterId) {
        self.hub.drive(|core, _| core.merge(id));
    }

    /// See [`Core::establish_identity`].
    pub fn establish_identity(&self, of_data: &ClusterIdentity) {
        self.hub.drive(|core, _| core.establish_identity(of_data));
    }

    /// Returns the remembered Gone origins, oldest first. There are at most
    /// [`MAX_FENCED`](crate::primitives::limits::MAX_FENCED).
    pub fn gone(&self) -> Vec<Origin> {
        self.hub.read(|core| core.gone().collect())
    }

    /// The nodes that have just probed this one as their seed, and are not members yet.
    pub fn joiners(&self) -> Vec<Member> {
        self.hub
            .read(|core| core.joiners(self.hub.now()).cloned().collect())
    }

    /// The links that are established now, sorted by the peer's name.
    pub fn links(&self) -> Vec<Link> {
        self.hub.read(|core| core.links().cloned().collect())
    }

    /// How many [idle connections](crate::link::idle) are open.
    pub fn idle_connections(&self) -> usize {
        self.hub.read(Core::idle_connections)
    }

    /// Starts accepting clients and returns a channel of new ones. Dropping the receiver stops
    /// accepting them.
    pub fn clients(&self) -> mpsc::UnboundedReceiver<Client> {
        self.hub.admission.open()
    }

    /// Sets whether only operators are admitted, so that other clients connect to a node that is
    /// ready.
    pub fn admit_only_operators(&self, only: bool) {
        self.hub.admission.only_operators.set(only);
    }

    /// Returns this node's clock, corrected to cluster time.
    pub fn clock(&self) -> Arc<dyn WallClock> {
        Arc::clone(&self.hub.clock) as _
    }

    /// Records that the layer above has started to rely on this node's clock without a peer to
    /// compare with. A node that joins later adopts this node's time.
    pub fn trust_clock(&self) {
        self.hub.drive(|core, _| core.trust_clock());
    }

    /// Records that the layer above has the cluster's data. From then on, no incompatible node stops
    /// this one, or one that joins it.
    pub fn mark_ready(&self) {
        self.hub.drive(|core, _| core.mark_ready());
    }

    /// Returns the node of an incompatible release that keeps this one from becoming ready.
    pub fn incompatible_node(&self) -> Option<IncompatibleNode> {
        self.hub.read(Core::incompatible_node)
    }

    /// Returns a snapshot of the counters.
    pub fn stats(&self) -> ClusterStats {
        self.hub.stats()
    }

    /// Marks an origin as Gone because a peer reported it. The origin is never readmitted, and is
    /// notified if it turns out to be alive.
    pub fn declare_gone(&self, origin: Origin, reason: GoneReason) {
        self.hub
            .drive(|core, now| core.declare_gone(now, origin, reason));
    }

    /// Leaves gracefully: flushes the links, sends a leave frame and waits for each peer to
    /// acknowledge it. Everything stops when they have, or at the deadline. No more events are
    /// emitted, so the caller need not drain them.
    pub async fn leave(self, deadline: Duration) -> LeaveOutcome {
        let hub = &self.hub;
        hub.events.mute();
        hub.drive(|core, now| core.leave(now, deadline));
        let outcome = loop {
            let progress = hub.progressed.notified();
            if let Some(outcome) = hub.read(Core::leave_outcome) {
                break outcome;
            }
            progress.await;
        };
        let mut tasks = hub.take_tasks();
        tasks.shutdown().await;
        if let Some(gossip) = hub.gossip() {
            gossip.stop(GOSSIP_STOP_TIMEOUT).await;
        }
        outcome
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.hub.take_tasks().abort_all();
        self.hub.set_gossip(None);
        for link in self.links() {
            link.stop("this node has stopped");
        }
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hub.fmt(f)
    }
}

/// A node that has bound its port but does not respond yet.
pub struct BoundNode {
    /// The configuration, with the name and address derived from the bound port.
    pub config: ClusterConfig,
    world: World,
    sockets: Sockets,
}

impl fmt::Debug for BoundNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bound")
            .field("node", &self.config.node)
            .finish_non_exhaustive()
    }
}

type Sockets = (Box<dyn Listener>, Arc<dyn Datagrams>);

/// Binds the first free port of the range, ordered by rank and then by number.
async fn bind<R: Ord>(
    config: &ClusterConfig,
    world: &World,
    rank: impl Fn(u16) -> R,
) -> Result<Sockets, StartError> {
    let mut range: Vec<_> = ports::addrs(config.listen, config.spare_ports).collect();
    range.sort_by_cached_key(|listen| rank(listen.port()));
    for listen in range {
        match bind_at(listen, world).await {
            Err(error) if config.spare_ports > 0 && error.is_port_taken() => {}
            bound => return bound,
        }
    }
    Err(StartError::NoFreePort {
        first: config.listen,
        last: config.listen.port() + config.spare_ports,
    })
}

/// Binds TCP and UDP on one port. If the operating system chose a TCP port that is taken for UDP,
/// tries another.
async fn bind_at(listen: SocketAddr, world: &World) -> Result<Sockets, StartError> {
    let mut attempts = PORT_ATTEMPTS;
    loop {
        attempts -= 1;
        let tcp = world.network.bind_tcp(listen).await;
        let tcp = tcp.map_err(|source| StartError::bind("TCP", listen, source))?;
        let addr = tcp
            .local_addr()
            .map_err(|source| StartError::bind("TCP", listen, source))?;
        match world.network.bind_udp(addr).await {
            Ok(udp) => return Ok((tcp, udp)),
            Err(_) if listen.port() == 0 && attempts > 0 => {}
            Err(source) => return Err(StartError::bind("UDP", addr, source)),
        }
    }
}

/// Forwards gossip messages over links (the TCP fallback) until the node stops.
async fn forward_tcp_fallback(hub: Rc<Hub>, mut fallback: mpsc::Receiver<FallbackMessage>) {
    while let Some(FallbackMessage {
        peer_addr,
        message,
        is_udp_blocked,
    }) = fallback.recv().await
    {
        if hub.drive(|core, _| core.gossip_over_link(peer_addr, message, is_udp_blocked))
            && is_udp_blocked
        {
            hub.datagram_counters
                .udp_blocked
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(canonical(peer_addr));
        }
    }
}

/// Passes received liveness probes to the core until the node stops.
async fn forward_probes(hub: Rc<Hub>, mut probes: mpsc::Receiver<(SocketAddr, Probe)>) {
    while let Some((from, probe)) = probes.recv().await {
        hub.drive(|core, _| core.handle_probe(from, probe));
    }
}

/// Lets the core decide about the datagrams of unknown nodes until the node stops.
async fn screen_strangers(
    hub: Rc<Hub>,
    mut messages: mpsc::Receiver<(SocketAddr, StrangerMessage)>,
) {
    while let Some((from, message)) = messages.recv().await {
        let Some(gossip) = hub.gossip() else { continue };
        match message {
            StrangerMessage::Refusal => hub.drive(Core::handle_gossip_refused),
            StrangerMessage::Incompatible => {
                hub.drive(|core, now| core.handle_incompatible_gossip(now, from));
            }
            StrangerMessage::Gossip { listed, message } => {
                if hub.drive(|core, _| core.accepts_gossip(from, &listed)) {
                    gossip.accept(from, message);
                } else {
                    gossip.refuse(from).await;
                }
            }
        }
    }
}

/// The main loop: feeds gossip and time to the core, and supervises the gossip task.
async fn run_main_loop(hub: Rc<Hub>, datagrams: Arc<dyn Datagrams>) {
    let mut rounds = interval(hub.config.gossip_interval);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut live: Option<LiveWatch> = None;
    let mut is_near_limit = false;
    loop {
        if hub.take_gossip_request() {
            hub.set_gossip(None);
            match start_gossip(&hub, &datagrams).await {
                Ok(watch) => live = Some(watch),
                Err(reason) => {
                    error!(node = %hub.config.node, reason, "gossip failed to start, so this node cannot detect nodes \
                        joining or leaving; restart it");
                    hub.started(Err(StartError::Gossip(reason)));
                    return;
                }
            }
            hub.drive(|core, _| core.handle_gossip_started());
        }
        let wake = hub.next_wake();
        tokio::select! {
            biased;
            () = hub.wake.notified() => {}
            live_nodes = next_live_set(&mut live) => hub.drive(|core, now| core.handle_live(now, &live_nodes)),
            _ = rounds.tick(), if live.is_some() => {
                hub.drive(|core, now| core.handle_round(now, hub.world.clock.now()));
                hub.reap_tasks();
                is_near_limit = supervise_gossip(&hub, is_near_limit).await;
            }
            () = sleep_until(wake) => {}
        }
        hub.drive(Core::handle_time);
    }
}

async fn next_live_set(live: &mut Option<LiveWatch>) -> Vec<crate::core::membership::LiveNode> {
    match live {
        Some(live) => live.changed().await,
        None => pending().await,
    }
}

async fn start_gossip(hub: &Hub, datagrams: &Arc<dyn Datagrams>) -> Result<LiveWatch, String> {
    let counters = Arc::clone(&hub.datagram_counters);
    let gossip = Gossip::start(
        &hub.config,
        &hub.me(),
        Arc::clone(datagrams),
        counters,
        hub.gossip_senders.clone(),
    )
    .await
    .map_err(|error| error.to_string())?;
    let live = gossip.watch().await;
    hub.set_gossip(Some(gossip));
    Ok(live)
}

/// Counts the known incarnations and detects a failed gossip task. Warns when the count reaches
/// `WARN_INCARNATIONS`, and returns whether it is at or above that threshold.
async fn supervise_gossip(hub: &Rc<Hub>, was_near_limit: bool) -> bool {
    let Some(gossip) = hub.gossip() else {
        return was_near_limit;
    };
    let heartbeats = gossip.heartbeats().await;
    hub.drive(|core, now| core.handle_heartbeats(now, &heartbeats));
    let known = gossip.known_incarnations().await;
    hub.update_stats(|stats| stats.known_incarnations = known);
    if let Some(reason) = gossip.termination_reason() {
        hub.drive(|core, _| core.handle_gossip_died(&reason));
    }
    let is_near_limit = known >= WARN_INCARNATIONS;
    if is_near_limit && !was_near_limit {
        warn!(
            node = %hub.config.node,
            "gossip is tracking {known} incarnations; at {MAX_INCARNATIONS} the cluster refuses new nodes. Each \
             restart adds one for 30 seconds"
        );
    }
    is_near_limit
}

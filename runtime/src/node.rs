//! A node: membership, state and actor put together, and the handle that a game server holds.
//!
//! The node lives on a thread of its own. A [`Node`] only holds channels and the shared state. When its last clone is
//! dropped the node stops at once, as in a crash; [`Node::leave`] says goodbye first. A simulation runs the same code
//! on its own thread, inside a `LocalSet`.

mod fleet;

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use actix::Actor;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use headcount_cluster::{
    Cluster, ClusterConfig, ClusterStats, GoneReason, Key, KeyMode, Keyring, Member, MemberDetails, MemberState,
    NodeId, StartError, World,
};
use headcount_presence::actor::{PresenceActor, PresenceEvent};
use headcount_presence::core::State;
use headcount_presence::handle::Shared;
pub use headcount_presence::{ClusterPresence, ReadyBy};
use headcount_presence::{HomeRequires, Limits, Stats};
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::warn;

use crate::clients::ServedClients;
use crate::config::keys::follow;
use crate::config::{Config, ConfigError};
use crate::requests::{Exchange, Links, Requests};
use crate::rooms::{Namespaces, Relay, Rooms, RoomsError, Store};

/// Member events that wait for a slow listener. Beyond it the oldest are dropped, and `current()` is still right.
const MEMBER_EVENTS: usize = 1024;

/// How long a graceful leave may take: half for writes that peers have not confirmed yet, half for the goodbyes.
pub const LEAVE_DEADLINE: Duration = Duration::from_secs(10);

/// How often a leaving node checks whether its peers have all its writes.
pub const FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// A running node. Clones are handles to the same node, which stops at once when the last of them is dropped.
///
/// All its futures but that of [`leave`](Self::leave) only wait, so they may be dropped at any time.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
    exchange: Arc<Exchange>,
    namespaces: Arc<Namespaces>,
    view: Arc<View>,
    orders: mpsc::Sender<Order>,
    ready: watch::Receiver<Option<ReadyBy>>,
    stopped: watch::Receiver<Option<StopReason>>,
    runtime: tokio::runtime::Handle,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("me", &self.me()).finish_non_exhaustive()
    }
}

/// What handles read of the node's thread without asking it.
#[derive(Debug)]
struct View {
    me: Mutex<Member>,
    members: Mutex<Vec<(Member, MemberState)>>,
    cluster: Mutex<ClusterStats>,
    details: Mutex<Vec<MemberDetails>>,
    events: broadcast::Sender<MemberEvent>,
}

/// What handles ask of the node's thread. When the channel closes, the thread ends.
#[derive(Debug)]
enum Order {
    Leave(oneshot::Sender<LeaveReport>),
    Stop,
}

impl Node {
    /// Builds a node with this name, and with defaults for all other settings.
    pub fn builder(name: impl Into<String>) -> NodeBuilder {
        NodeBuilder { config: Config { name: Some(name.into()), ..Config::default() } }
    }

    /// A handle to the data and topics. Clones are cheap, and any thread may use them.
    pub fn presence(&self) -> ClusterPresence {
        ClusterPresence::new(&self.shared)
    }

    /// The handle to requests: this node's to others, and what it serves for them. Clones are cheap, and any thread may
    /// use them.
    pub fn requests(&self) -> Requests {
        Requests::new(&self.exchange)
    }

    /// The rooms of a namespace, such as `"/"`: sockets of all nodes, and packets to them. Needs a tokio runtime, on
    /// which the sockets of this node get what other nodes send.
    ///
    /// # Errors
    /// [`RoomsError::BadName`], [`RoomsError::Serve`].
    pub async fn rooms(&self, namespace: impl AsRef<str>) -> Result<Rooms, RoomsError> {
        let store = Store::Cluster(self.presence());
        self.namespaces.open(namespace.as_ref(), self.me().node, store, &self.exchange).await
    }

    /// What Socket.IO servers of the crate `socketioxide` need to reach each other's clients: see
    /// [`HeadcountAdapter`](crate::HeadcountAdapter).
    #[cfg(feature = "socketioxide")]
    pub fn socketio(&self) -> crate::SocketIoState {
        crate::SocketIoState::new(&self.exchange)
    }

    /// This node, under its present incarnation.
    pub fn me(&self) -> Member {
        self.view.me.lock().clone()
    }

    /// The members of the cluster as they are now, and a stream of their changes from now on.
    pub fn members(&self) -> Members {
        let listening = (self.view.events.subscribe(), self.stopped.clone());
        let events = futures::stream::unfold(listening, |(mut events, mut stopped)| async {
            loop {
                let event = tokio::select! {
                    biased;
                    event = events.recv() => event,
                    _ = stopped.wait_for(Option::is_some) => return None,
                };
                match event {
                    Ok(event) => return Some((event, (events, stopped))),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        });
        Members { view: Arc::clone(&self.view), events: events.boxed() }
    }

    /// The peers to which this node has a link, by name. A peer that is Up by gossip may have no link yet, or none any
    /// more.
    pub fn linked(&self) -> Vec<Member> {
        let linked = self.shared.read(|state, _| state.linked_peers());
        let members = self.view.members.lock().clone();
        members.into_iter().map(|(member, _)| member).filter(|member| linked.contains(&member.origin())).collect()
    }

    /// Waits until this node has all data that the cluster had when it joined, or knows that it is the first.
    ///
    /// # Errors
    /// [`NodeError::Stopped`] when the node stopped before.
    pub async fn ready(&self) -> Result<Ready, NodeError> {
        let mut ready = self.ready.clone();
        let how = ready.wait_for(Option::is_some).await.ok().and_then(|how| how.clone());
        match how {
            Some(how) => Ok(Ready { how }),
            None => Err(NodeError::Stopped(self.stopped().await)),
        }
    }

    /// Leaves the cluster, within ten seconds. From now on the node refuses commands. It sends its peers the writes
    /// that they have not confirmed, and puts elements back that were popped for unfinished calls. Then it says
    /// goodbye, so that its peers drop at once what it owned.
    ///
    /// When the future is dropped after its first poll, the node goes on leaving.
    pub async fn leave(self) -> LeaveReport {
        let (report, reported) = oneshot::channel();
        if self.orders.send(Order::Leave(report)).await.is_err() {
            return LeaveReport::default();
        }
        reported.await.unwrap_or_default()
    }

    /// Stops the node at once and without a goodbye, as in a crash. Dropping all handles to the node does the same.
    pub fn kill(self) {
        // When there is no room it is about to leave, and when nobody listens it has stopped.
        let _ = self.orders.try_send(Order::Stop);
    }

    /// Waits until the node stops by itself, and returns the reason.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.stopped.clone();
        let reason = stopped.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or(StopReason::Failed)
    }

    /// Whether it has all data that the cluster had when it joined.
    #[cfg(any(feature = "http", feature = "metrics"))]
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.borrow().is_some()
    }

    #[cfg(feature = "http")]
    pub(crate) fn has_stopped(&self) -> bool {
        self.stopped.borrow().is_some()
    }

    /// The runtime of the node's own thread. What runs there hears messages without a change of thread, and holds the
    /// node up while it works.
    #[doc(hidden)] // for the npm package
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.runtime
    }

    /// Counters and gauges. Those of the cluster layer are at most one gossip interval old.
    pub fn stats(&self) -> NodeStats {
        NodeStats { presence: self.shared.read(|state, _| state.stats()), cluster: self.view.cluster.lock().clone() }
    }

    /// A hash over all replicated data, hidden rows included: two nodes have the same digest exactly when they hold the
    /// same data. Reads every row.
    pub fn digest(&self) -> u64 {
        self.shared.read(|state, _| state.digest())
    }
}

/// The settings of a node, and its start.
#[derive(Debug, Clone)]
#[must_use]
pub struct NodeBuilder {
    pub(crate) config: Config,
}

impl From<Config> for NodeBuilder {
    /// A builder with all settings at once, for example from a file that the program has loaded.
    fn from(config: Config) -> Self {
        Self { config }
    }
}

impl NodeBuilder {
    /// The address on which the node listens, as `ip:port`, for both UDP and TCP. Of a range of ports, such as
    /// `127.0.0.1:7946-7955`, it takes the first that is free, and adds it to its name: so processes with the same
    /// settings run beside each other.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.config.listen = address.into();
        self
    }

    /// The address at which peers reach this node, when it is another than the one on which it listens: an `ip:port`,
    /// or an IP address alone when the port is the same.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.config.advertise = Some(address.into());
        self
    }

    /// Nodes through which this node finds the cluster, as `host:port` or with a range of ports, `host:7946-7955`.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.config.seeds = seeds.into_iter().map(Into::into).collect();
        self
    }

    /// The cluster's name. Nodes of different clusters refuse each other.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.config.cluster = name.into();
        self
    }

    /// The keys that a process needs to take part: the first seals what this node sends, and each opens what comes.
    pub fn keys(mut self, keys: impl IntoIterator<Item = Key>) -> Self {
        self.config.keys = keys.into_iter().collect();
        self
    }

    /// The `ip:port` at which the node answers HTTP: `/health`, `/ready`, `/metrics`, `/members` and `/stats`. Of a
    /// range of ports it takes the first that is free. It must be of this machine alone, unless the
    /// [configuration](Config::http_token) has a token.
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.config.http = Some(address.into());
        self
    }

    /// How long the node looks for a first seed before it goes on alone.
    pub fn join_timeout(mut self, timeout: Duration) -> Self {
        self.config.join_timeout = timeout;
        self
    }

    /// Whether the start fails when no seed answers, instead of going on alone.
    pub fn require_join(mut self, require: bool) -> Self {
        self.config.require_join = require;
        self
    }

    /// How long peers keep the hidden rows of a silent node before they drop them.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.config.grace = grace;
        self
    }

    /// The nodes that must agree before a key's home carries commands out. Set the same on all nodes.
    pub fn home_requires(mut self, requires: HomeRequires) -> Self {
        self.config.home_requires = requires;
        self
    }

    /// The nodes of which more than half must agree where [`home_requires`](Self::home_requires) is `Majority`,
    /// whatever other nodes come and go.
    pub fn voters(mut self, voters: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.config.voters = voters.into_iter().map(Into::into).collect();
        self
    }

    /// All settings at once, for those that have no method here. Replaces what was set before; only the name stays when
    /// `config` has none.
    pub fn config(mut self, config: Config) -> Self {
        let name = config.name.clone().or(self.config.name.take());
        self.config = Config { name, ..config };
        self
    }

    /// Starts the node on a thread of its own. Returns when the node listens and has asked its seeds once;
    /// [`Node::ready`] then waits until it has caught up with the cluster.
    ///
    /// # Errors
    /// [`NodeError`]. After an error, or when the future is dropped, nothing is left running.
    pub async fn start(self) -> Result<Node, NodeError> {
        self.config.check_in_cluster()?;
        let config = self.config.cluster_config()?;
        let limits = self.config.presence_limits();
        let outside = Outside {
            is_exposed: !config.listen.ip().is_loopback() || !config.advertise.ip().is_loopback(),
            keyring: config.keyring.as_ref().map(Arc::downgrade),
            keys_file: self.config.keys_file.clone(),
            #[cfg(feature = "http")]
            http: self.config.http_addrs()?,
            #[cfg(feature = "http")]
            http_token: self.config.http_token.clone(),
        };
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

/// What a node has to do with besides its cluster. Simulated ones have none of it.
struct Outside {
    /// Whether other machines reach it.
    is_exposed: bool,
    keyring: Option<Weak<Keyring>>,
    keys_file: Option<String>,
    /// HTTP is answered at the first of these that is free, if there are any.
    #[cfg(feature = "http")]
    http: Vec<SocketAddr>,
    #[cfg(feature = "http")]
    http_token: Option<String>,
}

impl Outside {
    /// The node `me` listens.
    fn attend(&self, me: &Member) {
        if self.is_exposed {
            self.warn_of_strangers(me);
        }
        if let (Some(file), Some(keyring)) = (&self.keys_file, &self.keyring) {
            tokio::task::spawn_local(follow(me.node.clone(), file.clone(), Weak::clone(keyring)));
        }
    }

    /// Says so when others than the owner of the cluster can take part.
    fn warn_of_strangers(&self, me: &Member) {
        match self.keyring.as_ref().and_then(Weak::upgrade).map(|keyring| keyring.mode()) {
            None => warn!(
                node = %me.node,
                "this node has no key, so everybody who reaches {} can join, read and write everything; set `keys` (`headcount keygen` makes one)",
                me.addr
            ),
            Some(KeyMode::Accept | KeyMode::Send) => warn!(
                node = %me.node,
                "this node takes part with those who have no key too, because of its `key_mode`; leave that out as soon as all nodes have the key"
            ),
            Some(KeyMode::Require) => {}
        }
    }

    /// Answers HTTP as long as what is returned lives.
    #[cfg(feature = "http")]
    async fn open(self, runner: &Runner) -> Result<Option<tokio::task::JoinSet<()>>, NodeError> {
        let Some(addr) = self.http.first().copied() else { return Ok(None) };
        let others = match &self.http[1..] {
            [] => String::new(),
            [.., last] => format!(", and as little at the ports up to {}", last.port()),
        };
        let opened = crate::http::open(runner.handle(), &self.http, self.http_token).await;
        opened.map(Some).map_err(|reason| NodeError::Http { addr, reason: format!("{reason}{others}") })
    }

    /// No setting asks for it then.
    #[cfg(not(feature = "http"))]
    #[allow(clippy::unused_self)] // it stands where the other does
    fn open(self, _: &Runner) -> std::future::Ready<Result<Option<()>, NodeError>> {
        std::future::ready(Ok(None))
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
    let me = cluster.me();
    if let Some(outside) = &outside {
        outside.attend(&me);
    }
    let clock = cluster.clock();
    let state = State::clustered(&me, limits, clock.now(), rng_seed);
    let shared = Shared::attended(state, clock);
    let (tell, told) = mpsc::unbounded_channel();
    let limits = shared.read(|state, _| state.limits().clone());
    let exchange = Exchange::new(me.node.clone(), limits, Arc::new(Links(Arc::clone(&shared))));
    let hearing = Arc::clone(&exchange);
    PresenceActor::new(Arc::clone(&shared), events, tell, move |arrival| hearing.hear(arrival)).start();
    shared.wake();
    // An actor that is dropped before its first turn would begin as it is dropped, when the timers have gone.
    tokio::task::yield_now().await;
    let (orders, ordered) = mpsc::channel(1);
    let (ready, is_ready) = watch::channel(None);
    let (stopped, is_stopped) = watch::channel(None);
    let view = Arc::new(View {
        me: Mutex::new(me.clone()),
        members: Mutex::new(vec![(me, MemberState::Up)]),
        cluster: Mutex::new(cluster.stats()),
        details: Mutex::default(),
        events: broadcast::Sender::new(MEMBER_EVENTS),
    });
    let node = Node {
        shared: Arc::clone(&shared),
        exchange: Arc::clone(&exchange),
        namespaces: Arc::default(),
        view: Arc::clone(&view),
        orders,
        ready: is_ready,
        stopped: is_stopped,
        runtime: tokio::runtime::Handle::current(),
    };
    let runner = {
        let (shared, exchange) = (Arc::clone(&shared), Arc::clone(&exchange));
        Runner { cluster, view, ready, stopped, shared, exchange, clients: None }
    };
    #[cfg(feature = "http")]
    let _answering = crate::http::answer_others(runner.handle(), Arc::clone(&exchange));
    #[cfg(feature = "metrics")]
    let _telling = crate::figures::facade::tell(runner.handle());
    let door = match outside {
        Some(outside) => outside.open(&runner).await,
        None => Ok(None),
    };
    match door {
        Ok(_door) => {
            if started.send(Ok(node)).is_ok() {
                runner.follow(told, ordered, gossip_interval).await;
            }
        }
        Err(error) => drop(started.send(Err(error))),
    }
    exchange.close();
    shared.write(|state, _| state.close());
}

/// What the node's thread does while the node runs.
struct Runner {
    cluster: Cluster,
    view: Arc<View>,
    ready: watch::Sender<Option<ReadyBy>>,
    stopped: watch::Sender<Option<StopReason>>,
    shared: Arc<Shared>,
    exchange: Arc<Exchange>,
    /// From when the node is ready.
    clients: Option<ServedClients>,
}

impl Runner {
    async fn follow(
        mut self,
        mut told: mpsc::UnboundedReceiver<PresenceEvent>,
        mut ordered: mpsc::Receiver<Order>,
        gossip_interval: Duration,
    ) {
        let mut refresh = tokio::time::interval(gossip_interval);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                order = ordered.recv() => {
                    match order {
                        Some(Order::Leave(report)) => drop(report.send(self.leave().await)),
                        Some(Order::Stop) | None => {}
                    }
                    return;
                }
                event = told.recv() => {
                    let Some(event) = event else { return };
                    if let Some(reason) = self.note(event) {
                        self.stopped.send_replace(Some(reason));
                        return;
                    }
                }
                _ = refresh.tick() => {
                    *self.view.cluster.lock() = self.cluster.stats();
                    *self.view.details.lock() = self.cluster.details();
                }
            }
        }
    }

    /// Takes note of an event of the actor. Returns the reason when the node must stop.
    fn note(&mut self, event: PresenceEvent) -> Option<StopReason> {
        match event {
            PresenceEvent::Ready(by) => {
                self.ready.send_replace(Some(by));
                self.serve_clients();
            }
            PresenceEvent::Member { member, state, reason } => self.view.note_member(member, state, reason),
            PresenceEvent::DeclareGone(origin, reason) => self.cluster.declare_gone(origin, reason),
            PresenceEvent::Reincarnated(me) => self.view.note_me(me),
            PresenceEvent::Superseded(by) => return Some(StopReason::Superseded { by }),
        }
        None
    }

    /// A node without the cluster's data cannot answer for the cluster, so clients are let in from here on.
    fn serve_clients(&mut self) {
        if self.clients.is_none() {
            let relay = Relay::new(self.cluster.me().node, ClusterPresence::new(&self.shared), &self.exchange);
            self.clients = Some(ServedClients::serve(self.cluster.clients(), relay, self.handle()));
        }
    }

    /// A handle that does not keep the node running, and cannot end it.
    fn handle(&self) -> Node {
        Node {
            shared: Arc::clone(&self.shared),
            exchange: Arc::clone(&self.exchange),
            namespaces: Arc::default(),
            view: Arc::clone(&self.view),
            orders: mpsc::channel(1).0,
            ready: self.ready.subscribe(),
            stopped: self.stopped.subscribe(),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    async fn leave(mut self) -> LeaveReport {
        let flushed_by = Instant::now() + LEAVE_DEADLINE / 2;
        if let Some(clients) = self.clients.take() {
            clients.part().await;
        }
        self.exchange.close();
        self.shared.write(|state, _| state.close());
        while !self.shared.read(|state, _| state.is_flushed()) && Instant::now() < flushed_by {
            tokio::time::sleep(FLUSH_INTERVAL).await;
        }
        let parting = self.cluster.leave(LEAVE_DEADLINE / 2).await;
        let unheard_writes = self.shared.read(|state, _| state.unheard());
        LeaveReport { confirmed: parting.confirmed, unconfirmed: parting.unconfirmed, unheard_writes }
    }
}

impl View {
    fn note_member(&self, member: Member, state: MemberState, reason: Option<GoneReason>) {
        let mut members = self.members.lock();
        members.retain(|(known, _)| *known != member);
        if state != MemberState::Gone {
            members.push((member.clone(), state));
            members[1..].sort_by(|a, b| a.0.cmp(&b.0));
        }
        drop(members);
        // Nobody has to listen.
        let _ = self.events.send(MemberEvent { member, state, reason });
    }

    fn note_me(&self, me: Member) {
        *self.me.lock() = me.clone();
        self.members.lock()[0].0 = me;
    }
}

/// How a graceful leave went.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaveReport {
    /// The peers that confirmed the goodbye, sorted. They have dropped what this node owned.
    pub confirmed: Vec<NodeId>,
    /// The members that did not confirm it, sorted. They learn it by gossip, or when the grace time is over.
    pub unconfirmed: Vec<NodeId>,
    /// How many of this node's last writes no other node had confirmed when the goodbye began. A peer that confirmed
    /// the goodbye may have them.
    pub unheard_writes: u64,
}

impl fmt::Display for LeaveReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { confirmed, unconfirmed, unheard_writes } = self;
        write!(f, "left; {} of {} members confirmed", confirmed.len(), confirmed.len() + unconfirmed.len())?;
        if let Some(first) = unconfirmed.first() {
            write!(f, "; not confirmed: {first}")?;
        }
        unconfirmed.iter().skip(1).try_for_each(|node| write!(f, ", {node}"))?;
        if confirmed.is_empty() && !unconfirmed.is_empty() && *unheard_writes > 0 {
            write!(
                f,
                "; the last writes of this node ({unheard_writes}) may be lost: no other node has confirmed them"
            )?;
        }
        Ok(())
    }
}

/// The members of the cluster as they are now, and a stream of their changes. The stream ends with the node.
///
/// A reader that falls more than a thousand events behind misses the oldest; [`current`](Self::current) is always
/// right.
pub struct Members {
    view: Arc<View>,
    events: BoxStream<'static, MemberEvent>,
}

impl Members {
    /// The next change; `None` when the node has ended. Safe to cancel: a dropped future takes no event along.
    pub async fn recv(&mut self) -> Option<MemberEvent> {
        self.next().await
    }

    /// The members that are Up or Down: this node first, then the others by name.
    pub fn current(&self) -> Vec<(Member, MemberState)> {
        self.view.members.lock().clone()
    }
}

impl Stream for Members {
    type Item = MemberEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<MemberEvent>> {
        self.events.poll_next_unpin(context)
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Members").field("current", &self.current()).finish_non_exhaustive()
    }
}

/// A change of a member's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEvent {
    /// The member.
    pub member: Member,
    /// Its state from now on.
    pub state: MemberState,
    /// The reason, when it is Gone.
    pub reason: Option<GoneReason>,
}

/// How a node became ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ready {
    /// From a peer, as the first node, or alone.
    pub how: ReadyBy,
}

impl fmt::Display for Ready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.how.fmt(f)
    }
}

/// Why a node stopped by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// Another live process has taken this node's name.
    Superseded {
        /// The process that has it.
        by: Member,
    },
    /// The node's thread ended without a known reason.
    Failed,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Superseded { by } => write!(
                f,
                "another live process has the name {}: it runs at {} (incarnation {}); give one of the two another name. Writes \
                 that this node had not yet sent to other nodes are lost",
                by.node, by.addr, by.incarnation
            ),
            Self::Failed => f.write_str("the node's thread has ended; its log says why"),
        }
    }
}

/// Why a node could not start, or no longer runs.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node could not join the cluster, or could not listen.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The backend, for example a Redis, refuses the node or cannot be reached.
    #[cfg(feature = "redis")]
    #[error("{0}")]
    Backend(#[from] headcount_presence::Error),
    /// The node could not answer HTTP at its address.
    #[error("`http` is {addr}, where this node cannot listen: {reason}; another process may have the port")]
    Http {
        /// The address.
        addr: SocketAddr,
        /// What the system says.
        reason: String,
    },
    /// The system could not start a thread or an event loop for the node.
    #[error("the node's thread could not be started: {0}")]
    Thread(String),
    /// The node has stopped.
    #[error("the node has stopped: {0}")]
    Stopped(StopReason),
}

/// A node's counters and gauges.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
pub struct NodeStats {
    /// Of its data and topics.
    pub presence: Stats,
    /// Of its membership and links.
    pub cluster: ClusterStats,
}

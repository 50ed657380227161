//! Starting, operating and stopping a node.
//!
//! A [`NodeBuilder`] starts a [`Node`], or an [`AnyNode`] if a setting chooses between a cluster
//! and Redis. The node runs on its own thread, and a [`Node`] is only a handle. Dropping the last
//! clone flushes the node's writes and stops it, which its peers see as a crash; [`Node::leave`]
//! leaves the cluster gracefully.
//!
//! [`NodeStats`] has a node's metrics, and a [`RemoteConsole`] sends it an operator's commands from
//! another process.

mod builder;
mod control;
mod identity;
mod lifecycle_results;
mod members;
#[cfg(feature = "resp")]
mod resp;
mod save;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Addr;
use headcount_cluster::platform::executor;
use headcount_cluster::platform::sync_stream::SyncStream;
use headcount_cluster::primitives::limits::MAX_CLIENTS;
use headcount_cluster::{Member, MemberDetails, NodeId, WallMs};
use headcount_game::actors::durable_rooms::DurableRooms;
use headcount_game::actors::{Actors, Hosted, Matchmaking};
use headcount_game::leaderboard::Leaderboard;
use headcount_game::services::NodeServices;
use headcount_locks::Lock;
use headcount_presence::actor::{ActorHandle, PresenceActor};
use headcount_presence::api::handle::Shared;
use headcount_presence::api::json::Codec;
use headcount_presence::internal::{Condition, Health, Symptom};
use headcount_presence::protocol::StartupWait;
use headcount_presence::{Error, ImmediatePresence};
use headcount_rooms::Application;
use headcount_rooms::rooms::{DirectoryStore, Namespaces, Rooms, RoomsError};
use headcount_rosters::{Roster, RosterServices, Rosters};
use headcount_rpc::client::budget::ClientBudget;
use headcount_rpc::{Dispatcher, Requests};
use tokio::runtime::Handle;
use tokio::sync::{broadcast, watch};

pub use self::builder::NodeBuilder;
pub(crate) use self::control::{Control, DROP_TIMEOUT, NodeCommand, StopReporter};
pub use self::identity::MergeError;
pub use self::lifecycle_results::{
    DataOutcome, LeaveReport, NodeError, Ready, SaveError, StopReason,
};
pub(crate) use self::members::MembershipCache;
pub use self::members::{MemberEvent, Members};
use crate::any_presence::AnyPresence;
use crate::channel::Channel;
use crate::config::Config;
use crate::data::{Counter, Hash, Key, Set};
use crate::history::History;
use crate::persistence::{DiskHandle, SyncTimes};

#[doc(inline)]
pub use headcount_cluster::{
    ClusterId, ClusterStats, StartError, counters::RefusalCounts, link::handshake::Refusal,
};
#[doc(inline)]
pub use headcount_presence::{ForgetError, ReadyBy, Stats};
#[doc(inline)]
pub use headcount_rpc::client::ClientError;

pub use crate::any_node::AnyNode;
#[doc(inline)]
pub use crate::persistence::DiskError;
#[doc(inline)]
pub use crate::server::admin::console::remote::RemoteConsole;
#[cfg(feature = "http")]
pub use crate::server::http::LastWarnings;

use headcount_presence::ClusterPresence;

/// The time limit of a graceful leave: half for flushing unacknowledged writes, half for notifying
/// the peers.
pub const LEAVE_DEADLINE: Duration = Duration::from_secs(10);

/// The part of the first half of a graceful leave that is spent draining clients, pending calls and
/// requests.
pub const FINISH_DEADLINE: Duration = Duration::from_secs(2);

/// How often a leaving node checks whether its peers have all its writes.
pub const FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// A running node. Clones are handles to the same node, which stops when the last one is dropped.
///
/// That drop blocks for at most a second, until the peers and the data file have this node's writes.
/// The last node of a cluster on loopback also saves the data, however long that takes. The peers
/// still see a crash, so a server should [`leave`](Self::leave). In a simulation, a drop is a
/// [`kill`](Self::kill).
///
/// All its futures except that of [`leave`](Self::leave) only wait, so they are cancel safe.
///
/// # Examples
/// Each server process starts one node. Here, two of them form a cluster in one process:
///
/// ```
/// use headcount::{Node, Presence};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// # std::env::set_current_dir(&directory)?;
/// let seeds = ["127.0.0.1:7811", "127.0.0.1:7812"]; // the same on every node
/// let start = |name, address| Node::builder(name).listen(address).seeds(seeds).start();
/// let first = start("game-1", seeds[0]).await?;
/// let second = start("game-2", seeds[1]).await?;
/// second.ready().await?;
/// second.presence().sadd("lobby", "alice").await?;
///
/// first.leave().await;
/// let first = start("game-1", seeds[0]).await?;
/// first.ready().await?; // it has loaded the cluster's data
/// assert_eq!(first.presence().smembers("lobby").await?, ["alice"]);
///
/// second.leave().await;
/// first.leave().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Node {
    pub(crate) shared: Arc<Shared>,
    pub(crate) actor: Arc<ActorHandle>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) namespaces: Arc<Namespaces>,
    pub(crate) services: Arc<NodeServices>,
    pub(crate) codec: Arc<Codec>,
    pub(crate) rosters: Arc<RosterServices>,
    pub(crate) client_budget: Arc<ClientBudget>,
    pub(crate) member_cache: Arc<MembershipCache>,
    #[cfg(feature = "resp")]
    pub(crate) resp: Arc<headcount_resp::ServerHandle>,
    pub(crate) disk: Option<DiskHandle>,
    /// `None` without a real disk.
    pub(crate) sync_times: Option<Arc<SyncTimes>>,
    #[cfg_attr(not(any(feature = "http", feature = "metrics")), allow(dead_code))]
    pub(crate) cluster_name: Arc<str>,
    #[cfg_attr(not(any(feature = "http", feature = "metrics")), allow(dead_code))]
    pub(crate) started_at: WallMs,
    pub(crate) control: Arc<Control>,
    pub(crate) ready: watch::Receiver<Option<ReadyBy>>,
    pub(crate) stopped: watch::Receiver<Option<StopReason>>,
    pub(crate) runtime: Handle,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("me", &self.me())
            .finish_non_exhaustive()
    }
}

impl Node {
    /// Returns a builder for a node with this name and default settings.
    pub fn builder(name: impl Into<String>) -> NodeBuilder {
        NodeBuilder {
            config: Config {
                name: Some(name.into()),
                ..Config::default()
            },
        }
    }

    /// Returns a handle to the players in a topic, such as a lobby or a room, each with metadata of
    /// type `M`.
    pub fn roster<M>(&self, name: impl AsRef<str>) -> Roster<M> {
        self.roster_on(&self.presence().into(), name.as_ref())
    }

    /// Returns a handle to the occupied rosters whose names begin with a prefix, such as all parties, each with
    /// [info](Roster::set_info) of type `I`.
    pub fn rosters<I>(&self, prefix: impl AsRef<str>) -> Rosters<I> {
        Rosters::with_prefix_of(self.roster(prefix))
    }

    pub(crate) fn roster_on<M>(&self, presence: &AnyPresence, name: &str) -> Roster<M> {
        if presence.is_simulated() {
            (self.rosters).simulated_roster(&self.codec, name, presence.has_simulated_outages())
        } else {
            self.rosters.roster(&self.codec, name)
        }
    }

    /// Returns a handle to a pub/sub topic with messages of type `T`.
    pub fn channel<T>(&self, name: impl AsRef<str>) -> Channel<T> {
        Channel::new(self.presence().into(), &self.codec, name.as_ref())
    }

    /// Returns a handle to a [topic that keeps its last messages](crate::history) of type `T`.
    pub fn history<T>(&self, name: impl AsRef<str>) -> History<T> {
        History::new(self.presence().into(), &self.codec, name.as_ref())
    }

    /// Returns a handle to a [shared set with members of type `T`](crate::data).
    pub fn set<T>(&self, name: impl AsRef<str>) -> Set<T> {
        Set::new(self.data_key(name.as_ref()))
    }

    /// Returns a handle to a [shared hash with fields of type `K` and values of type `V`](crate::data).
    pub fn hash<K, V>(&self, name: impl AsRef<str>) -> Hash<K, V> {
        Hash::new(self.data_key(name.as_ref()))
    }

    /// Returns a handle to a [shared counter](crate::data).
    pub fn counter(&self, name: impl AsRef<str>) -> Counter {
        Counter(self.data_key(name.as_ref()))
    }

    fn data_key(&self, name: &str) -> Key {
        Key::new(self.presence().into(), &self.codec, name)
    }

    /// Returns a handle to the data and pub/sub topics. It is cheap to clone and can be used from
    /// any thread.
    pub fn presence(&self) -> ClusterPresence {
        ClusterPresence::new(&self.shared)
    }

    /// Returns the address of the actor that owns this node's state, for the messages in
    /// [`service`](crate::service). It works on any thread, and does not keep the node running.
    ///
    /// Messages start in the order of their arrival, and later ones overtake one that waits, such as
    /// an atomic command. A blocked pop is cancelled if the future of its `send` is dropped. For
    /// strict order, an owner or acknowledgements, use a
    /// [`PresenceService`](crate::service::PresenceService). [`presence`](Self::presence) is faster
    /// than either, because its calls need no mailbox.
    ///
    /// The actor alternates between these messages and its other work, so a flood stops neither
    /// replication nor a leave. But `do_send` queues without limit and hides errors, so use `send`
    /// where a client sets the pace. A [`leave`](Self::leave) first executes the messages that
    /// were sent before it, for up to 1.5 s. Then it logs a warning, writes fail with
    /// [`Error::Closed`], and finally `send` itself does.
    ///
    /// # Examples
    /// ```
    /// use headcount::service::Track;
    /// use headcount::{Command, Node, Reply};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// node.ready().await?;
    /// let actor = node.presence_actor();
    /// let _alice = actor.send(Track::new("room:1", "alice", "")).await??;
    /// let add = Command::Sadd { key: "rooms".into(), members: vec!["room:1".into()] };
    /// assert_eq!(actor.send(add).await??, Reply::Integer(1));
    /// # Ok(())
    /// # }
    /// ```
    pub fn presence_actor(&self) -> Addr<PresenceActor> {
        self.actor.address.clone()
    }

    /// Returns a synchronous handle to the same data and topics, for a game loop. Its calls never
    /// wait for the network.
    pub fn immediate(&self) -> ImmediatePresence {
        ImmediatePresence::new(self.presence())
    }

    /// Returns a handle for sending requests to other nodes and serving theirs. It is cheap to
    /// clone and can be used from any thread.
    pub fn requests(&self) -> Requests {
        Requests::new(&self.dispatcher)
    }

    /// Opens the rooms of a namespace, such as `"/"`, for grouping sockets on any node and sending
    /// packets to them.
    ///
    /// # Errors
    /// [`RoomsError::BadName`], [`RoomsError::Serve`].
    pub async fn rooms(&self, namespace: impl AsRef<str>) -> Result<Rooms, RoomsError> {
        self.open_rooms(Application::default(), namespace.as_ref())
            .await
    }

    /// Like [`rooms`](Self::rooms), for one of several applications in this cluster. Applications
    /// have separate sockets and rooms. The default one is `"socket.io"`, and a Socket.IO server in
    /// Node.js belongs to the one that its adapter's option `key` names.
    ///
    /// # Errors
    /// [`RoomsError::BadName`], [`RoomsError::Serve`].
    pub async fn application_rooms(
        &self,
        application: impl AsRef<str>,
        namespace: impl AsRef<str>,
    ) -> Result<Rooms, RoomsError> {
        self.open_rooms(Application::new(application.as_ref()), namespace.as_ref())
            .await
    }

    async fn open_rooms(
        &self,
        application: Application,
        namespace: &str,
    ) -> Result<Rooms, RoomsError> {
        let store = DirectoryStore::Cluster(self.presence());
        let me = self.me().node;
        let opening = self
            .namespaces
            .open(&application, namespace, me, store, &self.dispatcher);
        self.with_own_tasks(Box::pin(opening)).await
    }

    /// Keeps the tasks that `opening` starts off the caller's runtime, which may stop or idle
    /// while the node runs.
    async fn with_own_tasks<F: Future>(&self, opening: F) -> F::Output {
        let is_own = Handle::try_current().is_ok_and(|it| it.id() == self.runtime.id());
        if is_own || self.services.is_simulated() {
            opening.await
        } else {
            executor::with_background(opening).await
        }
    }

    /// Returns the adapter state that `socketioxide` servers need to reach each other's clients.
    /// See [`HeadcountAdapter`](crate::HeadcountAdapter).
    #[cfg(feature = "socketioxide")]
    pub fn socketio(&self) -> crate::rooms::SocketIoState {
        crate::rooms::SocketIoState::new(&self.dispatcher)
    }

    /// Returns this node as a member, with its current incarnation.
    pub fn me(&self) -> Member {
        self.member_cache.members.lock()[0].0.clone()
    }

    /// Returns the current members of the cluster and a stream of subsequent membership changes.
    pub fn members(&self) -> Members {
        let listening = (self.member_cache.events.subscribe(), self.stopped.clone());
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
        Members {
            cache: Arc::clone(&self.member_cache),
            events: SyncStream::new(events),
        }
    }

    /// Returns the peers to which this node has a link, sorted by name. A peer that is Up according
    /// to gossip may not be linked yet, or may have lost its link.
    #[doc(alias = "connected_peers")]
    pub fn linked(&self) -> Vec<Member> {
        let linked = self.shared.read(|state, _| state.linked_peers());
        let members = self.member_cache.members.lock().clone();
        members
            .into_iter()
            .map(|(member, _)| member)
            .filter(|member| linked.contains(&member.origin()))
            .collect()
    }

    /// Waits until this node has loaded all data that the cluster had when it joined, or has found
    /// that it is the first node. With a [`cluster_size`](NodeBuilder::cluster_size), it also waits
    /// until more than half of that many nodes have joined. From then on, the other nodes' calls
    /// that wait for all nodes include this one.
    ///
    /// # Errors
    /// [`NodeError::Stopped`] if the node stops before it is ready.
    pub async fn ready(&self) -> Result<Ready, NodeError> {
        let mut ready = self.ready.clone();
        let how = ready
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|how| how.clone());
        match how {
            Some(how) => Ok(Ready { how }),
            None => Err(NodeError::Stopped(self.stopped().await)),
        }
    }

    /// Leaves the cluster gracefully, within ten seconds.
    ///
    /// The node first redirects its clients to other nodes and completes pending calls and
    /// requests, for at most two seconds. It then rejects commands and ends blocked pops, sends its
    /// peers the writes that they have not acknowledged, and hands over its leadership and its
    /// vote. Next it notifies its peers, which immediately remove its ephemeral entries. With a
    /// `data_dir`, it finally brings its data file up to date.
    ///
    /// A node that has published or written before it was ready first waits for that, for up to four of
    /// those seconds.
    ///
    /// A node that hosts actors hands them over first, which takes up to four more seconds with the
    /// default [handover timeout](Actors::handover_timeout).
    ///
    /// A node that has the only copy of the data waits, for up to seven of the ten seconds, until a
    /// node that is joining has loaded it. Without such a successor or a `data_dir`, a node on
    /// loopback [saves the data](Config::save_on_leave) for the next start. On a network address the
    /// data is lost, which [`LeaveReport::check`] turns into an error.
    ///
    /// Dropping the future after its first poll does not cancel the leave.
    pub async fn leave(self) -> LeaveReport {
        self.control.leave().await
    }

    /// Stops the node immediately, as in a crash. It does not notify its peers, flush its writes or
    /// save the data.
    pub fn kill(self) {
        self.control.kill();
    }

    /// Does what dropping the last handle does.
    #[doc(hidden)] // for the npm package
    pub fn flush_and_stop(&self) {
        self.control.flush_and_stop();
    }

    /// Waits until the node stops by itself, and returns the reason.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.stopped.clone();
        let reason = stopped
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|reason| reason.clone());
        reason.unwrap_or(StopReason::Failed)
    }

    /// Whether the node has loaded all data that the cluster had when it joined.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.borrow().is_some()
    }

    /// Whether the node can serve, and what is wrong with it.
    pub(crate) fn health(&self) -> Health {
        let (is_ready, is_leaving) = (self.is_ready(), self.services.is_leaving());
        let mut health = self
            .shared
            .read(|state, _| state.health(is_ready, is_leaving));
        health
            .conditions
            .extend(self.symptoms().iter().map(|it| it.condition));
        health.conditions.sort();
        health.conditions.dedup();
        health
    }

    /// The conditions of its disk and its listeners.
    pub(crate) fn symptoms(&self) -> Vec<Symptom> {
        let mut symptoms = Vec::from_iter(self.sync_times.as_ref().and_then(|it| it.symptom()));
        if self.member_cache.cluster.lock().clients >= MAX_CLIENTS {
            symptoms.push(Condition::RefusingClients.because(format!(
                "the cluster port has reached its limit of {MAX_CLIENTS} emitters and consoles"
            )));
        }
        symptoms.extend(self.member_cache.identity.lock().symptoms());
        #[cfg(feature = "resp")]
        symptoms.extend(self.resp.symptoms());
        symptoms
    }

    /// The primary, unless this node cannot use one.
    pub(crate) fn primary(&self) -> Option<NodeId> {
        let primary = self
            .shared
            .read(|state, _| state.primary().filter(|_| !state.lacks_majority()).cloned());
        primary.filter(|_| self.health().outage().is_none())
    }

    /// The runtime of the node's own thread. Tasks on it receive messages without a thread switch,
    /// but block the node while they run.
    #[doc(hidden)] // for the npm package
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns the node's counters and gauges. Those of the cluster layer are at most one gossip
    /// interval old.
    pub fn stats(&self) -> NodeStats {
        let mut presence = self.shared.read(|state, _| state.stats());
        presence.client_memory_bytes = self.client_budget.used();
        presence.client_evictions = self.client_budget.evictions();
        presence.actors = self.services.actor_count.load(Ordering::Relaxed);
        presence.actor_saved_bytes = self.services.snapshot_bytes.load(Ordering::Relaxed);
        (presence.actor_copies, presence.actor_copy_bytes) = self.services.copies.size();
        #[cfg(feature = "resp")]
        self.resp.add_to_stats(&mut presence);
        NodeStats {
            presence,
            cluster: self.member_cache.cluster.lock().clone(),
        }
    }

    /// Returns a hash of all replicated data, including hidden entries, for checking whether two
    /// nodes hold the same data. Reads every entry.
    pub fn digest(&self) -> u64 {
        self.shared.read(|state, _| state.digest())
    }

    /// Returns a handle to the actors of one kind across the cluster. `kind` is the name under
    /// which all nodes register the actor type.
    pub fn actors<A: Hosted>(&self, kind: impl AsRef<str>) -> Actors<A> {
        Actors::new(&self.services, kind.as_ref())
    }

    /// Returns the matchmaking of one kind of match, which needs no actor type: its queues, its
    /// players' status, and its game servers.
    pub fn matchmaking(&self, kind: impl AsRef<str>) -> Matchmaking {
        Matchmaking::new(&self.services, kind.as_ref())
    }

    /// Returns a handle to the durable Colyseus rooms with this name. The node must be ready.
    #[doc(hidden)] // for the npm package
    pub fn durable_rooms(&self, name: &str) -> DurableRooms {
        DurableRooms::new(&self.services, name)
    }

    /// Opens a leaderboard over the hash at `key`. The first call sorts all fields of the hash, so
    /// keep the result.
    ///
    /// # Errors
    /// [`Error::WrongType`], and the errors of [`watch`](headcount_presence::Watching::watch).
    #[doc(alias = "ranking")]
    pub async fn leaderboard(&self, key: impl AsRef<str>) -> Result<Leaderboard, Error> {
        let opening = Leaderboard::open(&self.services, key.as_ref());
        self.with_own_tasks(Box::pin(opening)).await
    }

    /// Acquires a cluster-wide lock, waiting until it is available. The lock is released when it is
    /// dropped or when this node is gone. Waiters on all nodes acquire it in the order of their
    /// calls. Dropping the future gives up the caller's place in the queue.
    ///
    /// Calls that are less than a network delay apart may be served in either order. A waiter is
    /// skipped while its node is Down, responds late or cannot reach all other nodes.
    ///
    /// If the future is not polled within 500 ms of its turn, the lock passes to the next waiter. The
    /// call resumes at its next poll, and each missed turn doubles that time.
    ///
    /// # Errors
    /// [`Error::Closed`], [`Error::TooLarge`], [`Error::OutOfMemory`].
    pub async fn lock(&self, name: impl AsRef<str>) -> Result<Lock, Error> {
        Lock::acquire(&self.services.leases, name.as_ref()).await
    }

    /// Like [`lock`](Self::lock), but returns `None` if another caller holds the lock, is waiting
    /// for it, or has only just dropped it. Waiters that `lock` would skip do not count.
    ///
    /// # Errors
    /// The errors of [`set_nx`](headcount_presence::Presence::set_nx). After an error, the caller
    /// does not hold the lock.
    pub async fn try_lock(&self, name: impl AsRef<str>) -> Result<Option<Lock>, Error> {
        Lock::try_acquire(&self.services.leases, name.as_ref()).await
    }

    /// Returns details of every other member that is Up or Down, sorted by name. They are at most
    /// one gossip interval old.
    pub fn member_details(&self) -> Vec<MemberDetails> {
        let others = self
            .member_cache
            .members
            .lock()
            .iter()
            .skip(1)
            .cloned()
            .collect::<Vec<_>>();
        let details = self.member_cache.details.lock();
        let known = |member: &Member, state| {
            let index = details.binary_search_by(|it| it.member.node.cmp(&member.node));
            let found = &details[index.ok()?];
            (found.member == *member && found.state == state).then(|| found.clone())
        };
        let details = |(member, state): (_, _)| {
            known(&member, state).unwrap_or_else(|| MemberDetails::new(member, state))
        };
        others.into_iter().map(details).collect()
    }

    /// Returns the leader, which executes the atomic commands. `None` if this node cannot reach one.
    pub fn leader(&self) -> Option<NodeId> {
        self.voters()?.leader
    }

    /// The leader and the voters.
    pub(crate) fn voters(&self) -> Option<headcount_presence::internal::Voters> {
        self.shared.read(|state, _| state.voters())
    }

    /// Returns the voters that have timed out. They count towards the majority until they return,
    /// another node takes their place, or [`forget`](Self::forget) removes them.
    pub fn timed_out(&self) -> Vec<NodeId> {
        self.shared.read(|state, _| state.timed_out_nodes())
    }

    /// Returns the nodes with a `data_dir` that stopped without handing over their data and have
    /// not returned. Their files may contain writes that this node lacks. [`forget`](Self::forget)
    /// removes a node from this list.
    #[doc(alias = "absent_persistent_nodes")]
    pub fn absent_disks(&self) -> Vec<NodeId> {
        self.shared.read(|state, _| state.absent_persistent_nodes())
    }

    /// Makes a node that is waiting for its seeds or for the [rest of its cluster](NodeBuilder::cluster_size)
    /// continue without the missing nodes and their data. Returns whether it was waiting.
    pub fn proceed(&self) -> bool {
        let had_waited = self.shared.proceed();
        if had_waited {
            tracing::warn!(node = %self.me().node, "this node was instructed to proceed without waiting for the \
                remaining nodes");
            self.shared.wake();
        }
        had_waited
    }

    /// Returns why this node cannot become ready without other nodes or an operator, and what to do.
    /// `None` if it is ready, or is merely loading the data.
    pub fn waiting_for(&self) -> Option<String> {
        let wait = self.startup_wait()?;
        Some(format!("this node {wait}. {}", wait.remedy()))
    }

    pub(crate) fn startup_wait(&self) -> Option<StartupWait> {
        self.shared.read(|state, _| state.startup_wait())
    }

    /// Removes a node that will not return. It no longer counts when a majority is calculated, and
    /// no node waits for its data file. All linked nodes are notified.
    ///
    /// # Errors
    /// [`ForgetError`], in which case nothing has changed.
    pub fn forget(&self, name: &str) -> Result<(), ForgetError> {
        let node = NodeId::new(name).map_err(|_| ForgetError::Unknown)?;
        let forgotten = self.shared.forget_node(&node);
        self.shared.wake();
        forgotten
    }

    /// Returns the bound TCP address on which this node serves [Redis clients](NodeBuilder::resp),
    /// if any.
    pub fn resp_address(&self) -> Option<SocketAddr> {
        #[cfg(feature = "resp")]
        return self.resp.address();
        #[cfg(not(feature = "resp"))]
        None
    }
}

/// A node's counters and gauges.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
pub struct NodeStats {
    /// Metrics for data and topics.
    pub presence: Stats,
    /// Metrics for membership and links.
    pub cluster: ClusterStats,
}

//! A node whose backend is chosen at run time, by the setting `backend`.

use headcount_presence::Error;
use headcount_rooms::{Rooms, RoomsError};
use headcount_rosters::{Roster, Rosters};
use headcount_rpc::Requests;

use crate::any_presence::AnyPresence;
use crate::channel::Channel;
use crate::config::Layers;
use crate::data::{Counter, Hash, Key, Set};
use crate::history::History;
use crate::node::{Node, NodeBuilder, NodeError, StopReason};
#[cfg(feature = "redis")]
use crate::redis_node::RedisNode;
use crate::simulation;

/// A node of a cluster or on Redis, whichever the setting `backend` says. One compiled server so runs
/// alone, in a cluster and on Redis. Clones are handles to the same node.
///
/// ```
/// use headcount::config::Layers;
/// use headcount::{AnyNode, Presence};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // Add `seeds = [..]` for a cluster, or `backend = "redis://.."` for Redis.
/// let config = Layers::new().text("headcount.toml", "listen = '127.0.0.1:0'")?.finish()?;
/// let node = AnyNode::start(config).await?;
/// node.ready().await?;
///
/// let room = node.roster::<()>("room:1");
/// let _alice = room.track("alice", &()).await?;
/// node.presence().incr("visits").await?;
/// assert_eq!(room.count().await?, 1);
/// node.leave().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct AnyNode(Backend);

#[derive(Debug, Clone)]
enum Backend {
    Cluster(Box<Node>),
    #[cfg(feature = "redis")]
    Redis(RedisNode),
}

impl AnyNode {
    /// Starts a node from a [`Config`](crate::Config) or a [`NodeBuilder`]. A cluster node without
    /// seeds runs alone.
    ///
    /// # Errors
    /// Those of [`NodeBuilder::start`]. With a Redis, those of connecting to it, or
    /// [`NodeError::Config`] if the feature `redis` is disabled.
    pub async fn start(settings: impl Into<NodeBuilder>) -> Result<Self, NodeError> {
        let builder: NodeBuilder = settings.into();
        #[cfg(feature = "redis")]
        if let Some(options) = builder.config.redis_options()? {
            return Ok(Box::pin(builder.redis(options).start()).await?.into());
        }
        Ok(Box::pin(builder.start()).await?.into())
    }

    /// Starts a node with the settings in the `HEADCOUNT_*` environment variables. Without any, it
    /// runs alone. `HEADCOUNT_LISTEN` and `HEADCOUNT_SEEDS` make it part of a cluster, and
    /// `HEADCOUNT_BACKEND` names a Redis. To combine them with other settings, use [`Layers`].
    ///
    /// In a simulation, it ignores the environment, and returns the node of the simulated machine.
    ///
    /// # Errors
    /// Those of [`start`](Self::start), and [`NodeError::Config`] for an unknown variable or a bad
    /// value.
    pub async fn from_env() -> Result<Self, NodeError> {
        let variables = std::env::vars_os().filter(|_| simulation::current().is_none());
        let config = Layers::new().environment(variables)?.finish()?;
        Self::start(config).await
    }

    /// Like [`Node::roster`].
    pub fn roster<M>(&self, name: impl AsRef<str>) -> Roster<M> {
        match &self.0 {
            Backend::Cluster(node) => node.roster_on(&self.presence(), name.as_ref()),
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.roster(name),
        }
    }

    /// Like [`Node::rosters`].
    pub fn rosters<I>(&self, prefix: impl AsRef<str>) -> Rosters<I> {
        Rosters::with_prefix_of(self.roster(prefix))
    }

    /// Like [`Node::channel`].
    pub fn channel<T>(&self, name: impl AsRef<str>) -> Channel<T> {
        match &self.0 {
            Backend::Cluster(node) => Channel::new(self.presence(), &node.codec, name.as_ref()),
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.channel(name),
        }
    }

    /// Like [`Node::history`].
    pub fn history<T>(&self, name: impl AsRef<str>) -> History<T> {
        match &self.0 {
            Backend::Cluster(node) => History::new(self.presence(), &node.codec, name.as_ref()),
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.history(name),
        }
    }

    /// Like [`Node::set`].
    pub fn set<T>(&self, name: impl AsRef<str>) -> Set<T> {
        Set::new(self.data_key(name.as_ref()))
    }

    /// Like [`Node::hash`].
    pub fn hash<K, V>(&self, name: impl AsRef<str>) -> Hash<K, V> {
        Hash::new(self.data_key(name.as_ref()))
    }

    /// Like [`Node::counter`].
    pub fn counter(&self, name: impl AsRef<str>) -> Counter {
        Counter(self.data_key(name.as_ref()))
    }

    fn data_key(&self, name: &str) -> Key {
        match &self.0 {
            Backend::Cluster(node) => Key::new(self.presence(), &node.codec, name),
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.data_key(name),
        }
    }

    /// Returns a handle to the data, pub/sub and presence tracking. Clones are cheap.
    pub fn presence(&self) -> AnyPresence {
        match &self.0 {
            Backend::Cluster(node) => AnyPresence::from(node.presence()).with_delays(true),
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.presence().into(),
        }
    }

    /// Like [`Node::requests`].
    pub fn requests(&self) -> Requests {
        match &self.0 {
            Backend::Cluster(node) => node.requests(),
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.requests(),
        }
    }

    /// Like [`Node::rooms`].
    ///
    /// # Errors
    /// [`RoomsError::BadName`], [`RoomsError::Serve`].
    pub async fn rooms(&self, namespace: impl AsRef<str>) -> Result<Rooms, RoomsError> {
        match &self.0 {
            Backend::Cluster(node) => node.rooms(namespace).await,
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.rooms(namespace).await,
        }
    }

    /// This node's name.
    pub fn name(&self) -> String {
        match &self.0 {
            Backend::Cluster(node) => node.me().node.whole().to_owned(),
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.name().to_owned(),
        }
    }

    /// The cluster node, for the features that only a cluster has. `None` on Redis.
    pub fn cluster(&self) -> Option<&Node> {
        match &self.0 {
            Backend::Cluster(node) => Some(node),
            #[cfg(feature = "redis")]
            Backend::Redis(_) => None,
        }
    }

    /// The node on Redis. `None` in a cluster.
    #[cfg(feature = "redis")]
    #[doc(hidden)] // for the npm package
    pub fn redis(&self) -> Option<&RedisNode> {
        match &self.0 {
            Backend::Cluster(_) => None,
            Backend::Redis(node) => Some(node),
        }
    }

    /// Waits until the node has the cluster's data, or holds its lease in Redis.
    ///
    /// # Errors
    /// If the node stops first.
    pub async fn ready(&self) -> Result<(), NodeError> {
        match &self.0 {
            Backend::Cluster(node) => node.ready().await.map(drop),
            #[cfg(feature = "redis")]
            Backend::Redis(node) => Ok(node.ready().await?),
        }
    }

    /// Like [`Node::stopped`]. A node on Redis keeps trying to connect and to get its lease back, so
    /// it stops only when a clone leaves or is killed.
    pub async fn stopped(&self) -> StopReason {
        match &self.0 {
            Backend::Cluster(node) => node.stopped().await,
            #[cfg(feature = "redis")]
            Backend::Redis(node) => {
                node.stopped().await;
                StopReason::Failed
            }
        }
    }

    /// Leaves gracefully, which removes this node's ephemeral entries at once.
    ///
    /// # Errors
    /// [`Error::Backend`] if Redis did not confirm that in time. [`Error::DataLost`] if this was the last
    /// node of a cluster, and [could not keep the data](Node::leave). The node has stopped either way.
    pub async fn leave(self) -> Result<(), Error> {
        match self.0 {
            Backend::Cluster(node) => node.leave().await.check()?,
            #[cfg(feature = "redis")]
            Backend::Redis(node) => node.leave().await?,
        }
        Ok(())
    }
}

impl From<Node> for AnyNode {
    fn from(node: Node) -> Self {
        Self(Backend::Cluster(Box::new(node)))
    }
}

#[cfg(feature = "redis")]
impl From<RedisNode> for AnyNode {
    fn from(node: RedisNode) -> Self {
        Self(Backend::Redis(node))
    }
}

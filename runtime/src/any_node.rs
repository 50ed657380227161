//! A node whose backend is chosen at run time, by the setting `backend`.

use headcount_presence::Error;
use headcount_rooms::{Rooms, RoomsError};
use headcount_rpc::Requests;

use crate::any_presence::AnyPresence;
use crate::node::{Node, NodeBuilder, NodeError};
#[cfg(feature = "redis")]
use crate::redis_node::RedisNode;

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
/// let presence = node.presence();
/// let _alice = presence.track("room:1", "alice", "").await?;
/// presence.publish("chat", "hello all").await?;
/// assert_eq!(presence.presence_count("room:1").await?.players, 1);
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

    /// Returns a handle to the data, pub/sub and presence tracking. Clones are cheap.
    pub fn presence(&self) -> AnyPresence {
        match &self.0 {
            Backend::Cluster(node) => node.presence().into(),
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

    /// Leaves gracefully, which removes this node's ephemeral entries at once.
    ///
    /// # Errors
    /// [`Error::Backend`] if Redis did not confirm that in time.
    pub async fn leave(self) -> Result<(), Error> {
        match self.0 {
            Backend::Cluster(node) => _ = node.leave().await,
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

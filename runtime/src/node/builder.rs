//! The node builder. It has methods for the common settings, and takes all others as a [`Config`].
//! The [`start`](crate::start) module starts the node from it.

use std::path::PathBuf;
use std::time::Duration;

use headcount_cluster::ClusterKey;
use headcount_presence::HomeRequires;

use crate::config::{Config, RespMode};

/// Configures and starts a node.
///
/// # Examples
/// Start from [`Node::builder`](crate::Node::builder), or from a [`Config`]:
///
/// ```
/// use headcount::NodeBuilder;
/// use headcount::config::Layers;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let config = Layers::new().text("headcount.toml", "name = 'game-1'")?.finish()?;
/// let node = NodeBuilder::from(config).cluster("arena").listen("127.0.0.1:0").start().await?;
/// assert_eq!(node.me().node.as_str(), "game-1");
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct NodeBuilder {
    pub(crate) config: Config,
}

impl From<Config> for NodeBuilder {
    /// Creates a builder from a complete configuration, for example one loaded from a file.
    fn from(config: Config) -> Self {
        Self { config }
    }
}

impl NodeBuilder {
    /// Sets the `ip:port` on which the node listens for both UDP and TCP. Given a port range, such
    /// as `127.0.0.1:7946-7955`, the node binds the first free port and appends it to its name, so
    /// that processes with the same settings can run on one machine.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.config.listen = address.into();
        self
    }

    /// Sets the address at which peers reach this node, if it differs from the listen address: an
    /// IP address, `auto`, an interface, a subnet or a host name, with an optional `:port`. See
    /// [`Config::advertise`].
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.config.advertise = Some(address.into());
        self
    }

    /// Sets the seeds that this node contacts to join the cluster, each as `host:port` or with a
    /// port range, such as `host:7946-7955`.
    ///
    /// Give every node the same list, even the first: a node without seeds is ready at once after a
    /// restart, before it has the cluster's data. One address is enough to join, but joining then
    /// depends on that node.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.config.seeds = seeds.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the cluster name. Nodes with different cluster names reject each other.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.config.cluster = name.into();
        self
    }

    /// Sets the cluster keys. A process needs one of them to connect. The first key encrypts
    /// outgoing traffic, and any of them can decrypt incoming traffic. A node that other machines
    /// can reach does not start without one.
    pub fn keys(mut self, keys: impl IntoIterator<Item = ClusterKey>) -> Self {
        self.config.keys = keys.into_iter().collect();
        self
    }

    /// Sets whether a node that other machines can reach needs a [key](Self::keys), as it does by
    /// default. Without one, any process that reaches it can read and delete all data.
    pub fn require_key(mut self, require: bool) -> Self {
        self.config.require_key = require;
        self
    }

    /// Sets the `ip:port` of the HTTP server, which serves `/health`, `/ready`, `/metrics`,
    /// `/members` and `/stats`. Given a port range, it binds the first free port. The address must
    /// be a loopback address unless the [configuration](Config::http_token) has a token.
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.config.http = Some(address.into());
        self
    }

    /// Sets the `ip:port` on which the node serves Redis clients. Requires the cargo feature
    /// `resp`. Given a port range, it binds the first free port. The address must be a loopback
    /// address unless the [configuration](Config::resp) has a password.
    pub fn resp(mut self, address: impl Into<String>) -> Self {
        self.config.resp.listen = Some(address.into());
        self
    }

    /// Sets where the commands of Redis clients are executed. The default is
    /// [`RespMode::Primary`], in which all nodes act as one Redis.
    pub fn resp_mode(mut self, mode: RespMode) -> Self {
        self.config.resp.mode = mode;
        self.config.resp.mark_mode_as_chosen();
        self
    }

    /// Sets how long a seed may take to respond before the node warns, or fails with
    /// [`require_join`](Self::require_join). The first node of a machine that has most of the seeds
    /// waits this long before it starts a cluster.
    pub fn join_timeout(mut self, timeout: Duration) -> Self {
        self.config.join_timeout = timeout;
        self
    }

    /// Sets whether startup fails if no seed responds. Otherwise the node keeps trying.
    pub fn require_join(mut self, require: bool) -> Self {
        self.config.require_join = require;
        self
    }

    /// Sets the expected number of nodes in the cluster. The node is [ready](crate::Node::ready)
    /// only once more than half of them have joined, so a rolling update stops at the first node
    /// that cannot reach the others.
    pub fn cluster_size(mut self, nodes: usize) -> Self {
        self.config.cluster_size = nodes;
        self
    }

    /// Sets the node's failure domain, such as `a`, or `eu/a` with a region. A host's backup nodes
    /// are in other zones, and actors prefer the region in which they were created.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.config.zone = Some(zone.into());
        self
    }

    /// Enables persistence in a subdirectory of `directory` that is named after the node. Shared
    /// entries then survive a full cluster shutdown or a power failure. By default, data is kept
    /// only in memory.
    pub fn data_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.config.data_dir = Some(directory.into());
        self
    }

    /// Sets whether the last node of a cluster on loopback saves the data below `.headcount/` for
    /// the next start, as it does by default. See [`Config::save_on_leave`].
    pub fn save_on_leave(mut self, save: bool) -> Self {
        self.config.save_on_leave = save;
        self
    }

    /// Sets how long a peer may be silent before it is Down: 400 ms to 20 s at the default gossip
    /// interval, and 3 s by default. Use the same value on all nodes.
    ///
    /// A shorter time speeds up failover after a power loss or a partition, but a pause of that
    /// length then counts as a failure. A crashed process is detected sooner in any case.
    pub fn detection_time(mut self, time: Duration) -> Self {
        self.config.detection_time = time;
        self
    }

    /// Sets how long peers keep the hidden ephemeral entries of an unresponsive node before
    /// removing them.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.config.grace = grace;
        self
    }

    /// Sets whether a side of a partition that has no majority waits, which is the default, or
    /// continues by itself after 30 seconds. Must be the same on all nodes.
    pub fn home_requires(mut self, requires: HomeRequires) -> Self {
        self.config.home_requires = requires;
        self
    }

    /// Fixes the voters, which otherwise follow the cluster. Atomic commands then need more than half
    /// of these nodes, regardless of which others join or leave.
    pub fn voters(mut self, voters: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.config.voters = voters.into_iter().map(Into::into).collect();
        self
    }

    /// Lets the node start although the environment has `HEADCOUNT_*` settings that the program
    /// does not read. To apply them, use [`Layers::environment`](crate::config::Layers::environment)
    /// or [`AnyNode::from_env`](crate::AnyNode::from_env).
    pub fn ignore_environment(mut self) -> Self {
        self.config.provenance.covers_environment = true;
        self
    }

    /// Sets the whole configuration, including settings that have no builder method.
    ///
    /// **Call it first.** It replaces all earlier settings, except that the name is kept if
    /// `config` has none. If another is lost, the start fails with
    /// [`ConfigError::Discarded`](crate::config::ConfigError::Discarded).
    pub fn config(mut self, config: Config) -> Self {
        self.config.replace(config);
        self
    }
}

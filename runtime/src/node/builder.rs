//! The settings of a node, a method each. [`start`](crate::start) makes a node of them.

use std::path::PathBuf;
use std::time::Duration;

use headcount_cluster::Key;
use headcount_presence::HomeRequires;

use crate::config::Config;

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

    /// The `ip:port` at which the node answers Redis clients; it needs the cargo feature `resp`. Of a range of ports it
    /// takes the first that is free. It must be of this machine alone, unless the [configuration](Config::resp) has a
    /// password.
    pub fn resp(mut self, address: impl Into<String>) -> Self {
        self.config.resp.listen = Some(address.into());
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

    /// How many nodes belong together. The node is [ready](crate::Node::ready) only once more than half of them have
    /// met, so a rolling update stops at the first node that cannot reach the others.
    pub fn fleet_size(mut self, nodes: usize) -> Self {
        self.config.fleet_size = nodes;
        self
    }

    /// Keeps the data on disk, in a folder with the node's name below this directory. A fleet that was stopped, or lost
    /// its power, then starts with its shared rows. Default: all data is in memory only.
    pub fn data_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.config.data_dir = Some(directory.into());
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
}

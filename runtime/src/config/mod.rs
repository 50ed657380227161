//! Node configuration.
//!
//! A [`Config`] is plain data with defaults that suit a single machine. [`Layers`] fills it from a
//! TOML file, `HEADCOUNT_*` environment variables and flags, each overriding the previous one, and
//! records the source of each value for error messages. [`Config::cluster_config`] converts it for
//! the cluster layer. That conversion is also the validation, so a value cannot be validated one
//! way and used another.
//!
//! The settings are listed once, in `setting`. File keys, variable names and spelling suggestions
//! are derived from that table.

mod addresses;
mod advertise;
mod backend;
pub(crate) mod cluster_key_file;
mod error;
mod layers;
mod lost_settings;
mod passwords;
mod redis;
mod resp;
pub(crate) mod seed_routes;
mod service_variables;
mod setting;
mod start_checks;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_cluster::keyring::MAX_KEYS;
use headcount_cluster::primitives::limits::DEFAULT_GRACE;
use headcount_presence::types::limits::MAX_VOTERS;

#[doc(hidden)]
pub use error::Interface;
pub use error::{Advice, ConfigError, Source};
pub use layers::Layers;
use lost_settings::Provenance;
#[doc(hidden)]
pub use passwords::hide_passwords;
pub use redis::{DESCRIBED, RedisConfig};
pub use resp::{RespConfig, RespMode};
pub(crate) use setting::discarded_settings;

#[doc(inline)]
pub use headcount_cluster::keyring::UnknownMode;
#[doc(inline)]
pub use headcount_cluster::{
    ClusterConfig, ClusterKey, ConfigError as ClusterConfigError, KeyError, KeyMode, Keyring,
};
#[doc(inline)]
pub use headcount_presence::{HomeRequires, Limits, UnknownRequirement};

/// The default listen address, which is reachable only from this machine.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:7946";

/// The maximum size of a frame between nodes, in bytes. It is not configurable, because it must be
/// the same on all nodes. Larger operations and messages are sent in parts.
const MAX_FRAME_BYTES: usize = 8 << 20;

/// A longer one would exceed the failure detector's limit for the interval between heartbeats.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(90);

/// The settings of one node. [`Layers`] reads them from a file and the environment.
///
/// # Examples
/// ```
/// use headcount::{Config, Node};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut config = Config::default();
/// config.listen = "127.0.0.1:0".into();
/// config.limits.max_memory_bytes = 512 << 20;
///
/// let node = Node::builder("game-1").config(config).start().await?;
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Config {
    /// The node's name, unique among running nodes: 1 to 63 bytes of `A-Z a-z 0-9 . _ : -`. If
    /// `listen` is a port range, `:` and the port are appended. Default: the host name, `:` and the
    /// port.
    pub name: Option<String>,
    /// The cluster name, 1 to 64 bytes. Nodes with different cluster names reject each other.
    /// Default `headcount`.
    pub cluster: String,
    /// The cluster keys, 1 to 8. A process needs one of them to connect. The first encrypts
    /// outgoing traffic, and any of them can decrypt incoming traffic. Default: none, which
    /// [`require_key`](Self::require_key) admits only on loopback.
    pub keys: Vec<ClusterKey>,
    /// A file with one cluster key per line, instead of [`keys`](Self::keys). The node reloads it
    /// when it changes.
    pub keys_file: Option<String>,
    /// How processes without a key are treated while a running cluster adopts its first key.
    /// Default [`KeyMode::Require`].
    pub key_mode: KeyMode,
    /// Whether a node without a key refuses to start if `listen` or `advertise` is not a loopback
    /// address. With false, any process that reaches it can read and delete all data. Default true.
    pub require_key: bool,
    /// The `ip:port` to listen on, for both UDP and TCP. With port 0, the operating system chooses
    /// the port. Given a range such as `127.0.0.1:7946-7955`, the node binds the first free port.
    /// Default [`DEFAULT_LISTEN`].
    pub listen: String,
    /// The `ip:port`, or port range, of the HTTP server for health probes, metrics and the
    /// dashboard. Default: none.
    pub http: Option<String>,
    /// The token that all routes with a node's data require as `Authorization: Bearer`, at least
    /// 16 bytes. It must be set if [`http`](Self::http) is not a loopback address.
    pub http_token: Option<String>,
    /// The address at which other nodes reach this one: an IP address, `auto` for the one that
    /// leads to the seeds, an interface such as `eth0`, a subnet such as `10.0.0.0/24`, or a host
    /// name. It must match one address when the node starts. A `:port` may follow, if it is not the
    /// listen port. Default: `listen`, which then must not be `0.0.0.0` or `[::]`.
    pub advertise: Option<String>,
    /// The nodes to contact in order to join the cluster, each as `host:port` or with a port range.
    /// List a few nodes, and use the same list everywhere so that each node finds the others after
    /// a restart. Host names are resolved again at each attempt. At most 64, counting each port of
    /// a range. Default: none.
    pub seeds: Vec<String>,
    /// How long a seed may take to respond before the node warns, or fails with `require_join`; 100 ms
    /// to 10 min. The first node of a machine that has most of the seeds waits this long before it
    /// starts a cluster. Default 10 s.
    pub join_timeout: Duration,
    /// Whether startup fails if no seed responds, instead of waiting for one. Default false.
    pub require_join: bool,
    /// The expected number of nodes, at most 500. A node is ready once more than half of them have
    /// joined. The value may differ between nodes while the cluster is being resized. Default 0: no
    /// minimum.
    pub cluster_size: usize,
    /// The node's failure domain, such as `a`, or `eu/a` with a region. A host's backup nodes are in
    /// other zones, and actors prefer their region. Default, also if empty: the advertised IP address.
    pub zone: Option<String>,
    /// The directory for persistence. The node uses a subdirectory with its name. Default: none, so
    /// data is kept only in memory.
    pub data_dir: Option<PathBuf>,
    /// Whether the last node of a cluster on loopback saves the data below `.headcount/` in the
    /// working directory when it leaves, for the next start. With a [`data_dir`](Self::data_dir),
    /// the data is kept there instead. Default true.
    pub save_on_leave: bool,
    /// Time between gossip rounds, 50 ms to 5 s; the same on all nodes. Default 200 ms.
    pub gossip_interval: Duration,
    /// The approximate time after which an unresponsive node is marked Down and its ephemeral
    /// entries are hidden, 2 to 100 gossip intervals and at most 90 s. Default 3 s.
    pub detection_time: Duration,
    /// The time after which a Down node is declared Gone and its ephemeral entries are removed, 1 s
    /// to 7 days. Default 10 min.
    pub grace: Duration,
    /// How long the ephemeral entries of a Redis client stay visible after it has lost its
    /// connection or its node, at most 10 min. Should be the same on all nodes. Default 5 s.
    pub client_grace: Duration,
    /// Whether a side of a partition that has no majority waits, or proceeds after 30 seconds. Must
    /// be the same on all nodes. Default [`HomeRequires::Majority`].
    pub home_requires: HomeRequires,
    /// The names of the voters, at most 31. More than half of them must agree, so this cannot be
    /// combined with [`HomeRequires::Any`]. Choose a small, odd number of permanent nodes. Default:
    /// none, so the cluster chooses up to five nodes.
    pub voters: Vec<String>,
    /// Settings of the Redis protocol server. Default: disabled.
    pub resp: RespConfig,
    /// Settings for using a Redis backend instead of a cluster. With a Redis backend, the only
    /// other settings that apply are the name, `cluster` and `limits`.
    pub redis: RedisConfig,
    /// Limits on the node's data and topics. Its fields `grace`, `client_grace`, `gossip_interval`,
    /// `home_requires`, `voters` and `cluster_size` are taken from the settings of the same names,
    /// and another value in them is an error.
    pub limits: Limits,
    pub(crate) provenance: Provenance,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            name: None,
            cluster: "headcount".to_owned(),
            keys: Vec::new(),
            keys_file: None,
            key_mode: KeyMode::default(),
            require_key: true,
            listen: DEFAULT_LISTEN.to_owned(),
            http: None,
            http_token: None,
            advertise: None,
            seeds: Vec::new(),
            join_timeout: Duration::from_secs(10),
            require_join: false,
            cluster_size: 0,
            zone: None,
            data_dir: None,
            save_on_leave: true,
            gossip_interval: Duration::from_millis(200),
            detection_time: Duration::from_secs(3),
            grace: DEFAULT_GRACE,
            client_grace: Limits::default().client_grace,
            home_requires: HomeRequires::default(),
            voters: Vec::new(),
            resp: RespConfig::default(),
            redis: RedisConfig::default(),
            limits: Limits::default(),
            provenance: Provenance::default(),
        }
    }
}

impl Config {
    /// Returns the field [`cluster_size`](field@Self::cluster_size).
    pub fn cluster_size(&self) -> usize {
        self.cluster_size
    }

    /// Sets the field [`cluster_size`](field@Self::cluster_size).
    pub fn set_cluster_size(&mut self, nodes: usize) {
        self.cluster_size = nodes;
    }

    /// Validates the value of every setting and returns the configuration of the cluster layer. If
    /// [`advertise`](Self::advertise) is not an IP address, this may block while it or the seeds
    /// are resolved.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] for the first invalid setting.
    pub fn cluster_config(&self) -> Result<ClusterConfig, ConfigError> {
        self.clone().with_advertised_ip()?.resolved_cluster_config()
    }

    fn resolved_cluster_config(&self) -> Result<ClusterConfig, ConfigError> {
        setting::check_ranges(self)?;
        let voters = self.voter_ids()?;
        self.check_derived_limits()?;
        let (listen, spare_ports) = self.listen_range("listen", &self.listen)?;
        let advertise = self.advertise_addr(listen, spare_ports)?;
        self.http_addrs()?;
        self.resp_addrs()?;
        self.check_data_dir(listen)?;
        let mut cluster = ClusterConfig::new(self.node_id(advertise)?, listen);
        // If the port is not known yet, the default name does not contain it either, so it is
        // appended later.
        cluster.is_named_by_port = spare_ports > 0 || self.name.is_none() && advertise.port() == 0;
        cluster.spare_ports = spare_ports;
        cluster.cluster.clone_from(&self.cluster);
        cluster.alike = self.shared_settings();
        cluster.keyring = self.keyring()?;
        cluster.advertise = advertise;
        cluster.seeds.clone_from(&self.seeds);
        cluster.join_timeout = self.join_timeout;
        cluster.require_join = self.require_join;
        cluster.cluster_size = self.cluster_size;
        cluster.voters = voters;
        cluster.zone = self.zone.clone().filter(|zone| !zone.is_empty());
        cluster.grace = self.grace;
        cluster.max_frame_bytes = MAX_FRAME_BYTES;
        self.set_detection(&mut cluster)?;
        cluster.validate()?;
        Ok(cluster)
    }

    /// Returns the configured cluster keys, or the current contents of the key file.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] if the file is unreadable or invalid, or if both `keys` and
    /// `keys_file` are set.
    pub fn keys_in_use(&self) -> Result<Vec<ClusterKey>, ConfigError> {
        let Some(file) = &self.keys_file else {
            return Ok(self.keys.clone());
        };
        if !self.keys.is_empty() {
            return Err(ConfigError::bad_value(
                "keys_file",
                "set, while `keys` is set too",
                "unset; use only one of the two",
            ));
        }
        if file.parse::<ClusterKey>().is_ok() {
            return Err(ConfigError::bad_value(
                "keys_file",
                "a key, which is not shown",
                "a path; to give keys directly, use `keys`",
            ));
        }
        let unusable = |why| {
            ConfigError::bad_value(
                "keys_file",
                format!("{file:?}, {why}"),
                "a file with a key on each line",
            )
        };
        cluster_key_file::read(file).map_err(unusable)
    }

    /// Checks that the node has a stable name that is valid as a directory name, since it finds its
    /// data by that name.
    fn check_data_dir(&self, listen: SocketAddr) -> Result<(), ConfigError> {
        let Some(directory) = &self.data_dir else {
            return Ok(());
        };
        let (given, allowed) = match self.name.as_deref() {
            _ if directory.as_os_str().is_empty() => ("empty", "a directory"),
            _ if directory.starts_with("~") => (
                "a path that begins with ~, which only a shell expands",
                "a full path",
            ),
            Some("." | "..") => (
                "set, while `name` consists only of dots",
                "set together with a `name` that is a valid directory name",
            ),
            None if listen.port() == 0 => (
                "set, while the node's name changes at every start",
                "set together with `name`, or with a port in `listen`",
            ),
            Some(_) | None => return Ok(()),
        };
        Err(ConfigError::bad_value("data_dir", given, allowed))
    }

    fn keyring(&self) -> Result<Option<Arc<Keyring>>, ConfigError> {
        let keys = self.keys_in_use()?;
        let count = keys.len();
        if count == 0 {
            let Some(file) = &self.keys_file else {
                return Ok(None);
            };
            return Err(ConfigError::bad_value(
                "keys_file",
                format!("{file:?}, which contains no key"),
                "a file with a key on each line",
            ));
        }
        let wrong = |_| {
            ConfigError::bad_value(
                "keys",
                format!("a list of {count}"),
                format!("1 to {MAX_KEYS} keys"),
            )
        };
        Keyring::new(keys, self.key_mode).map(Some).map_err(wrong)
    }

    /// The settings that must match on all nodes. Otherwise nodes would count majorities and detect
    /// failures differently.
    fn shared_settings(&self) -> BTreeMap<String, String> {
        let settings = [
            ("gossip_interval", format!("{:?}", self.gossip_interval)),
            ("home_requires", self.home_requires.to_string()),
        ];
        settings
            .map(|(setting, value)| (setting.to_owned(), value))
            .into()
    }

    /// Returns the limits of the presence layer.
    pub fn presence_limits(&self) -> Limits {
        let mut limits = self.limits.clone();
        limits.cluster_size = self.cluster_size;
        limits.grace = self.grace;
        limits.client_grace = self.client_grace;
        limits.gossip_interval = self.gossip_interval;
        limits.home_requires = self.home_requires;
        limits.is_primary_candidate = self.resp.is_primary_candidate();
        limits.may_have_unmarked_sorted_sets = self.resp.has_chosen_primary();
        limits.zone.clone_from(&self.zone);
        limits.voters = self.voter_ids().unwrap_or_default();
        limits
    }

    /// Refuses a limit that [`presence_limits`](Self::presence_limits) would overwrite.
    fn check_derived_limits(&self) -> Result<(), ConfigError> {
        type IsEqual = fn(&Limits, &Limits) -> bool;
        let derived: [(&str, &str, IsEqual); 7] = [
            ("cluster_size", "cluster_size", |a, b| {
                a.cluster_size == b.cluster_size
            }),
            ("grace", "grace", |a, b| a.grace == b.grace),
            ("client_grace", "client_grace", |a, b| {
                a.client_grace == b.client_grace
            }),
            ("gossip_interval", "gossip_interval", |a, b| {
                a.gossip_interval == b.gossip_interval
            }),
            ("home_requires", "home_requires", |a, b| {
                a.home_requires == b.home_requires
            }),
            ("voters", "voters", |a, b| a.voters == b.voters),
            ("is_primary_candidate", "resp.mode", |a, b| {
                a.is_primary_candidate == b.is_primary_candidate
            }),
        ];
        let (defaults, used) = (Limits::default(), self.presence_limits());
        for (limit, setting, is_equal) in derived {
            if !is_equal(&self.limits, &defaults) && !is_equal(&self.limits, &used) {
                return Err(ConfigError::bad_value(
                    &format!("limits.{limit}"),
                    "changed",
                    format!("left at its default; set `{setting}` instead"),
                ));
            }
        }
        Ok(())
    }

    fn voter_ids(&self) -> Result<BTreeSet<NodeId>, ConfigError> {
        let refuse =
            |given: String, allowed: &str| Err(ConfigError::bad_value("voters", given, allowed));
        if !self.voters.is_empty() && self.home_requires != HomeRequires::Majority {
            return refuse("set".to_owned(), "left unset if `home_requires` is any");
        }
        let mut voters = BTreeSet::new();
        for name in &self.voters {
            match NodeId::new(name) {
                Ok(node) => voters.insert(node),
                Err(_) => return refuse(format!("{name:?}"), "a list of node names"),
            };
        }
        if voters.len() > MAX_VOTERS {
            return refuse(
                format!("a list of {} names", voters.len()),
                &format!("at most {MAX_VOTERS} names"),
            );
        }
        Ok(voters)
    }

    /// Derives the failure detector's settings. Phi grows by one per mean heartbeat interval, which
    /// is about half a gossip interval. The longest interval that is still sampled as normal is two
    /// thirds of the detection time, a value chosen by measurement.
    fn set_detection(&self, cluster: &mut ClusterConfig) -> Result<(), ConfigError> {
        let gossip = self.gossip_interval;
        let (min, max) = (gossip * 2, (gossip * 100).min(MAX_DETECTION_TIME));
        if self.detection_time < min || self.detection_time > max {
            return Err(ConfigError::bad_value(
                "detection_time",
                format!("{:?}", self.detection_time),
                format!(
                    "{min:?} to {max:?}: 2 to 100 gossip intervals of {gossip:?}, and at most {MAX_DETECTION_TIME:?}"
                ),
            ));
        }
        cluster.gossip_interval = gossip;
        cluster.phi_threshold =
            (self.detection_time.as_secs_f64() / (gossip.as_secs_f64() / 2.0)).clamp(4.0, 200.0);
        cluster.max_heartbeat_interval = (self.detection_time * 2 / 3).max(gossip * 2);
        // TCP retransmits after 200 ms at the earliest. Allow two attempts before a link times out.
        cluster.read_timeout = (self.detection_time * 4 / 3).max(Duration::from_secs(1));
        // Every link has heartbeats, which would be most of a large cluster's idle work with slow gossip.
        let longest = (gossip * 5).clamp(Duration::from_secs(1), Duration::from_secs(5));
        cluster.heartbeat_interval = (cluster.read_timeout / 4).min(longest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_make_a_valid_cluster_configuration() {
        let cluster = Config::default().cluster_config().unwrap();
        assert_eq!(cluster.listen, DEFAULT_LISTEN.parse().unwrap());
        assert_eq!(cluster.advertise, cluster.listen);
        assert!(
            (cluster.phi_threshold - 30.0).abs() < 1e-9,
            "the measured setting of the failure detector"
        );
        assert_eq!(cluster.max_heartbeat_interval, Duration::from_secs(2));
        assert_eq!(cluster.read_timeout, Duration::from_secs(4));
        assert_eq!(cluster.heartbeat_interval, Duration::from_secs(1));
    }

    #[test]
    fn a_long_detection_time_is_refused_with_its_own_value_and_limit() {
        let with = |seconds| Config {
            gossip_interval: Duration::from_secs(1),
            detection_time: Duration::from_secs(seconds),
            ..Config::default()
        };
        assert!(with(90).cluster_config().is_ok());
        let message = with(91).cluster_config().unwrap_err().to_string();
        assert!(message.contains("91s, but must be 2s to 90s"), "{message}");
    }

    #[test]
    fn a_key_given_as_keys_file_is_redacted() {
        let key = ClusterKey::generate().to_base64();
        let error = Config {
            keys_file: Some(key.clone()),
            ..Config::default()
        }
        .keys_in_use()
        .unwrap_err();
        assert!(!error.to_string().contains(&key), "{error}");
    }

    #[test]
    fn each_validation_error_names_its_setting() {
        type Break = fn(&mut Config);
        let table: [(&str, Break); 26] = [
            ("limits.grace", |c| c.limits.grace = Duration::from_secs(5)),
            ("limits.cluster_size", |c| c.limits.cluster_size = 3),
            ("limits.home_requires", |c| {
                c.limits.home_requires = HomeRequires::Any;
            }),
            ("name", |c| c.name = Some("with space".into())),
            ("name", |c| c.name = Some(String::new())),
            ("cluster", |c| c.cluster.clear()),
            ("listen", |c| c.listen = "nonsense".into()),
            ("listen", |c| c.listen = "127.0.0.1".into()),
            ("listen", |c| c.listen = "127.0.0.1:7955-7946".into()),
            ("listen", |c| c.listen = "127.0.0.1:7946-".into()),
            ("listen", |c| c.listen = "127.0.0.1:7946-8010".into()),
            ("http", |c| c.http = Some("127.0.0.1:7955-7946".into())),
            ("advertise", |c| {
                c.advertise = Some("10.0.0.256".into());
            }),
            ("advertise", |c| {
                (c.listen, c.advertise) = ("127.0.0.1:1-2".into(), Some("127.0.0.1:1".into()));
            }),
            ("seeds", |c| c.seeds = vec!["game-1:7955-7946".into()]),
            ("name", |c| {
                (c.listen, c.name) = ("127.0.0.1:1-2".into(), Some("x".repeat(58)));
            }),
            ("advertise", |c| c.listen = "0.0.0.0:7946".into()),
            ("advertise", |c| c.advertise = Some("0.0.0.0:7946".into())),
            ("seeds", |c| c.seeds = vec!["no-port".into()]),
            ("detection_time", |c| {
                c.detection_time = Duration::from_millis(399);
            }),
            ("grace", |c| c.grace = Duration::ZERO),
            ("voters", |c| {
                (c.home_requires, c.voters) = (HomeRequires::Any, vec!["a".into()]);
            }),
            ("voters", |c| c.voters = vec!["with space".into()]),
            ("voters", |c| {
                c.voters = (0..32).map(|n| n.to_string()).collect();
            }),
            ("gossip_interval", |c| {
                c.gossip_interval = Duration::from_millis(49);
            }),
            ("limits.max_key_bytes", |c| {
                c.limits.max_key_bytes = 64 * 1024 + 1;
            }),
        ];
        for (key, break_it) in table {
            let mut config = Config::default();
            break_it(&mut config);
            match config.cluster_config() {
                Err(ConfigError::BadValue { key: reported, .. }) => assert_eq!(reported, key),
                other => panic!("{key}: {other:?}"),
            }
        }
    }

    #[test]
    fn the_presence_layer_gossips_as_often_as_the_cluster() {
        let config = Config {
            gossip_interval: Duration::from_secs(1),
            ..Config::default()
        };
        assert_eq!(
            config.presence_limits().gossip_interval,
            Duration::from_secs(1)
        );
        assert_eq!(
            config.cluster_config().unwrap().gossip_interval,
            Duration::from_secs(1)
        );
    }

    #[test]
    fn the_presence_layer_uses_the_same_grace_period_as_the_cluster() {
        let config = Config {
            grace: Duration::from_secs(7),
            ..Config::default()
        };
        assert_eq!(config.presence_limits().grace, Duration::from_secs(7));
        assert_eq!(
            config.cluster_config().unwrap().grace,
            Duration::from_secs(7)
        );
    }
}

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

mod advertise;
pub(crate) mod cluster_key_file;
mod error;
mod layers;
mod passwords;
mod redis;
mod resp;
pub(crate) mod seed_routes;
mod service_variables;
mod setting;
mod unread_variables;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::NodeId;
use headcount_cluster::keyring::MAX_KEYS;
use headcount_cluster::primitives::addr::canonical;
use headcount_cluster::primitives::limits::{DEFAULT_GRACE, MAX_PORTS};
use headcount_cluster::primitives::ports;
use headcount_presence::types::limits::MAX_VOTERS;

pub use error::{Advice, ConfigError, Source};
pub use layers::Layers;
#[doc(hidden)]
pub use passwords::hide_passwords;
pub use redis::{DESCRIBED, RedisConfig};
pub use resp::{RespConfig, RespMode};
pub(crate) use setting::discarded_settings;
use unread_variables::HasReadEnvironment;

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

/// The minimum length of the HTTP token, so that it cannot be guessed.
const MIN_TOKEN_BYTES: usize = 16;

/// The maximum size of a frame between nodes, in bytes. It is not configurable, because it must be
/// the same on all nodes. Larger operations and messages are sent in parts.
const MAX_FRAME_BYTES: usize = 8 << 20;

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
    /// outgoing traffic, and any of them can decrypt incoming traffic. Default: none, so any
    /// process that can reach this node can connect.
    pub keys: Vec<ClusterKey>,
    /// A file with one cluster key per line, instead of [`keys`](Self::keys). The node reloads it
    /// when it changes.
    pub keys_file: Option<String>,
    /// How processes without a key are treated while a running cluster adopts its first key.
    /// Default [`KeyMode::Require`].
    pub key_mode: KeyMode,
    /// Whether a node without a key refuses to use a non-loopback address. Default false: it logs a
    /// warning.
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
    /// How long to wait for a seed to respond before continuing alone, 100 ms to 10 min. Default 10
    /// s.
    pub join_timeout: Duration,
    /// Whether startup fails if no seed responds, instead of continuing alone. Default false.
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
    /// Time between gossip rounds, 50 ms to 5 s; the same on all nodes. Default 200 ms.
    pub gossip_interval: Duration,
    /// The approximate time after which an unresponsive node is marked Down and its ephemeral
    /// entries are hidden, 2 to 100 gossip intervals. Default 3 s.
    pub detection_time: Duration,
    /// The time after which a Down node is declared Gone and its ephemeral entries are removed, 1 s
    /// to 7 days. Default 10 min.
    pub grace: Duration,
    /// How long the ephemeral entries of a Redis client stay visible after it has lost its
    /// connection or its node, at most 10 min. Should be the same on all nodes. Default 5 s.
    pub client_grace: Duration,
    /// The condition under which a key's home node executes atomic commands. Must be the same on
    /// all nodes. Default [`HomeRequires::Any`].
    pub home_requires: HomeRequires,
    /// The names of the voters, at most 31. If `home_requires` is [`HomeRequires::Majority`], more
    /// than half of them must agree. Choose a small, odd number of permanent nodes. Default: none,
    /// so the cluster chooses up to five nodes.
    pub voters: Vec<String>,
    /// Settings of the Redis protocol server. Default: disabled.
    pub resp: RespConfig,
    /// Settings for using a Redis backend instead of a cluster. With a Redis backend, the only
    /// other settings that apply are the name and `limits`.
    pub redis: RedisConfig,
    /// Limits on the node's data and topics. `limits.grace` is overridden by [`Config::grace`],
    /// `limits.client_grace` by [`Config::client_grace`],
    /// `limits.gossip_interval` by [`Config::gossip_interval`], `limits.home_requires` by
    /// [`Config::home_requires`], `limits.voters` by [`Config::voters`], and `limits.cluster_size`
    /// by [`Config::cluster_size`].
    pub limits: Limits,
    pub(crate) has_read_environment: HasReadEnvironment,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            name: None,
            cluster: "headcount".to_owned(),
            keys: Vec::new(),
            keys_file: None,
            key_mode: KeyMode::default(),
            require_key: false,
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
            gossip_interval: Duration::from_millis(200),
            detection_time: Duration::from_secs(3),
            grace: DEFAULT_GRACE,
            client_grace: Limits::default().client_grace,
            home_requires: HomeRequires::default(),
            voters: Vec::new(),
            resp: RespConfig::default(),
            redis: RedisConfig::default(),
            limits: Limits::default(),
            has_read_environment: HasReadEnvironment::default(),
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

    /// Validates every setting and returns the configuration of the cluster layer. If
    /// [`advertise`](Self::advertise) is not an IP address, this may block while it or the seeds
    /// are resolved.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] for the first invalid setting.
    pub fn cluster_config(&self) -> Result<ClusterConfig, ConfigError> {
        self.clone().with_advertised_ip()?.resolved_cluster_config()
    }

    /// Replaces a description in `advertise` with the address that it selects, so that all
    /// listeners of a node depend on the same choice.
    pub(crate) fn with_advertised_ip(mut self) -> Result<Self, ConfigError> {
        if let Some(text) = &mut self.advertise
            && parse_address(text).is_none()
        {
            let (listen, _) = parse_range("listen", &self.listen)?;
            *text = advertise::resolve(text, listen.ip(), &self.seeds)?.to_string();
        }
        Ok(self)
    }

    fn resolved_cluster_config(&self) -> Result<ClusterConfig, ConfigError> {
        setting::check_ranges(self)?;
        let voters = self.voter_ids()?;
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
        let is_exposed = !listen.ip().is_loopback() || !advertise.ip().is_loopback();
        let needs_key = cluster
            .keyring
            .as_ref()
            .is_some_and(|keyring| keyring.mode() == KeyMode::Require);
        if self.require_key && is_exposed && !needs_key {
            let given = if cluster.keyring.is_none() {
                "this node has no key"
            } else {
                "this node's `key_mode` also admits nodes without a key"
            };
            let allowed = "false, unless `keys` is set (`headcount keygen` generates a key) and \
                           `key_mode` is unset, or `listen` and `advertise` are loopback addresses";
            return Err(ConfigError::bad_value(
                "require_key",
                format!("true, while {given}, and it listens on {listen}"),
                allowed,
            ));
        }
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

    /// The candidate addresses of the HTTP server, which binds the first free one. Empty if it is
    /// disabled.
    pub(crate) fn http_addrs(&self) -> Result<Vec<SocketAddr>, ConfigError> {
        let Some(text) = &self.http else {
            return Ok(Vec::new());
        };
        let (addr, spare_ports) = self.listen_range("http", text)?;
        let token = self.http_token.as_ref().map(String::len);
        if token.is_some_and(|bytes| bytes < MIN_TOKEN_BYTES) {
            return Err(ConfigError::bad_value(
                "http_token",
                "shorter",
                format!("at least {MIN_TOKEN_BYTES} bytes"),
            ));
        }
        if token.is_none() && !addr.ip().is_loopback() {
            let given = format!("{addr}, while `http_token` is not set");
            return Err(ConfigError::bad_value(
                "http",
                given,
                "a loopback address, unless `http_token` is set",
            ));
        }
        if cfg!(not(feature = "http")) {
            return Err(ConfigError::bad_value(
                "http",
                "set",
                "unset, because this binary was built without the feature `http`",
            ));
        }
        Ok(ports::addrs(addr, spare_ports).collect())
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
        limits.is_primary_candidate = self.resp.mode == RespMode::Primary;
        limits.voters = self.voter_ids().unwrap_or_default();
        limits
    }

    fn voter_ids(&self) -> Result<BTreeSet<NodeId>, ConfigError> {
        let refuse =
            |given: String, allowed: &str| Err(ConfigError::bad_value("voters", given, allowed));
        if !self.voters.is_empty() && self.home_requires != HomeRequires::Majority {
            return refuse(
                "set".to_owned(),
                "left unset unless `home_requires` is majority",
            );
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

    /// Rejects settings that a cluster node would have to ignore.
    pub(crate) fn check_in_cluster(&self) -> Result<(), ConfigError> {
        match &self.redis.url {
            None => Ok(()),
            Some(url) => Err(ConfigError::bad_value(
                "backend",
                passwords::redact_url(url),
                if cfg!(feature = "redis") {
                    "unset for a cluster node; use `NodeBuilder::redis` to start a node on the Redis \
                     backend"
                } else {
                    "unset without the cargo feature `redis`; build with `--features headcount/redis`"
                },
            )),
        }
    }

    /// Returns the keys of the settings that differ from their defaults but have no effect with a
    /// Redis backend.
    pub fn idle_over_redis(&self) -> Vec<&'static str> {
        let defaults = Self::default();
        let changed = [
            ("cluster", self.cluster != defaults.cluster),
            ("keys", self.keys != defaults.keys),
            ("keys_file", self.keys_file != defaults.keys_file),
            ("key_mode", self.key_mode != defaults.key_mode),
            ("require_key", self.require_key != defaults.require_key),
            ("listen", self.listen != defaults.listen),
            ("http", self.http != defaults.http),
            ("http_token", self.http_token != defaults.http_token),
            ("advertise", self.advertise != defaults.advertise),
            ("seeds", self.seeds != defaults.seeds),
            ("join_timeout", self.join_timeout != defaults.join_timeout),
            ("require_join", self.require_join != defaults.require_join),
            ("cluster_size", self.cluster_size != defaults.cluster_size),
            ("zone", self.zone != defaults.zone),
            ("data_dir", self.data_dir != defaults.data_dir),
            (
                "gossip_interval",
                self.gossip_interval != defaults.gossip_interval,
            ),
            (
                "detection_time",
                self.detection_time != defaults.detection_time,
            ),
            ("grace", self.grace != defaults.grace),
            ("client_grace", self.client_grace != defaults.client_grace),
            (
                "home_requires",
                self.home_requires != defaults.home_requires,
            ),
            ("voters", self.voters != defaults.voters),
            ("resp.*", self.resp != defaults.resp),
        ];
        changed
            .into_iter()
            .filter(|(_, changed)| *changed)
            .map(|(key, _)| key)
            .collect()
    }

    /// Returns the connection options of the Redis backend, or `None` if no Redis backend is
    /// configured. It logs a warning if the backend's URL overrides other settings.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] for an invalid setting.
    #[cfg(feature = "redis")]
    pub fn redis_options(
        &self,
    ) -> Result<Option<crate::backend::redis::RedisBuilder>, ConfigError> {
        setting::check_ranges(self)?;
        let Some(url) = &self.redis.url else {
            return Ok(None);
        };
        let unused = self.idle_of_redis();
        if !unused.is_empty() {
            tracing::warn!(
                "these settings have no effect, because they apply only with `backend = \"redis\"`: \
                 {}",
                unused.join(", ")
            );
        }
        let RedisConfig {
            host,
            port,
            unix_socket,
            database,
            user,
            password,
            tls,
            ..
        } = &self.redis;
        let mut options = if url == DESCRIBED {
            let options = self
                .redis_options_at("redis://127.0.0.1:6379/0")?
                .host_or_port(host.as_deref(), *port);
            let options = options.database(i64::from(database.unwrap_or(0)));
            let options = if *tls { options.tls(true) } else { options };
            if let Some(path) = unix_socket {
                options.unix_socket(path)
            } else {
                options
            }
        } else {
            self.redis_options_at(url)?
        };
        if !url.contains('@') {
            options = user
                .iter()
                .fold(options, crate::backend::redis::RedisBuilder::user);
            options = password
                .iter()
                .fold(options, crate::backend::redis::RedisBuilder::password);
        }
        if !self.redis.sentinels.is_empty() {
            options = options.sentinel(&self.redis.primary_name, &self.redis.sentinels);
        }
        Ok(Some(options))
    }

    /// Returns the keys of the Redis address and login settings that are set but have no effect
    /// with this `backend`.
    pub fn idle_of_redis(&self) -> Vec<&'static str> {
        let RedisConfig {
            url,
            host,
            port,
            unix_socket,
            database,
            user,
            password,
            tls,
            ..
        } = &self.redis;
        let is_described = url.as_deref() == Some(DESCRIBED);
        let has_credentials = url.as_ref().is_none_or(|url| url.contains('@'));
        let set = [
            ("redis.host", host.is_some() && !is_described),
            ("redis.port", port.is_some() && !is_described),
            ("redis.unix_socket", unix_socket.is_some() && !is_described),
            ("redis.database", database.is_some() && !is_described),
            ("redis.tls", *tls && !is_described),
            (
                "redis.sentinels",
                !self.redis.sentinels.is_empty() && url.is_none(),
            ),
            ("redis.user", user.is_some() && has_credentials),
            ("redis.password", password.is_some() && has_credentials),
        ];
        set.into_iter()
            .filter(|(_, is_unused)| *is_unused)
            .map(|(key, _)| key)
            .collect()
    }

    /// Returns connection options for the Redis at `url`, regardless of `backend`. All Redis
    /// settings apply except the address and login settings.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] for an invalid setting.
    #[cfg(feature = "redis")]
    pub fn redis_options_at(
        &self,
        url: &str,
    ) -> Result<crate::backend::redis::RedisBuilder, ConfigError> {
        setting::check_ranges(self)?;
        let options = crate::RedisPresence::builder()
            .url(url)
            .key_prefix(self.redis.key_prefix.as_str());
        let options = options
            .lease(self.redis.lease)
            .wait_for_redis(self.redis.wait_for_redis);
        let mut options = options
            .connect_timeout(self.redis.connect_timeout)
            .command_timeout(self.redis.command_timeout);
        let read = |setting: &'static str, file: Option<&String>, contents: &str| {
            let outcome = file.map(|file| std::fs::read(file).map_err(|reason| (file, reason)));
            outcome.transpose().map_err(|(file, reason)| {
                let file = passwords::redact_pem_path(file);
                let given = format!("{file:?}, which cannot be read: {reason}");
                ConfigError::bad_value(
                    setting,
                    given,
                    format!("a file with {contents} in PEM format"),
                )
            })
        };
        let redis = &self.redis;
        if let Some(pem) = read(
            "redis.root_certificates",
            redis.root_certificates.as_ref(),
            "certificates",
        )? {
            options = options.root_certificates(pem);
        }
        let chain = read(
            "redis.client_certificate",
            redis.client_certificate.as_ref(),
            "certificates",
        )?;
        let key = read(
            "redis.client_key",
            redis.client_key.as_ref(),
            "a private key",
        )?;
        match (chain, key) {
            (Some(chain), Some(key)) => Ok(options.client_certificate(chain, key)),
            (None, None) => Ok(options),
            (Some(_), None) | (None, Some(_)) => Err(ConfigError::bad_value(
                "redis.client_key",
                "only one of it and `redis.client_certificate`".to_owned(),
                "both settings, or neither",
            )),
        }
    }

    /// The name of a node with a Redis backend. It has no port, and in a container no unique
    /// process id, to distinguish it from other nodes on its host, so the default name includes the
    /// random number `random`.
    #[cfg(feature = "redis")]
    pub(crate) fn redis_node_name(&self, random: u32) -> Result<NodeId, ConfigError> {
        self.name_or_default(&format!(":{random:08x}"))
    }

    /// Parses a listen address or port range. `0.0.0.0` means all addresses, so it becomes `[::]`
    /// if the advertised address is IPv6. The same settings then work for both IPv4 and IPv6 pods.
    fn listen_range(
        &self,
        key: &'static str,
        text: &str,
    ) -> Result<(SocketAddr, u16), ConfigError> {
        let (mut addr, spare_ports) = parse_range(key, text)?;
        if addr.ip().is_unspecified()
            && self
                .advertise
                .as_deref()
                .and_then(parse_address)
                .is_some_and(|at| at.is_ipv6())
        {
            addr.set_ip(Ipv6Addr::UNSPECIFIED.into());
        }
        Ok((addr, spare_ports))
    }

    /// The address at which other nodes reach this one. Port 0 stands for the port that the node
    /// will bind.
    fn advertise_addr(
        &self,
        listen: SocketAddr,
        spare_ports: u16,
    ) -> Result<SocketAddr, ConfigError> {
        match self.advertise.as_deref().and_then(parse_address) {
            Some(addr) => Ok(addr),
            None if listen.ip().is_unspecified() => Err(ConfigError::bad_value(
                "advertise",
                format!("not set, while `listen` is {}", self.listen),
                "the address at which other nodes reach this one, or `auto` for the one that leads to the seeds",
            )),
            None if spare_ports > 0 => Ok(SocketAddr::new(listen.ip(), 0)),
            None => Ok(listen),
        }
    }

    fn node_id(&self, advertise: SocketAddr) -> Result<NodeId, ConfigError> {
        let suffix = if advertise.port() == 0 {
            String::new()
        } else {
            format!(":{}", advertise.port())
        };
        self.name_or_default(&suffix)
    }

    /// The configured name, or else the host name followed by `suffix`, which distinguishes nodes
    /// on the same host.
    fn name_or_default(&self, suffix: &str) -> Result<NodeId, ConfigError> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => default_name(&gethostname::gethostname().to_string_lossy(), suffix),
        };
        NodeId::new(&name).map_err(|_| ConfigError::bad_name(&name))
    }

    /// Derives the failure detector's settings. Phi grows by one per mean heartbeat interval, which
    /// is about half a gossip interval. The longest interval that is still sampled as normal is two
    /// thirds of the detection time, a value chosen by measurement.
    fn set_detection(&self, cluster: &mut ClusterConfig) -> Result<(), ConfigError> {
        let gossip = self.gossip_interval;
        let (min, max) = (gossip * 2, gossip * 100);
        if self.detection_time < min || self.detection_time > max {
            return Err(ConfigError::bad_value(
                "detection_time",
                format!("{:?}", self.detection_time),
                format!("{min:?} to {max:?}: 2 to 100 gossip intervals of {gossip:?}"),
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

/// Parses an IP address with an optional port, which defaults to 0.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let ip = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'))
        .unwrap_or(text);
    text.parse()
        .or_else(|_| ip.parse().map(|ip| SocketAddr::new(ip, 0)))
        .map(canonical)
        .ok()
}

/// Parses an address with a port or port range. Returns the first address and the number of
/// additional ports.
fn parse_range(key: &'static str, text: &str) -> Result<(SocketAddr, u16), ConfigError> {
    let range =
        ports::split(text).and_then(|(first, spare)| Some((canonical(first.parse().ok()?), spare)));
    range.ok_or_else(|| {
        let allowed = format!(
            "an IP address with a port, such as 10.0.0.1:7946 or [fd00::1]:7946, or with a range \
             of at most {MAX_PORTS} ports, lowest first, such as 10.0.0.1:7946-7955"
        );
        ConfigError::bad_value(key, format!("{text:?}"), allowed)
    })
}

/// Builds a valid node name from the host name and a suffix (`suffix`) such as `:7946`. It uses the
/// first label of the host name, and keeps the end of a long label, because orchestrators put the
/// unique part there. If the suffix is empty, it leaves room for a port.
fn default_name(host: &str, suffix: &str) -> String {
    let label = host.split('.').next().unwrap_or_default();
    let sanitize = |c: char| {
        if c.is_ascii_alphanumeric() || matches!(c, '_' | '-') {
            c
        } else {
            '-'
        }
    };
    let label: Vec<char> = label.chars().map(sanitize).collect();
    let max_bytes = headcount_cluster::primitives::id::MAX_NODE_ID_BYTES
        - if suffix.is_empty() { ":65535" } else { suffix }.len();
    let end: String = label[label.len().saturating_sub(max_bytes)..]
        .iter()
        .collect();
    let host = if end.is_empty() { "node" } else { &end };
    format!("{host}{suffix}")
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
    fn the_default_name_is_the_host_and_the_port_and_always_valid() {
        let longest = "game-dedicated-eu-west-1-production-fleet-07-7d9f8b6c5d-x2x9kab";
        let table = [
            ("game-1", ":7946", "game-1:7946"),
            ("game-1.eu.example.com", ":7946", "game-1:7946"),
            ("", ":7946", "node:7946"),
            ("spaces and ü", ":1", "spaces-and--:1"),
            (
                "game-server-deployment-7d9f8b6c5d-x2x9k",
                ":65535",
                "game-server-deployment-7d9f8b6c5d-x2x9k:65535",
            ),
            (
                longest,
                ":7946",
                "dedicated-eu-west-1-production-fleet-07-7d9f8b6c5d-x2x9kab:7946",
            ),
            (
                longest,
                "",
                "edicated-eu-west-1-production-fleet-07-7d9f8b6c5d-x2x9kab",
            ),
        ];
        for (host, port, expected) in table {
            let name = default_name(host, port);
            assert_eq!(name, expected);
            assert!(NodeId::new(&name).is_ok(), "{name}");
        }
    }

    #[test]
    fn a_port_that_is_not_known_yet_is_added_to_the_name() {
        let table = [
            ("127.0.0.1:7946", None, Some("game-1"), false),
            ("127.0.0.1:0", None, Some("game-1"), false),
            ("127.0.0.1:0", None, None, true),
            ("127.0.0.1:0", Some("10.0.0.5:7946"), None, false),
            ("127.0.0.1:7946-7955", None, Some("game-1"), true),
            ("127.0.0.1:7946-7955", None, None, true),
            ("0.0.0.0:7946", Some("10.0.0.5"), Some("game-1"), false),
            ("0.0.0.0:7946", Some("10.0.0.5"), None, true),
        ];
        for (listen, advertise, name, is_added) in table {
            let (advertise, name) = (advertise.map(str::to_owned), name.map(str::to_owned));
            let config = Config {
                listen: listen.to_owned(),
                advertise,
                name,
                ..Config::default()
            };
            assert_eq!(
                config.cluster_config().unwrap().is_named_by_port,
                is_added,
                "{config:?}"
            );
        }
    }

    #[test]
    fn the_bound_port_is_advertised_unless_another_is_configured() {
        let table = [
            ("127.0.0.1:7946-7955", None, "127.0.0.1:0"),
            ("0.0.0.0:7946-7955", Some("10.0.0.5"), "10.0.0.5:0"),
            ("[::]:7946", Some("fd00::1"), "[fd00::1]:0"),
            ("[::]:7946", Some("[fd00::1]"), "[fd00::1]:0"),
            ("0.0.0.0:7946", Some("10.0.0.5:1"), "10.0.0.5:1"),
            ("127.0.0.1:7946-7955", Some("auto"), "127.0.0.1:0"),
            ("0.0.0.0:7946", Some("127.0.0.1/32:1"), "127.0.0.1:1"),
        ];
        for (listen, advertise, expected) in table {
            let config = Config {
                listen: listen.to_owned(),
                advertise: advertise.map(str::to_owned),
                ..Config::default()
            };
            assert_eq!(
                config.cluster_config().unwrap().advertise,
                expected.parse().unwrap(),
                "{config:?}"
            );
        }
    }

    #[test]
    #[cfg(feature = "http")]
    fn a_wildcard_listen_address_becomes_ipv6_if_the_advertised_address_is() {
        for (advertise, all) in [
            ("fd00::1", "::"),
            ("[fd00::1]:1", "::"),
            ("10.0.0.5", "0.0.0.0"),
        ] {
            let [advertise, http, http_token] =
                [advertise, "0.0.0.0:2", "0123456789abcdef"].map(|it| Some(it.into()));
            let config = Config {
                listen: "0.0.0.0:1".into(),
                advertise,
                http,
                http_token,
                ..Config::default()
            };
            let bound = [
                config.cluster_config().unwrap().listen,
                config.http_addrs().unwrap()[0],
            ];
            assert_eq!(bound.map(|addr| addr.ip().to_string()), [all, all]);
        }
    }

    #[test]
    #[cfg(all(feature = "http", feature = "resp"))]
    fn an_ipv4_mapped_loopback_address_needs_no_credentials() {
        let mapped = |port: u16| format!("[::ffff:127.0.0.1]:{port}");
        let mut config = Config {
            listen: mapped(1),
            advertise: Some(mapped(1)),
            http: Some(mapped(2)),
            require_key: true,
            ..Config::default()
        };
        config.resp.listen = Some(mapped(3));
        let cluster = config.cluster_config().unwrap();
        assert_eq!(cluster.advertise.to_string(), "127.0.0.1:1");
        assert_eq!(cluster.listen, cluster.advertise);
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
    fn settings_without_effect_on_the_redis_backend_are_listed() {
        let token = Some("0123456789abcdef".to_owned());
        let config = Config {
            http_token: token,
            name: Some("a".to_owned()),
            ..Config::default()
        };
        assert_eq!(config.idle_over_redis(), ["http_token"]);
    }

    #[test]
    fn each_validation_error_names_its_setting() {
        type Break = fn(&mut Config);
        let table: [(&str, Break); 23] = [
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
            ("voters", |c| c.voters = vec!["a".into()]),
            ("voters", |c| {
                (c.home_requires, c.voters) = (HomeRequires::Majority, vec!["with space".into()]);
            }),
            ("voters", |c| {
                (c.home_requires, c.voters) = (
                    HomeRequires::Majority,
                    (0..32).map(|n| n.to_string()).collect(),
                );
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

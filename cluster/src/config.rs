//! Cluster configuration and its validation.
//!
//! Each field documents its unit, its valid range and the meaning of zero.
//! [`ClusterConfig::validate`] rejects invalid settings and reports the field, the given value and
//! the allowed values. The failure detector's defaults were measured: with gossip every 200 ms they
//! detect a crash in 2 to 4 s, and gave no false positive in a day of running node pairs under 10 %
//! packet loss.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::keyring::Keyring;
use crate::primitives::id::{MAX_NODE_ID_BYTES, NodeId};
use crate::primitives::identity::StoredIdentity;
use crate::primitives::limits::{
    DEFAULT_BULK_BYTES, DEFAULT_CONTROL_BYTES, DEFAULT_FRAME_BYTES, DEFAULT_GRACE,
    DEFAULT_STREAM_BYTES, MAX_CLUSTER_NAME_BYTES, MAX_FRAME_BYTES, MAX_PORTS, MAX_SEEDS,
    MAX_SHARED_SETTING_BYTES, MAX_SHARED_SETTINGS,
};
use crate::primitives::ports;

const MAX_ZONE_BYTES: usize = 64;

/// The settings of one node's membership and links.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// The node's name, unique among live nodes.
    pub node: NodeId,
    /// Whether the advertised port is appended to the node's name, as in `game-1:7946`. Default
    /// false.
    pub is_named_by_port: bool,
    /// The cluster's name, 1 to 64 bytes: nodes of different clusters refuse each other.
    pub cluster: String,
    /// The cluster keys that a process needs in order to join. Without keys, anyone who can reach
    /// this node can join.
    pub keyring: Option<Arc<Keyring>>,
    /// Settings of higher layers that must be equal on all nodes, by name. Nodes that differ in one
    /// refuse each other. At most 8 settings, with names and values of at most 32 bytes.
    pub alike: BTreeMap<String, String>,
    /// Where this process listens, UDP and TCP on one port. Port 0 lets the system choose one.
    pub listen: SocketAddr,
    /// How many ports after that of `listen` are tried if it is in use, 0 to 63. Default 0.
    pub spare_ports: u16,
    /// The address at which peers reach this node, for both UDP and TCP. Never `0.0.0.0`. Port 0
    /// means the bound port.
    pub advertise: SocketAddr,
    /// The nodes to contact in order to join, as `host:port` or with a port range,
    /// `host:7946-7955`. Names are resolved again for each attempt. If empty, this node waits to be
    /// contacted. At most 64, counting each port of a range.
    pub seeds: Vec<String>,
    /// Time between gossip rounds, 50 ms to 5 s. Default 200 ms.
    pub gossip_interval: Duration,
    /// The phi accrual threshold at which a member is Down, 4 to 200. Detection takes about this
    /// value times half the gossip interval. Default 30.
    pub phi_threshold: f64,
    /// The failure detector does not sample heartbeat intervals longer than this. At least two
    /// gossip intervals. Default 2 s.
    pub max_heartbeat_interval: Duration,
    /// How long a member may be Down before it is Gone and its ephemeral entries are deleted; 1 s
    /// to 7 days. Default 10 min.
    pub grace: Duration,
    /// How long to try to reach a first seed before reporting that this node is alone, 100 ms to 10
    /// min. Default 10 s.
    pub join_timeout: Duration,
    /// Whether `start` fails when no seed is reached within `join_timeout`. Default false: the node
    /// keeps trying.
    pub require_join: bool,
    /// Whether a node without seeds first listens for a running cluster, which contacts it if it was
    /// that cluster's seed. Default false.
    pub listens_before_start: bool,
    /// The identity in the node's data file, if it has one. Default: none.
    pub stored_identity: Option<StoredIdentity>,
    /// The expected number of nodes. Default 0: unknown.
    pub cluster_size: usize,
    /// The nodes of which more than half must not be excluded when links break. Default: none.
    pub voters: BTreeSet<NodeId>,
    /// The failure domain that this node publishes to its peers. Default: none.
    pub zone: Option<String>,
    /// The time between heartbeats on each link, 10 ms to 1 min. Default 1 s.
    pub heartbeat_interval: Duration,
    /// A link that receives no data for this long is closed; at least twice `heartbeat_interval`.
    /// Default 4 s.
    pub read_timeout: Duration,
    /// The timeout of a TCP connect, and separately of the handshake after it; 10 ms to 1 min.
    /// Default 2 s.
    pub connect_timeout: Duration,
    /// The initial delay before redialing a link, 1 ms to 1 min. It doubles up to `backoff_max`,
    /// with jitter. Default 100 ms.
    pub backoff_min: Duration,
    /// The longest delay before redialing a link, from `backoff_min` to 5 min. Default 5 s.
    pub backoff_max: Duration,
    /// The largest frame on a link, counting class byte and payload, 1 KiB to 16 MiB. Must be the
    /// same on all nodes. Default 4 MiB.
    pub max_frame_bytes: usize,
    /// The capacity of a link's control queue in bytes, at least 1 KiB. Default 64 KiB.
    pub outbox_control_bytes: usize,
    /// The capacity of a link's stream queue in bytes, at least 1 KiB. A frame is accepted while
    /// less than this is queued. Default 4 MiB.
    pub outbox_stream_bytes: usize,
    /// The capacity of a link's bulk queue in bytes, at least 1 KiB. Default 256 KiB.
    pub outbox_bulk_bytes: usize,
}

impl ClusterConfig {
    /// Returns the default configuration for a node that listens on and advertises `listen`.
    pub fn new(node: NodeId, listen: SocketAddr) -> Self {
        Self {
            node,
            is_named_by_port: false,
            cluster: "headcount".to_owned(),
            keyring: None,
            alike: BTreeMap::new(),
            listen,
            spare_ports: 0,
            advertise: listen,
            seeds: Vec::new(),
            gossip_interval: Duration::from_millis(200),
            phi_threshold: 30.0,
            max_heartbeat_interval: Duration::from_secs(2),
            grace: DEFAULT_GRACE,
            join_timeout: Duration::from_secs(10),
            require_join: false,
            listens_before_start: false,
            stored_identity: None,
            cluster_size: 0,
            voters: BTreeSet::new(),
            zone: None,
            heartbeat_interval: Duration::from_secs(1),
            read_timeout: Duration::from_secs(4),
            connect_timeout: Duration::from_secs(2),
            backoff_min: Duration::from_millis(100),
            backoff_max: Duration::from_secs(5),
            max_frame_bytes: DEFAULT_FRAME_BYTES,
            outbox_control_bytes: DEFAULT_CONTROL_BYTES,
            outbox_stream_bytes: DEFAULT_STREAM_BYTES,
            outbox_bulk_bytes: DEFAULT_BULK_BYTES,
        }
    }

    /// How long a member can be silent before it is Down. Phi grows by one for each mean heartbeat
    /// interval, which is about half a gossip interval.
    pub fn detection_time(&self) -> Duration {
        self.gossip_interval.mul_f64(self.phi_threshold / 2.0)
    }

    /// Fills in the fields that depend on the bound address. Call it after
    /// [`validate`](Self::validate).
    pub(crate) fn apply_bound_addr(&mut self, bound: SocketAddr) {
        self.listen = bound;
        self.spare_ports = 0;
        if self.advertise.port() == 0 {
            self.advertise.set_port(bound.port());
        }
        if std::mem::take(&mut self.is_named_by_port) {
            let name = format!("{}:{}", self.node.whole(), self.advertise.port());
            self.node = NodeId::new(name).expect("a valid name has room for the port");
        }
    }

    /// Validates every field.
    ///
    /// # Errors
    /// [`ConfigError`] for the first invalid field.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.validate_names()?;
        self.validate_addresses()?;
        self.validate_join()?;
        self.validate_times()?;
        self.validate_sizes()
    }

    fn validate_names(&self) -> Result<(), ConfigError> {
        let max_bytes = MAX_NODE_ID_BYTES - ":65535".len();
        if self.is_named_by_port && self.node.whole().len() > max_bytes {
            let allowed = format!(
                "a name of at most {max_bytes} bytes, because this node's port is added to it"
            );
            return Err(ConfigError::new(
                "node",
                &format!("{:?}", self.node.whole()),
                allowed,
            ));
        }
        if self.cluster.is_empty() || self.cluster.len() > MAX_CLUSTER_NAME_BYTES {
            return Err(ConfigError::new(
                "cluster",
                &format!("a name of {} bytes", self.cluster.len()),
                format!("a name of 1 to {MAX_CLUSTER_NAME_BYTES} bytes"),
            ));
        }
        if let Some(zone) = self.zone.as_ref().filter(|zone| !is_zone(zone)) {
            let allowed = format!(
                "a name such as \"a\" or \"eu/a\", of at most {MAX_ZONE_BYTES} letters, digits, dots, \
                 hyphens and underscores, where a slash follows the region"
            );
            return Err(ConfigError::new("zone", &format!("{zone:?}"), allowed));
        }
        if self.alike.len() > MAX_SHARED_SETTINGS
            || self
                .alike
                .iter()
                .flat_map(|(name, value)| [name, value])
                .any(|text| text.len() > MAX_SHARED_SETTING_BYTES)
        {
            return Err(ConfigError::new(
                "alike",
                &format!(
                    "{} settings, with a longest name or value of {} bytes",
                    self.alike.len(),
                    self.longest_shared_setting()
                ),
                format!(
                    "at most {MAX_SHARED_SETTINGS} settings, with names and values of at most \
                     {MAX_SHARED_SETTING_BYTES} bytes"
                ),
            ));
        }
        let mut count = 0;
        for seed in &self.seeds {
            let Some((_, spare)) = ports::split(seed).filter(|(first, _)| is_host_port(first))
            else {
                let allowed = format!(
                    "host:port, such as game-1.internal:7946 or 10.0.0.1:7946 or [fd00::1]:7946, \
                     or with a range of at most {MAX_PORTS} ports, lowest first, such as \
                     10.0.0.1:7946-7955"
                );
                return Err(ConfigError::new("seeds", &format!("{seed:?}"), allowed));
            };
            count += 1 + usize::from(spare);
        }
        if count > MAX_SEEDS {
            let allowed = format!(
                "at most {MAX_SEEDS}, counting each port of a range; a few seeds are enough"
            );
            return Err(ConfigError::new(
                "seeds",
                &format!("{count} seeds"),
                allowed,
            ));
        }
        Ok(())
    }

    fn longest_shared_setting(&self) -> usize {
        self.alike
            .iter()
            .flat_map(|(name, value)| [name, value])
            .map(String::len)
            .max()
            .unwrap_or_default()
    }

    fn validate_addresses(&self) -> Result<(), ConfigError> {
        let advertise = self.advertise;
        if is_unspecified(advertise.ip()) {
            return Err(ConfigError::new(
                "advertise",
                &advertise,
                "an address at which peers reach this node; 0.0.0.0 and [::] work for `listen` \
                 only",
            ));
        }
        let (first, spare) = (self.listen.port(), self.spare_ports);
        if spare > 0
            && (first == 0 || usize::from(spare) >= MAX_PORTS || first.checked_add(spare).is_none())
        {
            let allowed = format!("a range of at most {MAX_PORTS} ports from 1 to 65535");
            return Err(ConfigError::new(
                "listen",
                &format!("{} and {spare} more ports", self.listen),
                allowed,
            ));
        }
        if spare > 0 && advertise.port() != 0 {
            let given = format!("{advertise}, while `listen` is a range of ports");
            let allowed = format!(
                "an address without a port, such as {}: the node advertises the port that it binds",
                advertise.ip()
            );
            return Err(ConfigError::new("advertise", &given, allowed));
        }
        Ok(())
    }

    fn validate_join(&self) -> Result<(), ConfigError> {
        if self.require_join && self.seeds.is_empty() {
            let allowed = "false unless `seeds` names at least one other node".to_owned();
            return Err(ConfigError::new("require_join", &"true", allowed));
        }
        Ok(())
    }

    fn validate_times(&self) -> Result<(), ConfigError> {
        let ms = Duration::from_millis;
        let day = Duration::from_hours(24);
        for (field, given, min, max) in [
            ("gossip_interval", self.gossip_interval, ms(50), ms(5_000)),
            (
                "max_heartbeat_interval",
                self.max_heartbeat_interval,
                self.gossip_interval.saturating_mul(2),
                ms(60_000),
            ),
            ("grace", self.grace, ms(1_000), day * 7),
            ("join_timeout", self.join_timeout, ms(100), ms(600_000)),
            (
                "heartbeat_interval",
                self.heartbeat_interval,
                ms(10),
                ms(60_000),
            ),
            (
                "read_timeout",
                self.read_timeout,
                self.heartbeat_interval.saturating_mul(2),
                ms(600_000),
            ),
            ("connect_timeout", self.connect_timeout, ms(10), ms(60_000)),
            ("backoff_min", self.backoff_min, ms(1), ms(60_000)),
            (
                "backoff_max",
                self.backoff_max,
                self.backoff_min,
                ms(300_000),
            ),
        ] {
            if given < min || given > max {
                return Err(ConfigError::new(
                    field,
                    &format!("{given:?}"),
                    format!("{min:?} to {max:?}"),
                ));
            }
        }
        if !(4.0..=200.0).contains(&self.phi_threshold) {
            return Err(ConfigError::new(
                "phi_threshold",
                &self.phi_threshold,
                "4 to 200",
            ));
        }
        Ok(())
    }

    fn validate_sizes(&self) -> Result<(), ConfigError> {
        let min = 1 << 10;
        for (field, given, max) in [
            ("max_frame_bytes", self.max_frame_bytes, MAX_FRAME_BYTES),
            ("outbox_control_bytes", self.outbox_control_bytes, 1 << 30),
            ("outbox_stream_bytes", self.outbox_stream_bytes, 1 << 30),
            ("outbox_bulk_bytes", self.outbox_bulk_bytes, 1 << 30),
        ] {
            if given < min || given > max {
                return Err(ConfigError::new(
                    field,
                    &given,
                    format!("{min} to {max} bytes"),
                ));
            }
        }
        Ok(())
    }
}

fn is_unspecified(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_unspecified(),
        IpAddr::V6(ip) => {
            ip.is_unspecified() || ip.to_ipv4_mapped().is_some_and(|ip| ip.is_unspecified())
        }
    }
}

/// Whether this is `host:port`, or an IP address with a port.
pub(crate) fn is_host_port(seed: &str) -> bool {
    if let Ok(addr) = seed.parse::<SocketAddr>() {
        return addr.port() != 0;
    }
    match seed.rsplit_once(':') {
        Some((host, port)) => {
            !host.is_empty()
                && host.len() <= 253
                && host
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'))
                && port.parse::<u16>().is_ok_and(|port| port != 0)
        }
        None => false,
    }
}

/// An invalid configuration field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("setting `{field}` is {given}, but must be {allowed}")]
#[non_exhaustive]
pub struct ConfigError {
    /// The field's name.
    pub field: &'static str,
    /// The given value.
    pub given: String,
    /// A description of the allowed values.
    pub allowed: String,
}

impl ConfigError {
    fn new(field: &'static str, given: &dyn fmt::Display, allowed: impl Into<String>) -> Self {
        Self {
            field,
            given: given.to_string(),
            allowed: allowed.into(),
        }
    }
}

/// Whether a text is a valid zone. It is printed in terminals and stored in placement records.
pub(crate) fn is_zone(text: &str) -> bool {
    let is_name = |name: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        !name.is_empty() && name.bytes().all(is_allowed)
    };
    text.len() <= MAX_ZONE_BYTES && text.splitn(2, '/').all(is_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> ClusterConfig {
        ClusterConfig::new(NodeId::new("a").unwrap(), "127.0.0.1:7946".parse().unwrap())
    }

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(config().validate(), Ok(()));
    }

    #[test]
    fn each_validation_error_names_its_field() {
        type Break = fn(&mut ClusterConfig);
        let table: [(&str, Break); 23] = [
            ("cluster", |c| c.cluster.clear()),
            ("cluster", |c| c.cluster = "x".repeat(65)),
            ("seeds", |c| c.seeds = vec!["localhost".into()]),
            ("seeds", |c| c.seeds = vec!["localhost:0".into()]),
            ("seeds", |c| c.seeds = vec!["http://a:80".into()]),
            ("seeds", |c| c.seeds = vec!["a:1".into(); 65]),
            ("advertise", |c| {
                c.advertise = "0.0.0.0:7946".parse().unwrap();
            }),
            ("advertise", |c| c.advertise = "[::]:7946".parse().unwrap()),
            ("advertise", |c| c.spare_ports = 1),
            ("listen", |c| c.spare_ports = 64),
            ("listen", |c| {
                (c.listen, c.spare_ports) = ("127.0.0.1:65535".parse().unwrap(), 1);
            }),
            ("seeds", |c| c.seeds = vec!["a:1-64".into(), "b:1".into()]),
            ("seeds", |c| c.seeds = vec!["a:7955-7946".into()]),
            ("node", |c| {
                (c.node, c.is_named_by_port) = (NodeId::new("x".repeat(58)).unwrap(), true);
            }),
            ("gossip_interval", |c| c.gossip_interval = Duration::ZERO),
            ("gossip_interval", |c| c.gossip_interval = Duration::MAX),
            ("heartbeat_interval", |c| {
                c.heartbeat_interval = Duration::MAX;
            }),
            ("phi_threshold", |c| c.phi_threshold = f64::NAN),
            ("read_timeout", |c| c.read_timeout = c.heartbeat_interval),
            ("backoff_max", |c| c.backoff_max = Duration::ZERO),
            ("grace", |c| c.grace = Duration::ZERO),
            ("max_frame_bytes", |c| {
                c.max_frame_bytes = MAX_FRAME_BYTES + 1;
            }),
            ("outbox_bulk_bytes", |c| c.outbox_bulk_bytes = 0),
        ];
        for (field, break_it) in table {
            let mut config = config();
            break_it(&mut config);
            let error = config.validate().unwrap_err();
            assert_eq!(error.field, field, "{error}");
        }
    }

    #[test]
    fn values_at_their_limits_are_accepted() {
        let mut config = config();
        config.cluster = "x".repeat(64);
        config.seeds = vec!["[fd00::1]:7946".into(); 60];
        config.seeds.push("game-1:7946-7949".into());
        (config.node, config.is_named_by_port) = (NodeId::new("x".repeat(57)).unwrap(), true);
        config.max_frame_bytes = MAX_FRAME_BYTES;
        assert_eq!(config.validate(), Ok(()));
    }

    #[test]
    fn port_zero_is_advertised_as_the_bound_port() {
        let mut config = config();
        config.advertise.set_port(0);
        assert_eq!(config.validate(), Ok(()));
        config.spare_ports = 63;
        assert_eq!(config.validate(), Ok(()));
        config.listen.set_port(0);
        config.spare_ports = 0;
        assert_eq!(config.validate(), Ok(()));
    }

    #[test]
    fn a_zone_has_a_name_and_at_most_one_region() {
        let (longest, too_long) = ("z".repeat(MAX_ZONE_BYTES), "z".repeat(MAX_ZONE_BYTES + 1));
        assert!(
            ["a", "eu/a", "eu-west-1/rack_2.b", &longest]
                .into_iter()
                .all(is_zone)
        );
        for zone in [
            "",
            "/a",
            "eu/",
            "eu/a/1",
            "e u/a",
            "eu:1/a",
            "\u{1b}[2J",
            &too_long,
        ] {
            assert!(!is_zone(zone), "{zone:?}");
        }
    }
}

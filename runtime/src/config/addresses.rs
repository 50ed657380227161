//! The addresses on which a node listens, the one that it advertises, and its default name.

use std::net::{Ipv6Addr, SocketAddr};

use headcount_cluster::NodeId;
use headcount_cluster::primitives::addr::canonical;
use headcount_cluster::primitives::limits::MAX_PORTS;
use headcount_cluster::primitives::ports;

use super::{Config, ConfigError, advertise};

/// The minimum length of the HTTP token, so that it cannot be guessed.
const MIN_TOKEN_BYTES: usize = 16;

impl Config {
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

    /// Parses a listen address or port range. `0.0.0.0` means all addresses, so it becomes `[::]`
    /// if the advertised address is IPv6. The same settings then work for both IPv4 and IPv6 pods.
    pub(super) fn listen_range(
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
    pub(super) fn advertise_addr(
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

    pub(super) fn node_id(&self, advertise: SocketAddr) -> Result<NodeId, ConfigError> {
        let suffix = if advertise.port() == 0 {
            String::new()
        } else {
            format!(":{}", advertise.port())
        };
        self.name_or_default(&suffix)
    }

    /// The name of a node with a Redis backend. It has no port, and in a container no unique
    /// process id, to distinguish it from other nodes on its host, so the default name includes the
    /// random number `random`.
    #[cfg(feature = "redis")]
    pub(crate) fn redis_node_name(&self, random: u32) -> Result<NodeId, ConfigError> {
        self.name_or_default(&format!(":{random:08x}"))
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
            ..Config::default()
        };
        config.resp.listen = Some(mapped(3));
        let cluster = config.cluster_config().unwrap();
        assert_eq!(cluster.advertise.to_string(), "127.0.0.1:1");
        assert_eq!(cluster.listen, cluster.advertise);
    }
}

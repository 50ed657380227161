//! Settings of the Redis protocol server.
//!
//! They exist even without the feature `resp`, so that a configuration file means the same in every
//! build. Passwords never appear in [`Debug`] output or errors.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use headcount_cluster::primitives::ports;

use super::{Config, ConfigError};

/// Settings for serving Redis clients. The server is disabled unless `listen` or `unix_socket` is
/// set.
#[derive(Clone, PartialEq)]
#[non_exhaustive]
pub struct RespConfig {
    /// Where the commands of Redis clients are executed. Default [`RespMode::Primary`].
    pub mode: RespMode,
    mode_source: ModeSource,
    /// The `ip:port` or port range to listen on. Without a password, it must be a loopback address.
    pub listen: Option<String>,
    /// The path of a Unix socket to listen on.
    pub unix_socket: Option<PathBuf>,
    /// The password of the default user.
    pub password: Option<String>,
    /// Additional logins, each as `user:password`. They have all permissions.
    pub users: Vec<String>,
    /// A file of further users and their permissions, in Redis' ACL syntax.
    pub acl_file: Option<PathBuf>,
    /// The `host` or `host:port` that Sentinel clients are given for this node, such as the name in
    /// its certificate. Default: its IP address and port.
    pub advertise: Option<String>,
    /// A PEM file with this node's certificate chain, its own certificate first. If it is set,
    /// `listen` accepts only TLS. `Node::reload_tls` reloads it.
    pub tls_certificate: Option<PathBuf>,
    /// A PEM file with the certificate's private key.
    pub tls_key: Option<PathBuf>,
    /// The maximum number of concurrent connections. Default 10,000.
    pub max_connections: usize,
    /// The output buffer limit per client in bytes, 64 KiB to 256 MiB. Beyond it, a subscriber is
    /// disconnected, and any other client's commands are paused. Default 64 MiB.
    pub max_unread_bytes: usize,
    /// The idle time after which a client is disconnected, unless it is subscribed or blocked.
    /// Default zero: never.
    pub idle_timeout: Duration,
    /// The time after which a Lua script is stopped, 1 ms to 10 s. The node serves nobody else while
    /// a script runs. Default 500 ms.
    pub script_timeout: Duration,
    /// The time within which a connection that owns ephemeral entries must send something, 100 ms
    /// to 1 day. Default 10 s.
    pub liveness_timeout: Duration,
    /// The maximum number of ephemeral entries of one connection. Default 10,000.
    pub max_owned_entries: usize,
    /// The maximum number of topics whose joins and leaves one connection subscribes to. Default
    /// 10,000.
    pub max_presence_subscriptions: usize,
}

/// Where the commands of Redis clients are executed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum RespMode {
    /// On the client's node, except for atomic commands. Clients at different nodes see eventually
    /// consistent data.
    Local,
    /// On the primary, which is one of the nodes with this mode. Clients at all such nodes see one
    /// Redis, and can use scripts and `WATCH`.
    #[default]
    Primary,
}

/// Whether a setting or the builder has chosen the mode.
#[derive(Clone, Copy)]
enum ModeSource {
    Default,
    Chosen,
}

/// It is no setting, so a configuration from a file equals one whose fields were assigned.
impl PartialEq for ModeSource {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl RespMode {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "local" => Some(Self::Local),
            "primary" => Some(Self::Primary),
            _ => None,
        }
    }
}

impl Default for RespConfig {
    fn default() -> Self {
        Self {
            mode: RespMode::default(),
            mode_source: ModeSource::Default,
            listen: None,
            unix_socket: None,
            password: None,
            users: Vec::new(),
            acl_file: None,
            advertise: None,
            tls_certificate: None,
            tls_key: None,
            max_connections: 10_000,
            max_unread_bytes: 64 * 1024 * 1024,
            idle_timeout: Duration::ZERO,
            script_timeout: Duration::from_millis(500),
            liveness_timeout: Duration::from_secs(10),
            max_owned_entries: 10_000,
            max_presence_subscriptions: 10_000,
        }
    }
}

impl fmt::Debug for RespConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RespConfig")
            .field("mode", &self.mode)
            .field("listen", &self.listen)
            .field("unix_socket", &self.unix_socket)
            .field("password", &self.password.as_ref().map(|_| ".."))
            .field("users", &self.users.len())
            .field("acl_file", &self.acl_file)
            .field("advertise", &self.advertise)
            .field("tls_certificate", &self.tls_certificate)
            .field("tls_key", &self.tls_key)
            .field("max_connections", &self.max_connections)
            .field("max_unread_bytes", &self.max_unread_bytes)
            .field("idle_timeout", &self.idle_timeout)
            .field("script_timeout", &self.script_timeout)
            .field("liveness_timeout", &self.liveness_timeout)
            .field("max_owned_entries", &self.max_owned_entries)
            .field(
                "max_presence_subscriptions",
                &self.max_presence_subscriptions,
            )
            .finish_non_exhaustive()
    }
}

impl RespConfig {
    pub(crate) fn is_enabled(&self) -> bool {
        self.listen.is_some() || self.unix_socket.is_some()
    }

    pub(crate) fn mark_mode_as_chosen(&mut self) {
        self.mode_source = ModeSource::Chosen;
    }

    /// Whether primary mode was asked for, instead of being the default.
    pub(crate) fn has_chosen_primary(&self) -> bool {
        matches!(self.mode_source, ModeSource::Chosen) && self.mode == RespMode::Primary
    }

    /// Whether this node is preferred as the leader, which executes the commands of Redis clients.
    pub(crate) fn is_primary_candidate(&self) -> bool {
        self.has_chosen_primary() || self.mode == RespMode::Primary && self.is_enabled()
    }

    /// All users and their passwords, without the trailing line break that a secret read from a
    /// file may have.
    pub(crate) fn logins<'a>(
        &'a self,
        default_user: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let users = self
            .users
            .iter()
            .map(|login| login.split_once(':').unwrap_or_default());
        let logins = self
            .password
            .iter()
            .map(move |password| (default_user, &**password))
            .chain(users);
        logins.map(|(user, password)| (user, password.trim_end_matches(['\r', '\n'])))
    }

    #[cfg(feature = "resp")]
    pub(crate) fn user_settings(&self, tcp_addrs: &[SocketAddr]) -> headcount_resp::UserSettings {
        let logins = self.logins(headcount_resp::DEFAULT_USER);
        headcount_resp::UserSettings {
            logins: logins
                .map(|(user, password)| (user.into(), password.into()))
                .collect(),
            acl_file: self.acl_file.clone(),
            is_exposed: tcp_addrs.iter().any(|it| !it.ip().is_loopback()),
        }
    }

    /// The host and the port of `advertise`, unless it is unset or invalid.
    fn advertised(&self) -> Option<(String, Option<u16>)> {
        let text = self.advertise.as_deref()?;
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if text.parse::<IpAddr>().is_err() => (
                host.trim_matches(['[', ']']),
                Some(port.parse::<NonZeroU16>().ok()?.get()),
            ),
            Some(_) | None => (text, None),
        };
        let is_name = (1..=253).contains(&host.len())
            && host
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it));
        host.parse()
            .map_or(is_name, |ip: IpAddr| !ip.to_canonical().is_unspecified())
            .then(|| (host.to_owned(), port))
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let is_bad = |(user, password): (&str, &str)| {
            user.is_empty()
                || password.is_empty()
                || !user.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let (key, given, allowed) = match (
            &self.tls_certificate,
            &self.tls_key,
            self.logins("-").position(is_bad),
        ) {
            (.., Some(0)) if self.password.is_some() => {
                ("resp.password", "empty", "a password, or unset")
            }
            (.., Some(_)) => (
                "resp.users",
                "a list with an invalid entry",
                "a list of logins, each as \"user:password\"",
            ),
            (Some(_), None, _) => (
                "resp.tls_certificate",
                "set alone",
                "set together with `resp.tls_key`",
            ),
            (None, Some(_), _) => (
                "resp.tls_key",
                "set alone",
                "set together with `resp.tls_certificate`",
            ),
            _ if self.advertise.is_some() && self.advertised().is_none() => (
                "resp.advertise",
                "not an address that clients can connect to",
                "a host name or an IP address, optionally with `:port`",
            ),
            _ if self.is_enabled() && cfg!(not(feature = "resp")) => (
                if self.listen.is_some() {
                    "resp.listen"
                } else {
                    "resp.unix_socket"
                },
                "set",
                "unset, because this binary was built without the feature `resp`",
            ),
            _ if self.has_chosen_primary() && cfg!(not(feature = "resp")) => (
                "resp.mode",
                "\"primary\"",
                "\"local\", because this binary was built without the feature `resp`",
            ),
            _ => return Ok(()),
        };
        Err(ConfigError::bad_value(key, given, allowed))
    }
}

impl Config {
    /// The candidate TCP addresses of the Redis port, which binds the first free one. Empty if it
    /// is disabled.
    pub(crate) fn resp_addrs(&self) -> Result<Vec<SocketAddr>, ConfigError> {
        self.resp.check()?;
        let Some(text) = &self.resp.listen else {
            return Ok(Vec::new());
        };
        let (addr, spare_ports) = self.listen_range("resp.listen", text)?;
        if !addr.ip().is_loopback()
            && self.resp.logins("").next().is_none()
            && self.resp.acl_file.is_none()
        {
            let given = format!("{addr}, while no password is set");
            let allowed = "a loopback address, unless `resp.password`, `resp.users` or `resp.acl_file` is set";
            return Err(ConfigError::bad_value("resp.listen", given, allowed));
        }
        Ok(ports::addrs(addr, spare_ports).collect())
    }

    #[cfg(feature = "resp")]
    pub(crate) fn resp_settings(&self, tcp_addrs: Vec<SocketAddr>) -> headcount_resp::Settings {
        let resp = &self.resp;
        headcount_resp::Settings {
            cluster: self.cluster.clone(),
            limits: self.presence_limits(),
            is_primary_mode: resp.mode == RespMode::Primary,
            users: resp.user_settings(&tcp_addrs),
            advertise: resp.advertised(),
            tcp_addrs,
            unix_socket: resp.unix_socket.clone(),
            tls_files: resp.tls_certificate.clone().zip(resp.tls_key.clone()),
            max_connections: resp.max_connections,
            max_unread_bytes: resp.max_unread_bytes,
            idle_timeout: resp.idle_timeout,
            script_timeout: resp.script_timeout,
            liveness_timeout: resp.liveness_timeout,
            max_owned_entries: resp.max_owned_entries,
            max_presence_subscriptions: resp.max_presence_subscriptions,
        }
    }
}

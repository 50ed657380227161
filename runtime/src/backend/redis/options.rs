//! How to reach a Redis, and what to expect of it.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use headcount_presence::{Error, Limits};
use redis::{Client, ConnectionAddr, ConnectionInfo, IntoConnectionInfo};

use super::dial::Dialer;
use super::fault::{BACKEND, Fault, backend};
use super::link::Timeouts;
use super::presence::RedisPresence;
use crate::NodeId;

/// How a certificate begins in PEM.
const BEGIN: &[u8] = b"-----BEGIN CERTIFICATE-----";

/// Clients of the caller's own, for each of the three things that a presence asks of a Redis. Each makes connections of
/// its own.
#[derive(Debug, Clone)]
pub struct RedisClients {
    /// Publishes.
    pub publish: Client,
    /// Subscribes.
    pub subscribe: Client,
    /// Reads and writes, and pops.
    pub data: Client,
}

/// The way to a Redis, for each of the three things that a presence asks of it.
#[derive(Debug)]
pub(super) struct Dialers {
    /// Where publishing has a connection of its own.
    pub(super) publish: Option<Dialer>,
    pub(super) subscribe: Dialer,
    pub(super) data: Dialer,
}

/// Puts a [`RedisPresence`] together.
#[derive(Clone)]
#[must_use]
pub struct RedisBuilder {
    url: String,
    host: Option<String>,
    port: Option<u16>,
    unix_socket: Option<PathBuf>,
    user: Option<String>,
    password: Option<String>,
    database: Option<i64>,
    tls: bool,
    root_certificates: Option<Vec<u8>>,
    clients: Option<RedisClients>,
    pub(super) key_prefix: Vec<u8>,
    pub(super) key: String,
    pub(super) name: Option<String>,
    pub(super) lease: Duration,
    pub(super) timeouts: Timeouts,
    pub(super) limits: Option<Limits>,
}

impl Default for RedisBuilder {
    fn default() -> Self {
        Self {
            url: "redis://127.0.0.1:6379/0".into(),
            host: None,
            port: None,
            unix_socket: None,
            user: None,
            password: None,
            database: None,
            tls: false,
            root_certificates: None,
            clients: None,
            key_prefix: Vec::new(),
            key: "socket.io".into(),
            name: None,
            lease: Duration::from_secs(10),
            timeouts: Timeouts {
                connect: Duration::from_secs(5),
                command: Duration::from_secs(2),
                wait: Duration::ZERO,
            },
            limits: None,
        }
    }
}

impl From<&str> for RedisBuilder {
    /// A builder with this address, and otherwise the defaults.
    fn from(url: &str) -> Self {
        Self::default().url(url)
    }
}

impl From<String> for RedisBuilder {
    /// A builder with this address, and otherwise the defaults.
    fn from(url: String) -> Self {
        Self::default().url(url)
    }
}

impl RedisBuilder {
    /// Where the Redis is: `redis://user:password@host:port/database`, `rediss://` for TLS, `unix:///path?db=0`.
    /// Default `redis://127.0.0.1:6379/0`. What is set by the other methods goes above it.
    pub fn url(mut self, url: impl Into<String>) -> Self {
        self.url = url.into();
        self
    }

    /// Its host and port.
    pub fn host(mut self, host: impl Into<String>, port: u16) -> Self {
        (self.host, self.port, self.unix_socket) = (Some(host.into()), Some(port), None);
        self
    }

    /// Those of the two that are set.
    pub(crate) fn host_or_port(mut self, host: Option<&str>, port: Option<u16>) -> Self {
        self.host = host.map(str::to_owned).or(self.host);
        self.port = port.or(self.port);
        self
    }

    /// Its unix socket.
    pub fn unix_socket(mut self, path: impl Into<PathBuf>) -> Self {
        self.unix_socket = Some(path.into());
        self
    }

    /// The user to be there, of Redis's ACL.
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }

    /// The password.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.password = Some(password.into());
        self
    }

    /// The number of the database. Topics are the same in all of them; only a [`key_prefix`](Self::key_prefix)
    /// separates them.
    pub fn database(mut self, number: i64) -> Self {
        self.database = Some(number);
        self
    }

    /// Whether to speak TLS, as `rediss://` does. Certificates are checked against the system's roots.
    pub fn tls(mut self, tls: bool) -> Self {
        self.tls = tls;
        self
    }

    /// Check certificates against these roots too, in PEM, besides the system's. Implies TLS.
    pub fn root_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        (self.tls, self.root_certificates) = (true, Some(pem.into()));
        self
    }

    /// Clients of the caller's own, instead of all of the above.
    pub fn clients(mut self, clients: RedisClients) -> Self {
        self.clients = Some(clients);
        self
    }

    /// What all keys and topics begin with in Redis; the API does not show it. Default: nothing.
    pub fn key_prefix(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.key_prefix = prefix.into();
        self
    }

    /// What the keys of [rooms](crate::RedisNode::rooms) begin with, as the option of this name of socket.io-redis says
    /// it. It stands behind the [`key_prefix`](Self::key_prefix). Default `socket.io`.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = key.into();
        self
    }

    /// This node's name, which no other live process on the Redis may have. Default: one that is drawn. A process that
    /// is killed and comes back under its name waits for the end of its lease.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Silence after which others take what this node owns away; it is heard three times in that time. At least 300 ms,
    /// default 10 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease.max(Duration::from_millis(300));
        self
    }

    /// How long making a connection may take. Default 5 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.connect = timeout;
        self
    }

    /// How long a command may take, waiting for a connection included. Default 2 s. A blocking pop may take this longer
    /// than its own timeout.
    pub fn command_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.command = timeout;
        self
    }

    /// How long [`connect`](Self::connect) keeps trying while there is no Redis. Default: zero, which fails at once.
    pub fn wait_for_redis(mut self, wait: Duration) -> Self {
        self.timeouts.wait = wait;
        self
    }

    /// Caps of what the API takes. Of a node's, those apply that say how large or many something may be in one call,
    /// and `max_subscriptions`, `subscriber_queue`, `peer_queue_bytes` (messages that wait to be handed out here) and
    /// `max_blocked_pops` (a connection each, default 256).
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = Some(limits);
        self
    }

    /// Connects, and takes the lease of this node. Needs a tokio runtime, on which the connections then live.
    ///
    /// # Errors
    /// [`Error::Backend`]: no Redis there, a wrong password, a name that a live process has, an address that is none.
    pub async fn connect(self) -> Result<RedisPresence, Error> {
        if let Some(name) = &self.name {
            NodeId::new(name).map_err(|error| backend(error.to_string()))?;
        }
        let dialers = self.dialers()?;
        RedisPresence::connect(self, dialers).await
    }

    /// How to reach the Redis: by the caller's clients, or by the rest of what is set.
    pub(super) fn dialers(&self) -> Result<Dialers, Error> {
        if let Some(RedisClients { publish, subscribe, data }) = &self.clients {
            let [publish, subscribe, data] =
                [publish, subscribe, data].map(|client| Dialer::of(client, self.timeouts.connect));
            return Ok(Dialers { publish: Some(publish), subscribe, data });
        }
        let roots = self.root_certificates.as_deref();
        if roots.is_some_and(|pem| !pem.windows(BEGIN.len()).any(|words| words == BEGIN)) {
            return Err(backend("its root certificates have no certificate in PEM (-----BEGIN CERTIFICATE-----)"));
        }
        if self.host.as_deref().is_some_and(|host| !is_host(host)) {
            return Err(backend(
                "its `host` is no name and no address; write it without a port, a user or a password, which have settings of their own",
            ));
        }
        let info = self.connection_info().map_err(|error| {
            backend(format!(
                "its address cannot be used: {error}; it is written redis://user:password@host:port/database, and in a password `#` is %23, `/` \
                 %2F, `?` %3F, `@` %40 and `%` %25; or give the password by itself (`password`)"
            ))
        })?;
        let data = Dialer::to(info, roots, self.timeouts.connect);
        let data = data.map_err(|error| backend(format!("its address cannot be used: {error}")))?;
        Ok(Dialers { publish: None, subscribe: data.clone(), data })
    }

    fn connection_info(&self) -> redis::RedisResult<ConnectionInfo> {
        // What stands before a `?` or `#` would be taken for the host, and shown.
        let is_cut = self.url.split_once(['?', '#']).is_some_and(|(_, rest)| rest.contains('@'));
        let url = if is_cut { "" } else { self.url.as_str() };
        let info = url.into_connection_info()?;
        let mut settings = info.redis_settings().clone();
        if let Some(user) = &self.user {
            settings = settings.set_username(user);
        }
        if let Some(password) = &self.password {
            settings = settings.set_password(password);
        }
        if let Some(database) = self.database {
            settings = settings.set_db(database);
        }
        let address = self.address(info.addr().clone());
        Ok(info.set_redis_settings(settings).set_addr(address))
    }

    /// Where the Redis is, when the address says this.
    fn address(&self, said: ConnectionAddr) -> ConnectionAddr {
        if let Some(path) = &self.unix_socket {
            return ConnectionAddr::Unix(path.clone());
        }
        let (tls, insecure, host, port) = match said {
            ConnectionAddr::Tcp(host, port) => (self.tls, false, host, port),
            ConnectionAddr::TcpTls { host, port, insecure, .. } => (true, insecure, host, port),
            // A path, of which host and port say that it is not meant.
            other if self.host.is_none() && self.port.is_none() => return other,
            _ => (self.tls, false, "127.0.0.1".to_owned(), 6379),
        };
        let (host, port) = (self.host.clone().unwrap_or(host), self.port.unwrap_or(port));
        if tls {
            ConnectionAddr::TcpTls { host, port, insecure, tls_params: None }
        } else {
            ConnectionAddr::Tcp(host, port)
        }
    }
}

/// Whether a text can be a host: a name, or an address, which alone has colons.
fn is_host(text: &str) -> bool {
    let is_name = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    };
    is_name(text) || text.parse::<std::net::IpAddr>().is_ok()
}

/// Why connecting failed, in words.
pub(super) fn not_connected(address: &str, error: &redis::RedisError) -> Error {
    if error.is_io_error() {
        return backend(format!(
            "{address} cannot be reached: {error}; start it, check the address (`rediss://` is TLS, `redis://` is not), or let \
             `wait_for_redis` wait for it"
        ));
    }
    if error.kind() == redis::ErrorKind::AuthenticationFailed {
        return backend(format!("{address} refuses user or password: {error}"));
    }
    Fault::of(error).into_error(address)
}

impl fmt::Debug for RedisBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The address may hold a password.
        f.debug_struct("RedisBuilder").field("backend", &BACKEND).field("name", &self.name).finish_non_exhaustive()
    }
}

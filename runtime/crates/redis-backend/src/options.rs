//! Connection settings of the Redis backend.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use headcount_presence::{Error, Limits};
use redis::{Client, ConnectionAddr, ConnectionInfo};

use super::error::{BACKEND, RedisFault, backend_error, is_explained};
use super::presence::RedisPresence;
use crate::connections::command_connection::Timeouts;
use crate::connections::connect::Dialer;
use crate::connections::sentinel::Sentinels;
use crate::connections::tls::TlsFiles;
use crate::connections::url::{QUOTES, RedisUrl, is_host, warn};
use headcount_cluster::NodeId;

/// The header line of a PEM certificate.
const PEM_HEADER: &[u8] = b"-----BEGIN CERTIFICATE-----";

const SENTINEL_PORT: u16 = 26379;

/// Caller-supplied Redis clients, one for each role. Each client opens its own connections.
#[derive(Debug, Clone)]
pub struct RedisClients {
    /// The client for publishing.
    pub publish: Client,
    /// The client for subscriptions.
    pub subscribe: Client,
    /// The client for reads, writes and pops.
    pub data: Client,
}

/// The dialers for the three connection roles.
#[derive(Debug)]
pub(super) struct Dialers {
    /// Set if publishing uses a separate connection.
    pub(super) publish: Option<Dialer>,
    pub(super) subscribe: Dialer,
    pub(super) data: Dialer,
}

/// A builder for a [`RedisPresence`].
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
    tls_files: TlsFiles,
    /// The primary's name, and the Sentinels' addresses.
    sentinel: Option<(String, Vec<String>)>,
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
            tls_files: TlsFiles::default(),
            sentinel: None,
            clients: None,
            key_prefix: Vec::new(),
            key: "socket.io".into(),
            name: None,
            lease: Duration::from_secs(10),
            timeouts: Timeouts {
                connect: Duration::from_secs(5),
                command: Duration::from_secs(2),
                startup: Duration::ZERO,
            },
            limits: None,
        }
    }
}

impl From<&str> for RedisBuilder {
    /// Creates a builder with this URL and default settings.
    fn from(url: &str) -> Self {
        Self::default().url(url)
    }
}

impl From<String> for RedisBuilder {
    /// Creates a builder with this URL and default settings.
    fn from(url: String) -> Self {
        Self::default().url(url)
    }
}

impl RedisBuilder {
    /// Sets the Redis URL: `redis://user:password@host:port/database`, `rediss://` for TLS, or
    /// `unix:///path?db=0`. `valkey://` and `valkeys://` mean the same.
    /// The default is `redis://127.0.0.1:6379/0`. The other methods override
    /// the corresponding parts of the URL. Other clients' options, such as `?ssl=true`, or `?db=3`
    /// after a host, are ignored with a warning.
    pub fn url(mut self, url: impl Into<String>) -> Self {
        self.url = url.into();
        self
    }

    /// Sets the host and port.
    pub fn host(mut self, host: impl Into<String>, port: u16) -> Self {
        (self.host, self.port, self.unix_socket) = (Some(host.into()), Some(port), None);
        self
    }

    /// Overrides the host and the port, where given.
    #[doc(hidden)]
    pub fn host_or_port(mut self, host: Option<&str>, port: Option<u16>) -> Self {
        self.host = host.map(str::to_owned).or(self.host);
        self.port = port.or(self.port);
        self
    }

    /// Sets the path of a Unix socket to connect to.
    pub fn unix_socket(mut self, path: impl Into<PathBuf>) -> Self {
        self.unix_socket = Some(path.into());
        self
    }

    /// Sets the ACL user name.
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }

    /// Sets the password.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.password = Some(password.into());
        self
    }

    /// Sets the database number. Topics are shared by all databases; only a
    /// [`key_prefix`](Self::key_prefix) separates them.
    pub fn database(mut self, number: i64) -> Self {
        self.database = Some(number);
        self
    }

    /// Sets whether to use TLS, as `rediss://` does. Certificates are verified against the system's
    /// root certificates.
    pub fn tls(mut self, tls: bool) -> Self {
        self.tls = tls;
        self
    }

    /// Trusts these PEM root certificates in addition to the system's. Implies TLS.
    pub fn root_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        (self.tls, self.tls_files.roots) = (true, Some(pem.into()));
        self
    }

    /// Presents this certificate chain, with its private key, both in PEM format. Redis requires one
    /// unless `tls-auth-clients` is `no`. Implies TLS.
    pub fn client_certificate(
        mut self,
        chain: impl Into<Vec<u8>>,
        key: impl Into<Vec<u8>>,
    ) -> Self {
        (self.tls, self.tls_files.identity) = (true, Some((chain.into(), key.into())));
        self
    }

    /// Asks Sentinel for the host and port of the primary with this name, and follows its failovers.
    ///
    /// A Sentinel is `host:port`, or a URL such as `redis://:password@host:26379`. It uses TLS if
    /// the primary does, unless its URL ends with `?tls=false`. The user, password and database of
    /// this builder apply only to the primary.
    pub fn sentinel(
        mut self,
        primary_name: impl Into<String>,
        sentinels: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let sentinels = sentinels.into_iter().map(Into::into).collect();
        self.sentinel = Some((primary_name.into(), sentinels));
        self
    }

    /// Uses the caller's clients instead of the address, credential, database and TLS settings.
    pub fn clients(mut self, clients: RedisClients) -> Self {
        self.clients = Some(clients);
        self
    }

    /// Sets a prefix for all keys and topics in Redis. It is not visible through the API. The
    /// default is no prefix.
    pub fn key_prefix(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.key_prefix = prefix.into();
        self
    }

    /// Sets the prefix for the keys of rooms, like the `key` option of
    /// socket.io-redis. It follows the [`key_prefix`](Self::key_prefix). The default is
    /// `socket.io`.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = key.into();
        self
    }

    /// Sets this node's name, which must be unique among the live processes that use this Redis.
    /// The default is a random name. A process that crashes and restarts with the same name waits
    /// until its old lease has expired.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the lease duration: how long this node may be unresponsive before other nodes remove
    /// its ephemeral entries. The lease is renewed three times in this period. The minimum is 300
    /// ms and the default is 10 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease.max(Duration::from_millis(300));
        self
    }

    /// Sets the timeout for opening a connection. The default is 5 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.connect = timeout;
        self
    }

    /// Sets the timeout for a command, including any wait for a connection. The default is 2 s. For
    /// a blocking pop, it is added to the pop's own timeout. For a write that is queued in a burst,
    /// it restarts whenever Redis replies to an earlier one.
    pub fn command_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.command = timeout;
        self
    }

    /// Sets how long [`connect`](Self::connect) retries while Redis is unavailable. The default is
    /// zero, which means no retries.
    pub fn wait_for_redis(mut self, wait: Duration) -> Self {
        self.timeouts.startup = wait;
        self
    }

    /// Sets the API limits. With Redis, these apply: the limits on sizes and counts within one
    /// call, `max_subscriptions`, `subscriber_queue`, `peer_queue_bytes` (for messages queued in
    /// this process) and `max_blocked_pops` (256 by default, because each pop uses a connection).
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = Some(limits);
        self
    }

    /// Connects and acquires this node's lease. The caller's tokio runtime runs the connections, or
    /// a background thread if there is none.
    ///
    /// # Errors
    /// [`Error::Backend`] if Redis is unreachable, the password is wrong, a live process has the
    /// same name, or the address is invalid.
    pub async fn connect(self) -> Result<RedisPresence, Error> {
        if let Some(simulator) = headcount_presence::simulation::current() {
            let message = "a simulation cannot connect to Redis, because no fault would reach it. Start \
                           the node with `AnyNode::from_env`, or leave `backend` unset in the test";
            simulator.refuse(message);
            return Err(backend_error(message));
        }
        if let Some(name) = &self.name {
            NodeId::new(name).map_err(|error| backend_error(error.to_string()))?;
        }
        let dialers = self.dialers()?;
        RedisPresence::connect(self, dialers).await
    }

    /// Creates the dialers from the caller's clients, or else from the other settings.
    pub(super) fn dialers(&self) -> Result<Dialers, Error> {
        if let Some(RedisClients {
            publish,
            subscribe,
            data,
        }) = &self.clients
        {
            let [publish, subscribe, data] = [publish, subscribe, data]
                .map(|client| Dialer::from_client(client, self.timeouts.connect));
            return Ok(Dialers {
                publish: Some(publish),
                subscribe,
                data,
            });
        }
        let roots = self.tls_files.roots.as_deref();
        if roots.is_some_and(|pem| {
            !pem.windows(PEM_HEADER.len())
                .any(|window| window == PEM_HEADER)
        }) {
            return Err(backend_error(
                "its root certificates contain no certificate in PEM format (-----BEGIN \
                 CERTIFICATE-----)",
            ));
        }
        if self.host.as_deref().is_some_and(|host| !is_host(host)) {
            return Err(backend_error(
                "its `host` is not a valid host name or IP address; omit the port, user and \
                 password, which have their own settings",
            ));
        }
        let url = RedisUrl::parse(&self.url).map_err(|error| {
            backend_error(format!(
                "its address cannot be used: {error}; the format is \
                 redis://user:password@host:port/database, and in a password `#` is %23, `/` %2F, \
                 `?` %3F, `@` %40 and `%` %25; or set the password separately (`password`)"
            ))
        })?;
        let info = self.connection_info(url.info.clone());
        url.warn_of_ignored_options("the Redis URL", &info);
        if self.tls && matches!(info.addr(), ConnectionAddr::Unix(_)) {
            warn("the TLS settings are ignored, because Redis has no TLS on a Unix socket");
        }
        let sentinels = self.sentinels(info.addr())?;
        let mut data = self.dialer(info)?;
        if let Some(sentinels) = sentinels {
            data = data.with_sentinels(sentinels);
        }
        Ok(Dialers {
            publish: None,
            subscribe: data.clone(),
            data,
        })
    }

    fn dialer(&self, info: ConnectionInfo) -> Result<Dialer, Error> {
        Dialer::from_info(info, &self.tls_files, self.timeouts.connect)
            .map_err(|error| backend_error(format!("its TLS settings cannot be used: {error}")))
    }

    fn sentinels(&self, primary: &ConnectionAddr) -> Result<Option<Sentinels>, Error> {
        let Some((name, addresses)) = &self.sentinel else {
            return Ok(None);
        };
        let has_tls = match primary {
            ConnectionAddr::Tcp(..) if !addresses.is_empty() => false,
            ConnectionAddr::TcpTls { .. } if !addresses.is_empty() => true,
            _ => {
                return Err(backend_error(
                    "Sentinel needs at least one address, and no Unix socket",
                ));
            }
        };
        let dialers = addresses.iter().zip(1..).map(|(address, number)| {
            // The address is not shown, because it may contain a password.
            let url = RedisUrl::parse(&sentinel_url(address.trim())).map_err(|error| {
                backend_error(format!(
                    "the address of Sentinel number {number} cannot be used: {error}; the format is \
                     host:port, or redis://user:password@host:port"
                ))
            })?;
            let mut info = url.info.clone();
            if let ConnectionAddr::Tcp(host, port) = url.info.addr()
                && has_tls
                && !url.declines_tls()
            {
                info = info.set_addr(ConnectionAddr::TcpTls {
                    host: host.clone(),
                    port: *port,
                    insecure: false,
                    tls_params: None,
                });
            }
            url.warn_of_ignored_options(&format!("the URL of Sentinel number {number}"), &info);
            self.dialer(info)
        });
        let dialers = dialers.collect::<Result<_, _>>()?;
        Ok(Some(Sentinels::new(
            name.clone(),
            dialers,
            self.timeouts.connect,
        )))
    }

    /// Applies the explicit settings to those from the URL.
    fn connection_info(&self, info: ConnectionInfo) -> ConnectionInfo {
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
        info.set_redis_settings(settings).set_addr(address)
    }

    /// Applies the explicit settings to the address from the URL.
    fn address(&self, from_url: ConnectionAddr) -> ConnectionAddr {
        if let Some(path) = &self.unix_socket {
            return ConnectionAddr::Unix(path.clone());
        }
        let (tls, insecure, host, port) = match from_url {
            ConnectionAddr::Tcp(host, port) => (self.tls, false, host, port),
            ConnectionAddr::TcpTls {
                host,
                port,
                insecure,
                ..
            } => (true, insecure, host, port),
            // Keep a socket path unless a host or port overrides it.
            other if self.host.is_none() && self.port.is_none() => return other,
            _ => (self.tls, false, "127.0.0.1".to_owned(), 6379),
        };
        let (host, port) = (self.host.clone().unwrap_or(host), self.port.unwrap_or(port));
        if tls {
            ConnectionAddr::TcpTls {
                host,
                port,
                insecure,
                tls_params: None,
            }
        } else {
            ConnectionAddr::Tcp(host, port)
        }
    }
}

/// Completes a Sentinel's address that has no scheme.
fn sentinel_url(address: &str) -> String {
    if address.contains("://") || address.starts_with(QUOTES) {
        return address.to_owned();
    }
    let (server, options) = address.split_at(address.find('?').unwrap_or(address.len()));
    let has_port = (server.rsplit_once(':')).is_some_and(|it| it.1.parse::<u16>().is_ok());
    if has_port {
        format!("redis://{address}")
    } else {
        format!("redis://{server}:{SENTINEL_PORT}{options}")
    }
}

/// Converts a connection failure into an error with advice.
pub(super) fn connect_error(description: &str, error: &redis::RedisError) -> Error {
    if is_explained(error) {
        return backend_error(format!("{description} cannot be reached: {error}"));
    }
    if error.kind() == redis::ErrorKind::RESP3NotSupported {
        return backend_error(format!(
            "{description} does not support RESP3; remove `protocol=3` from its URL"
        ));
    }
    if error.is_io_error() {
        return backend_error(format!(
            "{description} cannot be reached: {error}; start it, check the address (`rediss://` \
             is TLS, `redis://` is not), or set `wait_for_redis` to wait for it"
        ));
    }
    if error.kind() == redis::ErrorKind::AuthenticationFailed {
        return backend_error(format!(
            "{description} rejected the user or password: {error}"
        ));
    }
    RedisFault::classify(error).into_error(description)
}

impl fmt::Debug for RedisBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omit the URL, which may contain a password.
        f.debug_struct("RedisBuilder")
            .field("backend", &BACKEND)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

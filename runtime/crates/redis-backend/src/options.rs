//! Connection settings of the Redis backend.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use headcount_presence::{Error, Limits};
use redis::Client;

use super::error::{BACKEND, RedisFault, backend_error, is_explained};
use super::presence::RedisPresence;
use crate::connections::command_connection::Timeouts;
use crate::connections::connect::Dialer;
use crate::connections::endpoint::Endpoint;
use headcount_cluster::NodeId;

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
    endpoint: Endpoint,
    /// Whether it was made from a node's settings.
    is_from_settings: bool,
    clients: Option<RedisClients>,
    pub(super) key_prefix: Vec<u8>,
    pub(super) key: String,
    pub(super) name: Option<String>,
    /// The cluster name of its node.
    pub(super) cluster: Option<String>,
    pub(super) lease: Duration,
    /// The longest time for which rosters wait after a loss of data. A shorter lease limits it.
    pub(super) settling_time: Duration,
    pub(super) timeouts: Timeouts,
    pub(super) limits: Option<Limits>,
}

impl Default for RedisBuilder {
    fn default() -> Self {
        Self {
            endpoint: Endpoint::default(),
            is_from_settings: false,
            clients: None,
            key_prefix: Vec::new(),
            key: "socket.io".into(),
            name: None,
            cluster: None,
            lease: Duration::from_secs(10),
            // The longest delay between two attempts to connect, and a second.
            settling_time: Duration::from_secs(3),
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
    /// the corresponding parts of the URL. [`connect`](Self::connect) refuses other clients'
    /// options, such as `?ssl=true`, or `?db=3` after a host.
    pub fn url(mut self, url: impl Into<String>) -> Self {
        self.endpoint.url = Some(url.into());
        self
    }

    /// Sets the host and port.
    pub fn host(mut self, host: impl Into<String>, port: u16) -> Self {
        self.endpoint.host = Some(host.into());
        self.endpoint.port = Some(port);
        self.endpoint.unix_socket = None;
        self
    }

    /// Overrides the host and the port, where given.
    #[doc(hidden)]
    pub fn host_or_port(mut self, host: Option<&str>, port: Option<u16>) -> Self {
        self.endpoint.host = host.map(str::to_owned).or(self.endpoint.host);
        self.endpoint.port = port.or(self.endpoint.port);
        self
    }

    /// Sets the path of a Unix socket to connect to.
    pub fn unix_socket(mut self, path: impl Into<PathBuf>) -> Self {
        self.endpoint.unix_socket = Some(path.into());
        self
    }

    /// Sets the ACL user name, which needs a password. An empty one is the same as none.
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.endpoint.user = Some(user.into());
        self
    }

    /// Sets the password. An empty one is the same as none.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.endpoint.password = Some(password.into());
        self
    }

    /// Sets the database number. Topics are shared by all databases, so nodes in different databases
    /// need different [`key_prefix`](Self::key_prefix)es.
    pub fn database(mut self, number: i64) -> Self {
        self.endpoint.database = Some(number);
        self
    }

    /// Sets whether to use TLS, as `rediss://` does. Certificates are verified against the system's
    /// root certificates. `false` is an error beside `rediss://` or a certificate.
    pub fn tls(mut self, tls: bool) -> Self {
        self.endpoint.tls = Some(tls);
        self
    }

    /// Trusts these PEM root certificates in addition to the system's. Implies TLS.
    pub fn root_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.endpoint.tls_settings.roots = Some(pem.into());
        self
    }

    /// Sets the name that the server's certificate must list, and that is sent with SNI, if it differs
    /// from the host. It also applies to Sentinels. Implies TLS.
    pub fn tls_server_name(mut self, name: impl Into<String>) -> Self {
        self.endpoint.tls_settings.server_name = Some(name.into());
        self
    }

    /// Presents this certificate chain, with its private key, both in PEM format. Redis requires one
    /// unless `tls-auth-clients` is `no`. Implies TLS.
    pub fn client_certificate(
        mut self,
        chain: impl Into<Vec<u8>>,
        key: impl Into<Vec<u8>>,
    ) -> Self {
        self.endpoint.tls_settings.identity = Some((chain.into(), key.into()));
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
        self.endpoint.sentinel = Some((primary_name.into(), sentinels));
        self
    }

    /// Uses the caller's clients. The address, credential, database and TLS settings must then be
    /// left unset.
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

    /// Sets how long rosters wait for other nodes after Redis has lost its data, or has none yet.
    #[doc(hidden)] // for tests, each of which starts an empty Redis
    pub fn settling_time(mut self, time: Duration) -> Self {
        self.settling_time = time;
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
    /// same name, the address is invalid, or a setting cannot take effect. It is also an error if a
    /// node in another database has the same [`key_prefix`](Self::key_prefix). If two such nodes find
    /// each other only after an outage of Redis, the one that has connected later stops.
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

    /// Checks the settings without connecting.
    #[doc(hidden)] // for `doctor`
    pub fn check(&self) -> Result<(), Error> {
        self.dialers().map(drop)
    }

    /// The name of the database, user or password setting, if the URL has another value for it.
    #[doc(hidden)] // for a node's settings, among which none overrides another
    pub fn contradiction(&self) -> Option<&'static str> {
        self.endpoint.contradiction()
    }

    /// Records that it was made from a node's settings.
    #[doc(hidden)]
    pub fn mark_as_from_settings(mut self) -> Self {
        self.is_from_settings = true;
        self
    }

    #[doc(hidden)]
    pub fn is_from_settings(&self) -> bool {
        self.is_from_settings
    }

    #[doc(hidden)]
    pub fn has_url(&self, url: &str) -> bool {
        self.endpoint.url.as_deref() == Some(url)
    }

    /// Creates the dialers from the caller's clients, or else from the other settings.
    pub(super) fn dialers(&self) -> Result<Dialers, Error> {
        let Some(clients) = &self.clients else {
            let data = self.endpoint.dialer(self.timeouts.connect)?;
            return Ok(Dialers {
                publish: None,
                subscribe: data.clone(),
                data,
            });
        };
        if self.endpoint != Endpoint::default() {
            return Err(backend_error(
                "the address, login, database and TLS settings cannot be combined with `clients`; \
                 remove them, and configure the clients instead",
            ));
        }
        let dialer = |client| Dialer::from_client(client, self.timeouts.connect);
        Ok(Dialers {
            publish: Some(dialer(&clients.publish)),
            subscribe: dialer(&clients.subscribe),
            data: dialer(&clients.data),
        })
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

//! Connection setup for Redis.
//!
//! This module opens the sockets itself, for three reasons: it learns immediately when a connection
//! closes, it can enable TCP keepalive to detect a dead path, and TLS uses this crate's crypto
//! provider regardless of what the program has installed. The exception is a caller-supplied client
//! that uses TLS. Such a client opens its own connections, because this module has no access to its
//! certificates.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::executor::{self, timeout};
use redis::aio::{ConnectionLike, MultiplexedConnection, PubSub};
use redis::io::tcp::socket2::{SockRef, TcpKeepalive};
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, ConnectionInfo, Pipeline, RedisError,
    RedisFuture, RedisResult, Value,
};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::sentinel::{Address, Sentinels};
use super::tls::{self, TlsSettings};

/// TCP keepalive: the idle time, the probe interval, and the number of failed probes that close the
/// connection. This detects, for example, a firewall that has dropped the connection's state.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(10), Duration::from_secs(5), 3);

/// How long sent bytes may stay unacknowledged.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(25);

/// The ping interval for detecting the end of a connection opened by a caller-supplied client.
const PING_INTERVAL: Duration = Duration::from_millis(500);

/// Opens connections to one Redis.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    info: ConnectionInfo,
    mode: DialMode,
    timeout: Duration,
    /// If set, they name the host and the port.
    sentinels: Option<Arc<Sentinels>>,
}

/// A server's reply to `ROLE`.
pub(super) enum Role {
    Primary,
    ReplicaOf(Address),
    Other,
}

#[derive(Clone)]
enum DialMode {
    Plain,
    /// With the name to verify, if that is not the host's.
    Tls(TlsConnector, Option<ServerName<'static>>),
    Client(Box<Client>),
}

impl std::fmt::Debug for DialMode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Plain => "Plain",
            Self::Tls(..) => "Tls",
            Self::Client(_) => "Client",
        })
    }
}

/// A command connection. It stays open until the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    commands: MultiplexedConnection,
    /// The address that Sentinel had named.
    pub(crate) primary: Option<Address>,
    closed: CancellationToken,
    _driver: Arc<AbortOnDropHandle<()>>,
}

impl Connection {
    fn new(
        commands: MultiplexedConnection,
        driver: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let closed = CancellationToken::new();
        let guard = closed.clone().drop_guard();
        let task = executor::spawn(async move {
            driver.await;
            drop(guard);
        });
        Self {
            commands,
            primary: None,
            closed,
            _driver: Arc::new(AbortOnDropHandle::new(task)),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Returns when the connection ends.
    pub(super) fn wait_closed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.closed.clone().cancelled_owned()
    }
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        self.commands.req_packed_command(command)
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        commands: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.commands.req_packed_commands(commands, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.commands.get_db()
    }
}

impl Dialer {
    /// Creates a dialer for the address of a caller-supplied client.
    pub(crate) fn from_client(client: &Client, timeout: Duration) -> Self {
        let info = client.get_connection_info().clone();
        let mode = match info.addr() {
            ConnectionAddr::TcpTls { .. } => DialMode::Client(Box::new(client.clone())),
            _ => DialMode::Plain,
        };
        Self {
            info,
            mode,
            timeout,
            sentinels: None,
        }
    }

    /// Creates a dialer for an address. `tls` applies only if the address asks for TLS.
    pub(crate) fn from_info(
        info: ConnectionInfo,
        tls: &TlsSettings,
        timeout: Duration,
    ) -> Result<Self, String> {
        let mode = match info.addr() {
            ConnectionAddr::TcpTls { .. } => DialMode::Tls(tls.connector()?, tls.server_name()?),
            _ => DialMode::Plain,
        };
        Ok(Self {
            info,
            mode,
            timeout,
            sentinels: None,
        })
    }

    /// Makes it connect to the primary that these Sentinels name.
    pub(crate) fn with_sentinels(mut self, sentinels: Sentinels) -> Self {
        self.sentinels = Some(Arc::new(sentinels));
        self
    }

    pub(super) fn has_tls(&self) -> bool {
        matches!(self.info.addr(), ConnectionAddr::TcpTls { .. })
    }

    /// Host and port, a path, or the name by which Sentinel knows the primary.
    pub(crate) fn endpoint(&self) -> String {
        match &self.sentinels {
            Some(sentinels) => format!("{} (through Sentinel)", sentinels.primary_name),
            None => self.info.addr().to_string(),
        }
    }

    pub(crate) fn database(&self) -> i64 {
        self.info.redis_settings().db()
    }

    /// Opens a connection for commands.
    pub(crate) async fn open(&self) -> RedisResult<Connection> {
        let (Some(sentinels), Some(primary)) = (&self.sentinels, self.find_primary().await?) else {
            return self.open_at(None).await;
        };
        let opened = self.open_at(Some(&primary)).await;
        let mut connection = opened.map_err(|error| sentinels.explain(error))?;
        // If the ACL denies this, a rejected write reveals a replica.
        if let Some(Role::ReplicaOf(_) | Role::Other) = self.role(&mut connection).await {
            let (host, port) = primary;
            let reason = format!("Sentinel names {host}:{port}, which is not a primary yet");
            return Err(sentinels.explain(io::Error::other(reason).into()));
        }
        connection.primary = Some(primary);
        Ok(connection)
    }

    /// Asks the Sentinels for the primary. `None` without Sentinel.
    pub(super) async fn find_primary(&self) -> RedisResult<Option<Address>> {
        match &self.sentinels {
            Some(sentinels) => Box::pin(sentinels.primary(self)).await.map(Some),
            None => Ok(None),
        }
    }

    /// `None` if the server does not say.
    pub(super) async fn role(&self, connection: &mut Connection) -> Option<Role> {
        let command = redis::cmd("ROLE");
        let reply = self.with_timeout(command.query_async(connection)).await;
        let Ok(Value::Array(reply)) = reply else {
            return None;
        };
        Some(match &reply[..] {
            [Value::BulkString(role), ..] if role == b"master" => Role::Primary,
            [_, Value::BulkString(host), Value::Int(port), ..] => {
                let host = String::from_utf8_lossy(host).into_owned();
                u16::try_from(*port).map_or(Role::Other, |port| Role::ReplicaOf((host, port)))
            }
            _ => Role::Other,
        })
    }

    /// Opens a connection for commands to this address, or else to the configured one.
    pub(super) async fn open_at(&self, address: Option<&Address>) -> RedisResult<Connection> {
        // Commands have their own timeouts. If they waited for room in the buffer, those that are not
        // being polled would be granted all of it, and block the connection.
        let config = AsyncConnectionConfig::new()
            .set_pipeline_buffer_size(tokio::sync::Semaphore::MAX_PERMITS)
            .set_connection_timeout(Some(self.timeout))
            .set_response_timeout(None);
        self.with_timeout(async {
            if let DialMode::Client(client) = &self.mode {
                let commands = client
                    .get_multiplexed_async_connection_with_config(&config)
                    .await?;
                return Ok(Connection::new(
                    commands.clone(),
                    ping_until_closed(commands),
                ));
            }
            let settings = self.info.redis_settings();
            let stream = self.open_stream(address).await?;
            let opened = MultiplexedConnection::new_with_config(settings, stream, config).await;
            let (commands, driver) = opened.map_err(|error| match self.mode {
                // With TLS 1.3, a server refuses a client only after the handshake.
                DialMode::Tls(..) if error.is_io_error() => tls::refused_client(&error),
                DialMode::Tls(..) | DialMode::Plain | DialMode::Client(_) => error,
            })?;
            Ok(Connection::new(commands, driver))
        })
        .await
        .map_err(explain_setup)
    }

    /// Opens a pub/sub connection.
    pub(crate) async fn open_pubsub(&self) -> RedisResult<PubSub> {
        let primary = self.find_primary().await?;
        self.with_timeout(async {
            match &self.mode {
                DialMode::Client(client) => client.get_async_pubsub().await,
                DialMode::Plain | DialMode::Tls(..) => {
                    let stream = self.open_stream(primary.as_ref()).await?;
                    PubSub::new(self.info.redis_settings(), stream).await
                }
            }
        })
        .await
        .map_err(explain_setup)
    }

    pub(crate) async fn with_timeout<T>(
        &self,
        open: impl Future<Output = RedisResult<T>>,
    ) -> RedisResult<T> {
        timeout(self.timeout, executor::with_runtime(Box::pin(open)))
            .await
            .unwrap_or_else(|_| Err(io::Error::from(ErrorKind::TimedOut).into()))
    }

    async fn open_stream(&self, address: Option<&Address>) -> io::Result<Box<dyn Stream>> {
        let (host, port) = match self.info.addr() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                address.map_or((host, *port), |(host, port)| (host, *port))
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => {
                return Ok(Box::new(tokio::net::UnixStream::connect(path).await?));
            }
            other => {
                return Err(io::Error::new(
                    ErrorKind::Unsupported,
                    format!("the address {other} is not supported on this system"),
                ));
            }
        };
        let stream = TcpStream::connect((host.as_str(), port)).await?;
        configure_socket(&stream)?;
        let DialMode::Tls(connector, name) = &self.mode else {
            return Ok(Box::new(stream));
        };
        let name = (name
            .clone()
            .map_or_else(|| ServerName::try_from(host.clone()), Ok))
        .map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
        Ok(Box::new(connector.connect(name, stream).await?))
    }
}

fn explain_setup(error: RedisError) -> RedisError {
    // Redis repeats the arguments of an unknown command, and those of `HELLO` include the password.
    let is_echo = |it: &str| it.contains("unknown command") && it.contains("HELLO");
    if error.detail().is_some_and(is_echo) {
        return RedisError::from((
            redis::ErrorKind::RESP3NotSupported,
            "it has no HELLO command",
        ));
    }
    tls::explain(error)
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Configures the kernel to close the connection when the other side stops responding, and to
/// discard unsent commands once it is closed. They would otherwise be executed after an outage, long
/// after their calls have failed.
fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (idle, interval, retries) = KEEPALIVE;
    let socket = SockRef::from(stream);
    socket.set_linger(Some(Duration::ZERO))?;
    socket.set_tcp_keepalive(
        &TcpKeepalive::new()
            .with_time(idle)
            .with_interval(interval)
            .with_retries(retries),
    )?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
    Ok(())
}

async fn ping_until_closed(mut commands: MultiplexedConnection) {
    loop {
        executor::sleep(PING_INTERVAL).await;
        let result: RedisResult<Value> = redis::cmd("PING").query_async(&mut commands).await;
        // A permission error is still a reply, so the connection is alive.
        if result.is_err_and(|error: RedisError| error.is_unrecoverable_error()) {
            return;
        }
    }
}

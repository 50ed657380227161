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
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::sentinel::{Address, Sentinels};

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

/// Certificates and keys for TLS, in PEM format.
#[derive(Clone, Default)]
pub(crate) struct TlsFiles {
    /// Trusted in addition to the system's roots.
    pub(crate) roots: Option<Vec<u8>>,
    /// The client's certificate chain and its private key.
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
}

#[derive(Clone)]
enum DialMode {
    Plain,
    Tls(TlsConnector),
    Client(Box<Client>),
}

impl std::fmt::Debug for DialMode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Plain => "Plain",
            Self::Tls(_) => "Tls",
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
        tls: &TlsFiles,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mode = match info.addr() {
            ConnectionAddr::TcpTls { insecure: true, .. } => {
                return Err(io::Error::new(
                    ErrorKind::Unsupported,
                    "certificates are always verified; remove `#insecure`",
                ));
            }
            ConnectionAddr::TcpTls { .. } => DialMode::Tls(tls_connector(tls)?),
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

    pub(crate) fn sentinels(&self) -> Option<&Sentinels> {
        self.sentinels.as_deref()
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
        let Some(primary) = self.find_primary().await? else {
            return self.open_at(None).await;
        };
        let mut connection = self.open_at(Some(&primary)).await?;
        let role = redis::cmd("ROLE");
        // If the ACL denies this, a rejected write reveals a replica.
        if let Ok(Value::Array(role)) = self.with_timeout(role.query_async(&mut connection)).await
            && role.first() != Some(&Value::BulkString(b"master".into()))
        {
            let (host, port) = primary;
            let reason = format!("Sentinel names {host}:{port}, which is not a primary yet");
            return Err(io::Error::other(reason).into());
        }
        connection.primary = Some(primary);
        Ok(connection)
    }

    /// `None` without Sentinel.
    async fn find_primary(&self) -> RedisResult<Option<Address>> {
        match &self.sentinels {
            Some(sentinels) => Box::pin(sentinels.primary()).await.map(Some),
            None => Ok(None),
        }
    }

    /// Opens a connection for commands to this address, or else to the configured one.
    pub(super) async fn open_at(&self, address: Option<&Address>) -> RedisResult<Connection> {
        // Commands have their own timeouts.
        let config = AsyncConnectionConfig::new()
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
                DialMode::Tls(_) if error.is_io_error() => refused_client(&error).into(),
                DialMode::Tls(_) | DialMode::Plain | DialMode::Client(_) => error,
            })?;
            Ok(Connection::new(commands, driver))
        })
        .await
    }

    /// Opens a pub/sub connection.
    pub(crate) async fn open_pubsub(&self) -> RedisResult<PubSub> {
        let primary = self.find_primary().await?;
        self.with_timeout(async {
            match &self.mode {
                DialMode::Client(client) => client.get_async_pubsub().await,
                DialMode::Plain | DialMode::Tls(_) => {
                    let stream = self.open_stream(primary.as_ref()).await?;
                    PubSub::new(self.info.redis_settings(), stream).await
                }
            }
        })
        .await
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
        let DialMode::Tls(connector) = &self.mode else {
            return Ok(Box::new(stream));
        };
        let name = ServerName::try_from(host.clone())
            .map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
        match connector.connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => match error.get_ref().and_then(|it| it.downcast_ref()) {
                Some(rustls::Error::AlertReceived(_)) => Err(refused_client(&error)),
                Some(_) | None => Err(error),
            },
        }
    }
}

fn refused_client(cause: &impl std::fmt::Display) -> io::Error {
    io::Error::other(format!(
        "it has ended the TLS connection ({cause}), perhaps because it requires a client \
         certificate that it trusts (`tls-auth-clients`): set `client_certificate` and `client_key`"
    ))
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Configures the kernel to close the connection when the other side stops responding.
fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (idle, interval, retries) = KEEPALIVE;
    let socket = SockRef::from(stream);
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

fn tls_connector(files: &TlsFiles) -> io::Result<TlsConnector> {
    let invalid = |error: rustls::Error| io::Error::new(ErrorKind::InvalidInput, error);
    let mut store = RootCertStore::empty();
    // System certificates that cannot be parsed are skipped, and so not trusted.
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    for certificate in files
        .roots
        .as_deref()
        .into_iter()
        .flat_map(CertificateDer::pem_slice_iter)
    {
        let certificate = certificate
            .map_err(|error| io::Error::new(ErrorKind::InvalidInput, error.to_string()))?;
        store.add(certificate).map_err(invalid)?;
    }
    let config =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let config = config
        .with_safe_default_protocol_versions()
        .map_err(invalid)?;
    let config = config.with_root_certificates(store);
    let Some((chain, key)) = &files.identity else {
        return Ok(Arc::new(config.with_no_client_auth()).into());
    };
    let unusable = |what: &str| io::Error::new(ErrorKind::InvalidInput, what.to_owned());
    let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
    let chain = (chain.ok().filter(|chain| !chain.is_empty()))
        .ok_or_else(|| unusable("`client_certificate` contains no certificate in PEM format"))?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| unusable("`client_key` contains no unencrypted private key in PEM format"))?;
    let config = config.with_client_auth_cert(chain, key).map_err(|error| {
        unusable(&format!(
            "`client_key` does not fit `client_certificate`: {error}"
        ))
    })?;
    Ok(Arc::new(config).into())
}

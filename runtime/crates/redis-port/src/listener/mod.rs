//! Listeners for Redis clients: a TCP port with optional TLS, and a Unix socket.
//!
//! The number of client connections is limited, so that enough file descriptors remain for the
//! node's links.

use std::io::{self, Write as _};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use self::tls::Tls;
use self::unix::UnixSocket;
use super::connection::serve;
use super::{CLIENT_TIMEOUT, ServerState};
use crate::SettingError;
use crate::connection::clients::Client;
use crate::connection::direct_writes;
use crate::monitoring::port_health::{AT_LIMIT, PortHealth};
use crate::protocol::stream::Stream;
use headcount_cluster::platform::open_files::{self, NODE_FILES};
use headcount_cluster::platform::spawner::Spawner;
use headcount_cluster::primitives::addr::canonical;

pub(super) mod tls;
mod unix;
mod validity;

/// The idle time before TCP keepalive probes begin. They detect a dead client machine, ending its
/// subscriptions.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);

/// The unsent bytes at which a socket accepts no more. Linux would otherwise take 4 MB for each stalled
/// client, outside the budget and inside the container's limit. Bytes in flight are not limited.
#[cfg(target_os = "linux")]
const MAX_UNSENT_SOCKET_BYTES: u32 = 64 * 1024;

const MAX_CLIENTS_REPLY: &[u8] = b"-ERR max number of clients reached (resp.max_connections)\r\n";

pub(super) struct RespListener {
    server: Arc<ServerState>,
    tcp: Option<TcpListener>,
    unix: Option<UnixSocket>,
    permits: Arc<Semaphore>,
    /// The worker threads, each started when it gets its first connection.
    workers: Vec<Option<Spawner>>,
    shutdown: CancellationToken,
}

/// An accepted connection that is being handed to a worker thread.
enum Accepted {
    Tcp(std::net::TcpStream),
    Unix(unix::Accepted),
}

impl RespListener {
    /// Binds the first free TCP address, and the Unix socket.
    pub(super) fn bind(
        server: Arc<ServerState>,
        shutdown: CancellationToken,
    ) -> Result<Self, SettingError> {
        let (node, settings) = (server.node.me().node, &server.settings);
        let addrs = &settings.tcp_addrs;
        let to_error = |setting, reason| SettingError { setting, reason };
        let tls = Tls::load(&node, settings)?.map(|tls| server.handle.tls.get_or_init(|| tls));
        let tcp = (!addrs.is_empty())
            .then(|| headcount_cluster::platform::tcp::bind_first_free(addrs))
            .transpose();
        let tcp = tcp.map_err(|cause| {
            to_error(
                "resp.listen",
                format!(
                    "this node cannot listen on {}: {cause}; a Redis server may be using the port",
                    addrs[0]
                ),
            )
        })?;
        let unix = settings.unix_socket.as_deref().map(|path| {
            let describe =
                |cause| format!("this node cannot listen on {}: {cause}", path.display());
            UnixSocket::bind(path).map_err(|cause| to_error("resp.unix_socket", describe(cause)))
        });
        let unix = unix.transpose()?;
        let address = tcp.as_ref().and_then(|tcp| tcp.local_addr().ok());
        let scheme = if tls.is_some() { "rediss" } else { "redis" };
        let urls = address
            .map(|address| format!("{scheme}://{address}"))
            .into_iter();
        for url in urls.chain(
            settings
                .unix_socket
                .iter()
                .map(|path| format!("unix://{}", path.display())),
        ) {
            tracing::info!(%node, "listening for Redis clients on {url}");
        }
        address.inspect(|address| _ = server.handle.address.set(*address));
        let max_clients = raise_file_limit(settings.max_connections);
        if max_clients < settings.max_connections {
            tracing::warn!(
                %node,
                "the open file limit allows only {max_clients} Redis clients; raise it (`ulimit -n`, LimitNOFILE), or lower \
                 `resp.max_connections`"
            );
        }
        let workers =
            (std::thread::available_parallelism().map_or(1, NonZeroUsize::get) / 2).max(1);
        let permits = Arc::new(Semaphore::new(max_clients));
        server
            .handle
            .health
            .permits
            .get_or_init(|| Arc::clone(&permits));
        Ok(Self {
            server,
            tcp,
            unix,
            permits,
            workers: vec![None; workers],
            shutdown,
        })
    }

    pub(super) async fn run(mut self) {
        loop {
            if let Err(error) = self
                .accept()
                .await
                .and_then(|accepted| self.spawn_connection(accepted))
            {
                self.server
                    .record_dropped("a client", &format!("could not be accepted: {error}"));
                if error.kind() != io::ErrorKind::ConnectionAborted {
                    let reason = format!("the Redis port cannot accept connections: {error}");
                    self.server.handle.health.refusal.set(reason);
                }
                // If file descriptors have run out, an immediate retry would fail too.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }

    async fn accept(&self) -> io::Result<Accepted> {
        let by_tcp = async { Some(self.tcp.as_ref()?.accept().await) };
        let by_unix = async { Some(self.unix.as_ref()?.accept().await) };
        tokio::select! {
            biased;
            Some(accepted) = by_unix => accepted.map(Accepted::Unix),
            Some(accepted) = by_tcp => accepted?.0.into_std().map(Accepted::Tcp),
        }
    }

    fn spawn_connection(&mut self, mut accepted: Accepted) -> io::Result<()> {
        let (peer_addr, local_addr) = match &accepted {
            Accepted::Tcp(stream) => (
                stream.peer_addr().ok().map(canonical),
                stream.local_addr().ok().map(canonical),
            ),
            Accepted::Unix(_) => (None, None),
        };
        let client = Client::new(
            &self.server,
            self.server.clients.next_id(),
            peer_addr,
            local_addr,
        );
        let tls = self.server.handle.tls.get().map(Tls::acceptor);
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            let handle = &self.server.handle;
            handle.rejected.fetch_add(1, Ordering::Relaxed);
            handle.health.refusal.set(AT_LIMIT);
            self.server.record_dropped(
                &client.peer_addr(),
                "exceeded the connection limit (resp.max_connections)",
            );
            let _ = match &mut accepted {
                Accepted::Tcp(_) if tls.is_some() => Ok(()),
                Accepted::Tcp(stream) => stream.write_all(MAX_CLIENTS_REPLY),
                Accepted::Unix(stream) => stream.write_all(MAX_CLIENTS_REPLY),
            };
            return Ok(());
        };
        let index = client.id as usize % self.workers.len();
        let worker = match &mut self.workers[index] {
            Some(worker) => worker,
            none => {
                let worker = Spawner::on_new_thread("headcount-resp", self.shutdown.clone())?;
                let store = self.server.store.clone();
                worker.spawn(|| direct_writes::run(Some(store)));
                none.insert(worker)
            }
        };
        let server = Arc::clone(&self.server);
        let guard = crate::connection::clients::ClientGuard::new(&server, client);
        worker.spawn(async move || {
            match accepted.into_stream(tls, &server.handle.health).await {
                Ok(stream) => serve(stream, guard).await,
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {} // a probe of the port
                Err(error) => server.record_dropped(
                    &guard.peer_addr(),
                    &format!("failed during connection setup: {error}"),
                ),
            }
            drop(permit);
        });
        Ok(())
    }
}

impl Accepted {
    async fn into_stream(
        self,
        tls: Option<TlsAcceptor>,
        health: &PortHealth,
    ) -> io::Result<Box<dyn Stream>> {
        let stream = match self {
            Self::Tcp(stream) => tokio::net::TcpStream::from_std(stream)?,
            Self::Unix(stream) => return unix::into_stream(stream),
        };
        stream.set_nodelay(true)?;
        // Some sandboxed kernels lack the option.
        #[cfg(target_os = "linux")]
        let _ = SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_SOCKET_BYTES);
        SockRef::from(&stream).set_tcp_keepalive(
            &TcpKeepalive::new()
                .with_time(KEEPALIVE_IDLE)
                .with_interval(KEEPALIVE_IDLE / 5),
        )?;
        let Some(tls) = tls else {
            return Ok(Box::new(stream));
        };
        let stream = tokio::time::timeout(CLIENT_TIMEOUT, Box::pin(tls.accept(stream))).await?;
        match stream.as_ref().map_err(|it| it.get_ref()?.downcast_ref()) {
            Ok(_) => health.tls_alert.clear(),
            Err(Some(rustls::Error::AlertReceived(alert))) => {
                let reason = format!("clients end the TLS handshake with {alert:?}");
                health.tls_alert.set(reason);
            }
            Err(_) => {}
        }
        Ok(Box::new(stream.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("this port accepts only TLS, and the handshake failed: {error}"),
            )
        })?))
    }
}

/// Raises the open file limit to fit `clients` connections, as Redis does. Returns how many fit. Under
/// a low limit, the rest of the process keeps half of the files.
fn raise_file_limit(clients: usize) -> usize {
    let files = open_files::raise_limit(NODE_FILES.saturating_add(clients as u64));
    clients.min((files - NODE_FILES.min(files / 2)) as usize)
}

//! Listeners for Redis clients: a TCP port with optional TLS, and a Unix socket.
//!
//! Client connections never use the file descriptors that the node needs for its links.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use self::unix::UnixSocket;
use super::clients::Client;
use super::connection::{Stream, serve};
use super::{Door, PATIENCE};
use crate::game::lease::Spawner;
use crate::node::{NodeError, Tls};

mod unix;

/// The idle time before TCP keepalive probes begin. They detect a dead client machine, ending its subscriptions.
const KEEPALIVE: Duration = Duration::from_secs(15);

const FULL: &[u8] = b"-ERR max number of clients reached (resp.max_connections)\r\n";

pub(super) struct Entrance {
    door: Arc<Door>,
    tcp: Option<TcpListener>,
    unix: Option<UnixSocket>,
    seats: Arc<Semaphore>,
    /// The worker threads, each started when it gets its first connection.
    threads: Vec<Option<Spawner>>,
    ended: CancellationToken,
}

/// An accepted connection that is being handed to a worker thread.
enum Accepted {
    Tcp(std::net::TcpStream),
    Unix(unix::Accepted),
}

impl Entrance {
    /// Binds the first free TCP address, and the Unix socket.
    pub(super) fn bind(door: Arc<Door>, addrs: &[SocketAddr], ended: CancellationToken) -> Result<Self, NodeError> {
        let (node, settings) = (door.node.me().node, &door.settings);
        let failed = |setting, reason| NodeError::Resp { setting, reason };
        let tls = Tls::load(&node, settings)?.map(|tls| door.node.resp.tls.get_or_init(|| tls));
        let tcp = (!addrs.is_empty()).then(|| crate::server::tcp::listen_at_first(addrs)).transpose();
        let tcp = tcp.map_err(|why| {
            failed(
                "resp.listen",
                format!("this node cannot listen on {}: {why}; a Redis server may be using the port", addrs[0]),
            )
        })?;
        let unix = settings.unix_socket.as_deref().map(|path| {
            let cannot = |why| format!("this node cannot listen on {}: {why}", path.display());
            UnixSocket::bind(path).map_err(|why| failed("resp.unix_socket", cannot(why)))
        });
        let unix = unix.transpose()?;
        let address = tcp.as_ref().and_then(|tcp| tcp.local_addr().ok());
        let scheme = if tls.is_some() { "rediss" } else { "redis" };
        let places = address.map(|address| format!("{scheme}://{address}")).into_iter();
        for place in places.chain(settings.unix_socket.iter().map(|path| format!("unix://{}", path.display()))) {
            tracing::info!(%node, "listening for Redis clients on {place}");
        }
        address.inspect(|address| _ = door.node.resp.address.set(*address));
        let seats = unix::make_room(settings.max_connections);
        if seats < settings.max_connections {
            tracing::warn!(
                %node,
                "the open file limit allows only {seats} Redis clients; raise it (`ulimit -n`, LimitNOFILE), or lower \
                 `resp.max_connections`"
            );
        }
        let threads = (std::thread::available_parallelism().map_or(1, NonZeroUsize::get) / 2).max(1);
        Ok(Self { door, tcp, unix, seats: Arc::new(Semaphore::new(seats)), threads: vec![None; threads], ended })
    }

    pub(super) async fn admit(mut self) {
        loop {
            if let Err(error) = self.accept().await.and_then(|accepted| self.seat(accepted)) {
                self.door.note_dropped("a client", &format!("could not be accepted: {error}"));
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

    fn seat(&mut self, mut accepted: Accepted) -> io::Result<()> {
        let (from, to) = match &accepted {
            Accepted::Tcp(stream) => (stream.peer_addr().ok(), stream.local_addr().ok()),
            Accepted::Unix(_) => (None, None),
        };
        let client = Client::new(self.door.clients.next_id(), from, to, self.door.settings.max_unread_bytes);
        let tls = self.door.node.resp.tls.get().map(Tls::acceptor);
        let Ok(seat) = Arc::clone(&self.seats).try_acquire_owned() else {
            self.door.note_dropped(&client.from(), "exceeded the connection limit (resp.max_connections)");
            let _ = match &mut accepted {
                Accepted::Tcp(_) if tls.is_some() => Ok(()),
                Accepted::Tcp(stream) => stream.write_all(FULL),
                Accepted::Unix(stream) => stream.write_all(FULL),
            };
            return Ok(());
        };
        let turn = client.id as usize % self.threads.len();
        let thread = match &mut self.threads[turn] {
            Some(thread) => thread,
            none => none.insert(Spawner::on_new_thread("headcount-resp", self.ended.clone())?),
        };
        let door = Arc::clone(&self.door);
        let entered = super::clients::Entered::new(&door, client);
        thread.spawn(async move || {
            match accepted.open(tls).await {
                Ok(stream) => serve(stream, entered).await,
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {} // a probe of the port
                Err(error) => door.note_dropped(&entered.from(), &format!("failed during connection setup: {error}")),
            }
            drop(seat);
        });
        Ok(())
    }
}

impl Accepted {
    async fn open(self, tls: Option<TlsAcceptor>) -> io::Result<Box<dyn Stream>> {
        let stream = match self {
            Self::Tcp(stream) => tokio::net::TcpStream::from_std(stream)?,
            Self::Unix(stream) => return unix::open(stream),
        };
        stream.set_nodelay(true)?;
        SockRef::from(&stream)
            .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 5))?;
        let Some(tls) = tls else { return Ok(Box::new(stream)) };
        let stream = tokio::time::timeout(PATIENCE, Box::pin(tls.accept(stream))).await?;
        Ok(Box::new(stream.map_err(|error| {
            io::Error::new(error.kind(), format!("this port accepts only TLS, and the handshake failed: {error}"))
        })?))
    }
}

//! A loopback network that can be partitioned without privileges.
//!
//! Each node advertises the address of a relay, so all traffic between nodes passes through this
//! process. A partition drops datagrams and stalls connections, as a cut cable does. It never closes
//! or refuses a connection, because nodes take that as evidence of a crash.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::link::handshake::{PREFIX_BYTES, Versions, decode_hello, decode_prefix};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Large enough for any datagram.
const BUFFER_BYTES: usize = 1 << 16;

/// How many TCP ports are tried for one whose UDP port is free too.
const BIND_ATTEMPTS: usize = 100;

/// The delay after a failed `accept`, which would otherwise fail again at once.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The relays of all nodes, which are identified by their index.
pub(super) struct Network {
    routes: Arc<Routes>,
    acceptors: Vec<JoinHandle<()>>,
}

struct Routes {
    relays: Vec<Relay>,
    /// The node that is partitioned from all others.
    isolated: watch::Sender<Option<usize>>,
}

struct Relay {
    address: SocketAddr,
    datagrams: UdpSocket,
    /// Where the node itself listens.
    target: Mutex<Option<SocketAddr>>,
}

impl Network {
    /// Starts one relay for each node.
    pub(super) fn start(nodes: usize) -> io::Result<Self> {
        let mut relays = Vec::new();
        let mut listeners = Vec::new();
        for _ in 0..nodes {
            let (listener, datagrams) = bind_free_port()?;
            listener.set_nonblocking(true)?;
            datagrams.set_nonblocking(true)?;
            relays.push(Relay {
                address: listener.local_addr()?,
                datagrams: UdpSocket::from_std(datagrams)?,
                target: Mutex::new(None),
            });
            listeners.push(TcpListener::from_std(listener)?);
        }
        let routes = Arc::new(Routes {
            relays,
            isolated: watch::Sender::new(None),
        });
        let mut acceptors = Vec::new();
        for (node, listener) in listeners.into_iter().enumerate() {
            tokio::spawn(Arc::clone(&routes).relay_datagrams(node));
            acceptors.push(tokio::spawn(Arc::clone(&routes).accept(node, listener)));
        }
        Ok(Self { routes, acceptors })
    }

    /// The address that a node must advertise.
    pub(super) fn address(&self, node: usize) -> SocketAddr {
        self.routes.relays[node].address
    }

    /// Sets the address on which a node listens.
    pub(super) fn route(&self, node: usize, target: SocketAddr) {
        *self.routes.relays[node].target.lock() = Some(target);
    }

    /// Partitions a node from all others.
    pub(super) fn isolate(&self, node: usize) {
        self.routes.isolated.send_replace(Some(node));
    }

    /// Ends the partition. Stalled connections resume.
    pub(super) fn heal(&self) {
        self.routes.isolated.send_replace(None);
    }

    /// Refuses connections to a node, as the operating system does once its process has exited.
    pub(super) fn close_port(&self, node: usize) {
        self.acceptors[node].abort();
    }
}

impl Routes {
    async fn relay_datagrams(self: Arc<Self>, to: usize) {
        let relay = &self.relays[to];
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            // Windows reports here that an earlier datagram was sent to a closed port.
            let Ok((length, source)) = relay.datagrams.recv_from(&mut buffer).await else {
                continue;
            };
            let is_sender = |relay: &Relay| *relay.target.lock() == Some(source);
            let from = self.relays.iter().position(is_sender);
            let target = *relay.target.lock();
            if let (Some(from), Some(target)) = (from, target)
                && are_connected(*self.isolated.borrow(), from, to)
            {
                // It is sent from the sender's relay, so that the reply is relayed too.
                let sender = &self.relays[from].datagrams;
                let _ = sender.send_to(&buffer[..length], target).await;
            }
        }
    }

    async fn accept(self: Arc<Self>, to: usize, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((dialer, _)) => {
                    tokio::spawn(Arc::clone(&self).relay_connection(dialer, to));
                }
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            }
        }
    }

    async fn relay_connection(self: Arc<Self>, mut dialer: TcpStream, to: usize) -> io::Result<()> {
        let (hello, advertised) = read_hello(&mut dialer).await?;
        let is_dialer = |relay: &Relay| Some(relay.address) == advertised;
        // A client, such as `headcount ask`, is on the side of the node that it calls.
        let from = self.relays.iter().position(is_dialer).unwrap_or(to);
        let mut next_byte = [0];
        tokio::select! {
            biased;
            () = self.wait_until_connected(from, to) => {}
            // The dialer timed out during the partition.
            Ok(0) | Err(_) = dialer.peek(&mut next_byte) => return Ok(()),
        }
        let Some(target) = *self.relays[to].target.lock() else {
            return Ok(());
        };
        let mut acceptor = TcpStream::connect(target).await?;
        dialer.set_nodelay(true)?;
        acceptor.set_nodelay(true)?;
        acceptor.write_all(&hello).await?;
        let (from_dialer, to_dialer) = dialer.split();
        let (from_acceptor, to_acceptor) = acceptor.split();
        tokio::join!(
            self.copy(from_dialer, to_acceptor, from, to),
            self.copy(from_acceptor, to_dialer, to, from),
        );
        Ok(())
    }

    /// Copies one direction of a connection. A partition delays both its bytes and its end.
    async fn copy(
        &self,
        mut source: ReadHalf<'_>,
        mut sink: WriteHalf<'_>,
        from: usize,
        to: usize,
    ) {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = source.read(&mut buffer).await.unwrap_or(0);
            self.wait_until_connected(from, to).await;
            if length == 0 || sink.write_all(&buffer[..length]).await.is_err() {
                let _ = sink.shutdown().await;
                return;
            }
        }
    }

    async fn wait_until_connected(&self, from: usize, to: usize) {
        let mut isolated = self.isolated.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _ = isolated.wait_for(|it| are_connected(*it, from, to)).await;
    }
}

fn are_connected(isolated: Option<usize>, from: usize, to: usize) -> bool {
    (isolated == Some(from)) == (isolated == Some(to))
}

/// Reads the first message of a connection. Returns its bytes and, if the dialer is a node, the
/// address that it advertises. Nothing else identifies the dialer, as all nodes share an IP address.
async fn read_hello(dialer: &mut TcpStream) -> io::Result<(Vec<u8>, Option<SocketAddr>)> {
    let mut prefix = [0; PREFIX_BYTES];
    dialer.read_exact(&mut prefix).await?;
    let (versions, length) = decode_prefix(&prefix).map_err(io::Error::other)?;
    let mut body = vec![0; length];
    dialer.read_exact(&mut body).await?;
    let hello = Versions::OURS
        .common(versions)
        .and_then(|_| decode_hello(&body).ok());
    let advertised = hello.map(|hello| hello.member.addr);
    Ok(([&prefix[..], &body].concat(), advertised))
}

/// Binds a loopback port that is free for both TCP and UDP.
pub(super) fn bind_free_port() -> io::Result<(std::net::TcpListener, std::net::UdpSocket)> {
    let mut attempts = 1;
    loop {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        match std::net::UdpSocket::bind(listener.local_addr()?) {
            Ok(datagrams) => return Ok((listener, datagrams)),
            Err(error) if attempts == BIND_ATTEMPTS => return Err(error),
            Err(_) => attempts += 1,
        }
    }
}

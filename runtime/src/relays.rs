//! A loopback network that can be partitioned without privileges, for the demo and for the test
//! clusters of the npm package.
//!
//! Each node advertises the address of a relay, so all traffic between nodes passes through this
//! process. A partition drops datagrams and stalls connections, as a cut cable does. It never closes
//! or refuses a connection, because nodes take that as evidence of a crash.
//!
//! Nodes accept a FIN as [proof of an exit](headcount_cluster::link::idle) only if both ends have
//! reported the same addresses, because an ordinary proxy also sends FINs of its own. Invariant: once
//! a relay has connected two nodes, it sends a FIN only if it has received one, and otherwise ends
//! the connection with a reset. It may therefore translate the addresses in the nodes' greetings, so
//! that they see a direct connection. No setting makes a node trust any other proxy.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_cluster::link::handshake::{
    Hello, HelloReply, Intent, PREFIX_BYTES, Versions, decode_hello, decode_prefix, decode_reply,
    encode,
};
use headcount_cluster::link::idle::Greeting;
use headcount_cluster::primitives::codec;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Large enough for any datagram.
const BUFFER_BYTES: usize = 1 << 16;

/// How many TCP ports are tried for one whose UDP port is free too.
const BIND_ATTEMPTS: usize = 100;

/// The delay after a failed `accept`, which would otherwise fail again at once.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The relays of all nodes, which are identified by their index. The nodes must have no cluster key.
///
/// Dropping it closes all connections, so stop the nodes first.
#[derive(Debug)]
pub struct Network(Arc<Routes>);

#[derive(Debug)]
struct Routes {
    relays: Vec<Relay>,
    /// Each node's side of the partition. Without one, all are equal.
    sides: watch::Sender<Vec<u32>>,
    /// The dialer and the acceptor of each open idle connection.
    idle_connections: Mutex<Vec<(usize, usize)>>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

#[derive(Debug)]
struct Relay {
    address: SocketAddr,
    datagrams: UdpSocket,
    /// Where the node itself listens.
    target: Mutex<Option<SocketAddr>>,
    /// Cancelled when the node has exited.
    exited: CancellationToken,
}

impl Network {
    /// Starts one relay for each node, on the current tokio runtime.
    ///
    /// # Errors
    /// If a port cannot be opened.
    pub fn start(nodes: usize) -> io::Result<Self> {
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
                exited: CancellationToken::new(),
            });
            listeners.push(TcpListener::from_std(listener)?);
        }
        let routes = Arc::new(Routes {
            relays,
            sides: watch::Sender::new(vec![0; nodes]),
            idle_connections: Mutex::default(),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        });
        for (node, listener) in listeners.into_iter().enumerate() {
            routes.spawn(Arc::clone(&routes).relay_datagrams(node));
            routes.spawn(Arc::clone(&routes).accept(node, listener));
        }
        Ok(Self(routes))
    }

    /// The address that a node must advertise.
    pub fn address(&self, node: usize) -> SocketAddr {
        self.0.relays[node].address
    }

    /// Sets the address on which a node listens.
    pub fn route(&self, node: usize, target: SocketAddr) {
        *self.0.relays[node].target.lock() = Some(target);
    }

    /// Connects only the nodes for which `side_of` returns the same number. Connections that an
    /// earlier partition has stalled between those resume.
    pub fn partition(&self, side_of: impl Fn(usize) -> u32) {
        let sides = (0..self.0.relays.len()).map(side_of).collect();
        self.0.sides.send_replace(sides);
    }

    /// Ends the partition.
    pub fn heal(&self) {
        self.partition(|_| 0);
    }

    /// Refuses connections to a node, as the operating system does once its process has exited. All
    /// sides would see that, so during a partition it waits for the heal.
    pub fn close_port(&self, node: usize) {
        let relay = &self.0.relays[node];
        *relay.target.lock() = None;
        relay.exited.cancel();
    }

    /// Whether two nodes have an idle connection, without which neither notices the other's exit.
    pub fn has_idle_connection(&self, first: usize, second: usize) -> bool {
        let open = self.0.idle_connections.lock();
        open.contains(&(first, second)) || open.contains(&(second, first))
    }

    /// Like dropping it, but returns only when all ports are closed.
    pub async fn stop(self) {
        self.0.stopping.cancel();
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.0.stopping.cancel();
    }
}

impl Routes {
    fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        let task = self.stopping.clone().run_until_cancelled_owned(task);
        self.tasks.spawn(async move { drop(task.await) });
    }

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
                && are_connected(&self.sides.borrow(), from, to)
            {
                // It is sent from the sender's relay, so that the reply is relayed too.
                let sender = &self.relays[from].datagrams;
                let _ = sender.send_to(&buffer[..length], target).await;
            }
        }
    }

    async fn accept(self: Arc<Self>, to: usize, listener: TcpListener) {
        let is_whole = |sides: &[u32]| sides.iter().all(|side| *side == sides[to]);
        let closing = || async {
            self.relays[to].exited.cancelled().await;
            self.wait_for_sides(is_whole).await;
        };
        loop {
            let accepted = tokio::select! {
                biased;
                () = closing() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((dialer, _)) => self.spawn(Arc::clone(&self).relay_connection(dialer, to)),
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            }
        }
    }

    async fn relay_connection(self: Arc<Self>, mut dialer: TcpStream, to: usize) -> io::Result<()> {
        let first = Message::read(&mut dialer).await?;
        let hello = first.hello();
        // Nothing else identifies the dialer, as all nodes share an IP address.
        let advertised = hello.as_ref().map(|hello| hello.member.addr);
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
        let is_idle = hello.is_some_and(|hello| hello.intent == Intent::Idle);
        let connection = Connection {
            routes: &self,
            from,
            to,
            has_failed_write: AtomicBool::new(false),
        };
        let relayed = connection.run(&mut dialer, &mut acceptor, &first, is_idle);
        if relayed.await.is_err() {
            self.wait_until_connected(from, to).await;
            // These make the close a reset. They fail only on a connection that has ended.
            let _ = dialer.set_zero_linger();
            let _ = acceptor.set_zero_linger();
        }
        Ok(())
    }

    async fn wait_until_connected(&self, from: usize, to: usize) {
        self.wait_for_sides(|sides| are_connected(sides, from, to))
            .await;
    }

    async fn wait_for_sides(&self, condition: impl Fn(&[u32]) -> bool) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.sides.subscribe().wait_for(|it| condition(it)).await;
    }
}

fn are_connected(sides: &[u32], from: usize, to: usize) -> bool {
    sides[from] == sides[to]
}

/// A connection that the node `from` has dialed. A partition delays both its bytes and its end.
struct Connection<'a> {
    routes: &'a Routes,
    from: usize,
    to: usize,
    /// A failed write consumes the socket's error, so that its reader takes a reset for a FIN.
    has_failed_write: AtomicBool,
}

impl Connection<'_> {
    /// Relays until both ends have closed, or one has failed.
    async fn run(
        &self,
        dialer: &mut TcpStream,
        acceptor: &mut TcpStream,
        hello: &Message,
        is_idle: bool,
    ) -> io::Result<()> {
        dialer.set_nodelay(true)?;
        acceptor.set_nodelay(true)?;
        acceptor.write_all(&hello.bytes).await?;
        let has_greetings = is_idle && self.relay_reply(acceptor, dialer).await?;
        let (mut from_dialer, mut to_dialer) = dialer.split();
        let (mut from_acceptor, mut to_acceptor) = acceptor.split();
        if has_greetings {
            tokio::try_join!(
                biased;
                self.relay_greeting(&mut from_dialer, &mut to_acceptor),
                self.relay_greeting(&mut from_acceptor, &mut to_dialer),
            )?;
        }
        let _listed = has_greetings.then(|| ListedAsIdle::new(self));
        tokio::try_join!(
            biased;
            self.copy(from_dialer, to_acceptor),
            self.copy(from_acceptor, to_dialer),
        )?;
        Ok(())
    }

    /// Returns whether the acceptor has accepted the dialer.
    async fn relay_reply(
        &self,
        acceptor: &mut TcpStream,
        dialer: &mut TcpStream,
    ) -> io::Result<bool> {
        let reply = Message::read(acceptor).await?;
        self.wait_until_connected().await;
        dialer.write_all(&reply.bytes).await?;
        let decoded = decode_reply(reply.body());
        Ok(matches!(decoded, Ok(HelloReply::Accepted { .. })))
    }

    /// Gives a greeting the addresses that its receiver sees.
    async fn relay_greeting(
        &self,
        source: &mut ReadHalf<'_>,
        sink: &mut WriteHalf<'_>,
    ) -> io::Result<()> {
        let message = Message::read(source).await?;
        let greeting = Greeting {
            local: Some(sink.local_addr()?),
            remote: sink.peer_addr()?,
            binds_advertised: true,
            ..codec::decode(message.body()).map_err(io::Error::other)?
        };
        self.wait_until_connected().await;
        sink.write_all(&encode(&greeting)).await
    }

    async fn copy(&self, mut source: ReadHalf<'_>, mut sink: WriteHalf<'_>) -> io::Result<()> {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = source.read(&mut buffer).await?;
            self.wait_until_connected().await;
            if length == 0 && self.has_failed_write.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            if length == 0 {
                let _ = sink.shutdown().await;
                return Ok(());
            }
            // The other direction still delivers what that end sent before it closed.
            if sink.write_all(&buffer[..length]).await.is_err() {
                self.has_failed_write.store(true, Ordering::Relaxed);
                return Ok(());
            }
        }
    }

    async fn wait_until_connected(&self) {
        self.routes.wait_until_connected(self.from, self.to).await;
    }
}

/// An entry of [`Routes::idle_connections`], which is removed when this is dropped.
struct ListedAsIdle<'a>(&'a Connection<'a>);

impl<'a> ListedAsIdle<'a> {
    fn new(connection: &'a Connection<'a>) -> Self {
        let Connection {
            routes, from, to, ..
        } = *connection;
        routes.idle_connections.lock().push((from, to));
        Self(connection)
    }
}

impl Drop for ListedAsIdle<'_> {
    fn drop(&mut self) {
        let Connection {
            routes, from, to, ..
        } = *self.0;
        let mut open = routes.idle_connections.lock();
        if let Some(index) = open.iter().position(|it| *it == (from, to)) {
            open.swap_remove(index);
        }
    }
}

/// A handshake message.
struct Message {
    versions: Versions,
    /// The prefix and the body.
    bytes: Vec<u8>,
}

impl Message {
    async fn read(source: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut prefix = [0; PREFIX_BYTES];
        source.read_exact(&mut prefix).await?;
        let (versions, length) = decode_prefix(&prefix).map_err(io::Error::other)?;
        let mut bytes = prefix.to_vec();
        bytes.resize(PREFIX_BYTES + length, 0);
        source.read_exact(&mut bytes[PREFIX_BYTES..]).await?;
        Ok(Self { versions, bytes })
    }

    fn body(&self) -> &[u8] {
        &self.bytes[PREFIX_BYTES..]
    }

    /// Decodes the first message of a connection, if a node has sent it.
    fn hello(&self) -> Option<Hello> {
        Versions::OURS.common(self.versions)?;
        decode_hello(self.body()).ok()
    }
}

/// Binds a loopback port that is free for both TCP and UDP.
///
/// # Errors
/// If there is none.
pub fn bind_free_port() -> io::Result<(std::net::TcpListener, std::net::UdpSocket)> {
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

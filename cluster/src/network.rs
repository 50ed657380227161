//! The network abstraction.
//!
//! All IO of this crate goes through [`Network`]: TCP, UDP and name resolution. Production uses
//! [`TokioNetwork`](crate::TokioNetwork), and a simulation supplies its own.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection. It is implemented for every ordered byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for T {}

/// A connection, and its address at this end if that is known.
pub type AddressedStream = (Box<dyn Stream>, Option<SocketAddr>);

/// A TCP listener.
pub trait Listener: Send + Sync + 'static {
    /// Returns the bound address, including the port that the operating system chose.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Accepts the next connection and returns it with its remote address. Cancel safe.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>>;

    /// Like [`accept`](Self::accept), with the connection's local address. See
    /// [`Network::connect_addressed`].
    fn accept_addressed(&self) -> BoxFuture<'_, io::Result<(AddressedStream, SocketAddr)>> {
        let accepting = self.accept();
        async move { accepting.await.map(|(stream, from)| ((stream, None), from)) }.boxed()
    }
}

/// A UDP socket.
pub trait Datagrams: Send + Sync + 'static {
    /// Returns the bound address.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Sends one datagram.
    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>>;

    /// Receives one datagram and returns its length and source address. Cancel safe.
    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;
}

/// Sockets and name resolution.
pub trait Network: Send + Sync + fmt::Debug + 'static {
    /// Listens for TCP connections.
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;

    /// Opens a UDP socket.
    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>>;

    /// Opens a TCP connection with `TCP_NODELAY`. The caller applies the timeout.
    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>>;

    /// Like [`connect`](Self::connect), with the connection's local address.
    ///
    /// Two nodes compare their addresses to rule out a proxy, and then take the end of the stream as
    /// proof that the other has exited. So return the address only if a broken connection ends with an
    /// error. By default it is unknown, and the exit of a peer is handled like a partition.
    fn connect_addressed(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<AddressedStream>> {
        let connecting = self.connect(addr);
        async move { Ok((connecting.await?, None)) }.boxed()
    }

    /// The addresses of `host:port`, in the resolver's order.
    fn resolve<'a>(&'a self, host_port: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;
}

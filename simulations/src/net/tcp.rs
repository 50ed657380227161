//! Simulated TCP sockets.

// The signatures are those of tokio.
#![allow(clippy::unused_async, clippy::unnecessary_wraps, clippy::unused_self)]

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{ToSocketAddrs, resolve};
use crate::full::context::record_traffic;
use crate::full::network::{SimulatedListener, SimulatedStream};

/// As on Linux with the default `tcp_syn_retries`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(127);

/// The simulated `tokio::net::TcpListener`.
#[derive(Debug)]
pub struct TcpListener(SimulatedListener);

impl TcpListener {
    /// Listens on a port of this machine. Port 0 selects a free one.
    pub async fn bind(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let (network, addr) = resolve(&addr)?;
        network.listen(addr).map(Self)
    }

    /// Waits for the next connection. It is cancel safe.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        Ok(self.next_connection().await)
    }

    /// The address on which it listens.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0.at)
    }

    async fn next_connection(&self) -> (TcpStream, SocketAddr) {
        let (stream, from) = self.0.next_connection().await;
        (TcpStream(stream), from)
    }
}

#[cfg(feature = "axum")]
impl axum::serve::Listener for TcpListener {
    type Io = TcpStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        self.next_connection().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0.at)
    }
}

/// The simulated `tokio::net::TcpStream`.
///
/// During a partition its bytes wait. A crash of the peer closes it, and after a power loss it stays
/// silent, so reads need a timeout.
#[derive(Debug)]
pub struct TcpStream(SimulatedStream);

/// The reading half from [`TcpStream::split`].
pub type ReadHalf<'a> = tokio::io::ReadHalf<&'a mut TcpStream>;

/// The writing half from [`TcpStream::split`].
pub type WriteHalf<'a> = tokio::io::WriteHalf<&'a mut TcpStream>;

/// The reading half from [`TcpStream::into_split`].
pub type OwnedReadHalf = tokio::io::ReadHalf<TcpStream>;

/// The writing half from [`TcpStream::into_split`]. Dropping it shuts down that direction.
#[derive(Debug)]
pub struct OwnedWriteHalf(tokio::io::WriteHalf<TcpStream>);

impl TcpStream {
    /// Opens a connection. If the machine does not answer, it fails after 127 seconds.
    pub async fn connect(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let (network, addr) = resolve(&addr)?;
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, network.dial(addr)).await??;
        record_traffic();
        Ok(Self(stream))
    }

    /// The address of this end.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.addrs().map(|[local, _]| local)
    }

    /// The address of the other end.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.addrs().map(|[_, peer]| peer)
    }

    /// Has no effect, because writes are never delayed.
    pub fn set_nodelay(&self, _nodelay: bool) -> io::Result<()> {
        Ok(())
    }

    /// Borrows both directions separately.
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        tokio::io::split(self)
    }

    /// Splits the stream into halves that different tasks can own.
    pub fn into_split(self) -> (OwnedReadHalf, OwnedWriteHalf) {
        let (reader, writer) = tokio::io::split(self);
        (reader, OwnedWriteHalf(writer))
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

macro_rules! forward_async_write {
    ($type:ty) => {
        impl AsyncWrite for $type {
            fn poll_write(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.0).poll_write(context, bytes)
            }

            fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                Poll::Ready(Ok(()))
            }

            fn poll_shutdown(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                Pin::new(&mut self.0).poll_shutdown(context)
            }
        }
    };
}

forward_async_write!(TcpStream);
forward_async_write!(OwnedWriteHalf);

impl Drop for OwnedWriteHalf {
    fn drop(&mut self) {
        // A simulated shutdown completes at once.
        let _ = Pin::new(self).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}

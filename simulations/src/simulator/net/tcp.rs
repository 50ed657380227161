//! Simulated TCP sockets.

// The signatures are those of tokio.
#![allow(clippy::unused_async, clippy::unnecessary_wraps, clippy::unused_self)]

use std::future::poll_fn;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::BufMut;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, Ready};

use super::{ToSocketAddrs, resolve};
use crate::simulator::full::context::record_traffic;
use crate::simulator::full::network::fabric::Waiter;
use crate::simulator::full::network::{SimulatedListener, SimulatedStream};

/// As on Linux with the default `tcp_syn_retries`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(127);

/// The most bytes that one call of [`TcpStream::try_read_buf`] returns.
const READ_BUF_BYTES: usize = 16 << 10;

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
        record_traffic(addr.ip());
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

    /// Waits for bytes, and copies them without removing them from the stream.
    pub async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.peek(buffer).await
    }

    /// Waits until [`try_read`](Self::try_read) has a result.
    pub async fn readable(&self) -> io::Result<()> {
        // As in tokio, it is the read that returns an error.
        let _ = self.peek(&mut []).await;
        Ok(())
    }

    /// Waits until [`try_write`](Self::try_write) has a result.
    pub async fn writable(&self) -> io::Result<()> {
        poll_fn(|context| self.0.poll_writable(Waiter::Shared(context.waker()))).await;
        Ok(())
    }

    /// Waits until the stream is readable or writable, as far as `interest` asks for it.
    pub async fn ready(&self, interest: Interest) -> io::Result<Ready> {
        let mut readable = std::pin::pin!(self.readable());
        poll_fn(|context| {
            let mut ready = Ready::EMPTY;
            if interest.is_readable() && readable.as_mut().poll(context).is_ready() {
                ready |= Ready::READABLE;
            }
            if interest.is_writable()
                && self
                    .0
                    .poll_writable(Waiter::Shared(context.waker()))
                    .is_ready()
            {
                ready |= Ready::WRITABLE;
            }
            if ready.is_empty() {
                Poll::Pending
            } else {
                Poll::Ready(Ok(ready))
            }
        })
        .await
    }

    /// Reads what has arrived, or fails with `WouldBlock`.
    pub fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }

    /// Like [`try_read`](Self::try_read), but appends to the buffer.
    pub fn try_read_buf<B: BufMut>(&self, buffer: &mut B) -> io::Result<usize> {
        let mut bytes = vec![0; buffer.chunk_mut().len().min(READ_BUF_BYTES)];
        let length = self.try_read(&mut bytes)?;
        buffer.put_slice(&bytes[..length]);
        Ok(length)
    }

    /// Like [`try_read`](Self::try_read), into the first buffer that is not empty.
    pub fn try_read_vectored(&self, buffers: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        let first = buffers.iter_mut().find(|it| !it.is_empty());
        first.map_or(Ok(0), |it| self.try_read(it))
    }

    /// Writes as much as the window has room for, or fails with `WouldBlock`.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    /// Like [`try_write`](Self::try_write), from the first buffer that is not empty.
    pub fn try_write_vectored(&self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        let first = buffers.iter().find(|it| !it.is_empty());
        first.map_or(Ok(0), |it| self.try_write(it))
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

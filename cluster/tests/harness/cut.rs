//! A network that can be cut off and healed, as a partition or a stopped process looks to its
//! peers.
//!
//! While it is cut, datagrams are dropped, connects and name lookups fail, and connections are
//! silent in both directions. They stay silent after the heal, because the lost bytes are not
//! resent: links must detect that themselves.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use headcount_cluster::net::{AddressedStream, Datagrams, Listener, Network, Stream, TokioNetwork};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Cuts and heals the network. Clones share their state.
#[derive(Clone, Default)]
pub struct Switch {
    is_cut: Arc<AtomicBool>,
    cuts: Arc<AtomicU64>,
    /// Silenced connections stay open, because their FIN would be lost too.
    silenced: Arc<Mutex<Vec<Box<dyn Stream>>>>,
}

impl std::fmt::Debug for Switch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Switch").field(&self.is_cut).finish()
    }
}

impl Switch {
    /// Cuts the network, and silences its current connections for good.
    pub fn cut(&self) {
        self.cuts.fetch_add(1, Ordering::SeqCst);
        self.is_cut.store(true, Ordering::SeqCst);
    }

    /// Lets datagrams and new connections through again.
    pub fn heal(&self) {
        self.is_cut.store(false, Ordering::SeqCst);
    }

    fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::SeqCst)
    }
}

/// A name that resolves to this host and to an unreachable one.
pub const MULTI_HOST_NAME: &str = "several.invalid";

/// A name that resolves to this host and to an IPv6 address on which the node does not listen.
pub const DUAL_STACK_NAME: &str = "both.invalid";

/// A name that resolves only to that IPv6 address.
pub const IPV6_ONLY_NAME: &str = "other.invalid";

/// A name that resolves to this host after [`SLOW_LOOKUP`].
pub const SLOW_NAME: &str = "slow.invalid";

/// How long [`SLOW_NAME`] takes to resolve.
pub const SLOW_LOOKUP: Duration = Duration::from_millis(700);

/// An address from the range reserved for documentation.
const UNREACHABLE_V6: SocketAddr = SocketAddr::new(
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
    1,
);

/// An address from the range reserved for documentation.
const UNREACHABLE_V4: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 1);

/// The loopback network, behind a switch.
#[derive(Debug)]
pub struct CutNetwork(pub Switch);

impl Network for CutNetwork {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        async move {
            let inner = TokioNetwork.bind_tcp(addr).await?;
            Ok(Box::new(CutListener(inner, self.0.clone())) as Box<dyn Listener>)
        }
        .boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        async move {
            let inner = TokioNetwork.bind_udp(addr).await?;
            Ok(Arc::new(CutDatagrams(inner, self.0.clone())) as Arc<dyn Datagrams>)
        }
        .boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        async move { Ok(self.connect_addressed(addr).await?.0) }.boxed()
    }

    fn connect_addressed(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<AddressedStream>> {
        async move {
            if self.0.is_cut() || !addr.ip().is_loopback() {
                return Err(io::ErrorKind::HostUnreachable.into());
            }
            let (stream, local) = TokioNetwork.connect_addressed(addr).await?;
            Ok((CutStream::boxed(stream, &self.0), local))
        }
        .boxed()
    }

    fn resolve<'a>(&'a self, host_port: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        async move {
            if self.0.is_cut() {
                return Err(io::ErrorKind::HostUnreachable.into());
            }
            if host_port.starts_with(IPV6_ONLY_NAME) {
                return Ok(vec![UNREACHABLE_V6]);
            }
            if host_port.starts_with(SLOW_NAME) {
                tokio::time::sleep(SLOW_LOOKUP).await;
            }
            let local_name = host_port
                .replace(SLOW_NAME, "127.0.0.1")
                .replace(MULTI_HOST_NAME, "localhost")
                .replace(DUAL_STACK_NAME, "localhost");
            let mut addrs = TokioNetwork.resolve(&local_name).await?;
            if host_port.starts_with(MULTI_HOST_NAME) {
                addrs.push(UNREACHABLE_V4);
            } else if host_port.starts_with(DUAL_STACK_NAME) {
                addrs.push(UNREACHABLE_V6);
            }
            Ok(addrs)
        }
        .boxed()
    }
}

struct CutListener(Box<dyn Listener>, Switch);

impl Listener for CutListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        async move {
            let ((stream, _), from) = self.accept_addressed().await?;
            Ok((stream, from))
        }
        .boxed()
    }

    fn accept_addressed(&self) -> BoxFuture<'_, io::Result<(AddressedStream, SocketAddr)>> {
        async move {
            loop {
                let ((stream, local), from) = self.0.accept_addressed().await?;
                if !self.1.is_cut() {
                    return Ok(((CutStream::boxed(stream, &self.1), local), from));
                }
            }
        }
        .boxed()
    }
}

struct CutDatagrams(Arc<dyn Datagrams>, Switch);

impl Datagrams for CutDatagrams {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        async move {
            if self.1.is_cut() || !to.ip().is_loopback() {
                Ok(())
            } else {
                self.0.send_to(bytes, to).await
            }
        }
        .boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            loop {
                let received = self.0.recv_from(buffer).await?;
                if !self.1.is_cut() {
                    return Ok(received);
                }
            }
        }
        .boxed()
    }
}

struct CutStream {
    inner: Box<dyn Stream>,
    switch: Switch,
    cuts_at_start: u64,
}

impl CutStream {
    fn boxed(inner: Box<dyn Stream>, switch: &Switch) -> Box<dyn Stream> {
        let cuts_at_start = switch.cuts.load(Ordering::SeqCst);
        Box::new(Self {
            inner,
            switch: switch.clone(),
            cuts_at_start,
        })
    }

    fn is_dead(&self) -> bool {
        self.switch.cuts.load(Ordering::SeqCst) != self.cuts_at_start
    }
}

impl Drop for CutStream {
    fn drop(&mut self) {
        if self.is_dead() {
            let inner = std::mem::replace(&mut self.inner, Box::new(tokio::io::empty()));
            let silenced = self.switch.silenced.lock();
            silenced.unwrap_or_else(PoisonError::into_inner).push(inner);
        }
    }
}

impl AsyncRead for CutStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_dead() {
            return Poll::Pending;
        }
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl AsyncWrite for CutStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_dead() {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_dead() {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

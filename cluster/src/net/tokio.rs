//! The production network, built on tokio's sockets.
//!
//! TCP streams use `TCP_NODELAY`. Links batch queued frames themselves, so the kernel must not add
//! a delay. An IPv4 peer is always reported by its IPv4 address, also by a dual-stack socket.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket, lookup_host};
use tokio::runtime::Handle;

use super::{AddressedStream, Datagrams, Listener, Network, Stream, bind};
use crate::primitives::addr::canonical;

/// Room for the largest UDP datagram.
const MIN_SEND_BUFFER_BYTES: usize = 1 << 16;

/// How long a connection may be idle before the kernel sends a keepalive. Firewalls in clouds forget a
/// connection after as little as four minutes, and would then drop the FIN of an idle connection.
const KEEPALIVE_AFTER: Duration = Duration::from_mins(2);

/// The operating system's network.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokioNetwork;

impl Network for TokioNetwork {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        async move { Ok(Box::new(bind::tcp(addr)?) as Box<dyn Listener>) }.boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        async move {
            let socket = bind::udp(addr)?;
            allow_large_datagrams(&SockRef::from(&socket))?;
            Ok(Arc::new(socket) as Arc<dyn Datagrams>)
        }
        .boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        async move { Ok(self.connect_addressed(addr).await?.0) }.boxed()
    }

    fn connect_addressed(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<AddressedStream>> {
        async move {
            let addr = canonical(addr);
            addressed(outgoing_socket(addr)?.connect(addr).await?)
        }
        .boxed()
    }

    fn resolve<'a>(&'a self, host_port: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        async move {
            match host_port.parse() {
                Ok(addr) => Ok(vec![addr]),
                Err(_) => Ok(lookup_host(host_port).await?.collect()),
            }
        }
        .boxed()
    }
}

fn addressed(stream: TcpStream) -> io::Result<AddressedStream> {
    stream.set_nodelay(true)?;
    let local = stream.local_addr().ok().map(canonical);
    Ok((Box::new(Connection(stream)), local))
}

fn outgoing_socket(to: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match to {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if !to.ip().is_loopback() {
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER);
        SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
    }
    // Without this option, a crash is still detected after `detection_time`.
    #[cfg(windows)]
    if let Err(error) = super::winsock::disable_syn_retransmissions(&socket) {
        tracing::debug!(%error, "refused connections may be reported late");
    }
    Ok(socket)
}

/// macOS refuses a datagram that is larger than the socket's send buffer, which has 9,216 bytes by
/// default. Gossip exceeds that in a large cluster.
fn allow_large_datagrams(socket: &SockRef<'_>) -> io::Result<()> {
    if socket.send_buffer_size()? < MIN_SEND_BUFFER_BYTES {
        socket.set_send_buffer_size(MIN_SEND_BUFFER_BYTES)?;
    }
    Ok(())
}

impl Listener for TcpListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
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
            let (stream, from) = Self::accept(self).await?;
            Ok((addressed(stream)?, canonical(from)))
        }
        .boxed()
    }
}

/// A TCP stream that another thread can write to while the stream's runtime is blocked.
///
/// Once the socket has been full, tokio attempts no write until its runtime has polled for
/// readiness. A thread without a runtime therefore asks the socket itself.
struct Connection(TcpStream);

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.0).poll_write(context, bytes);
        if written.is_ready() || Handle::try_current().is_ok() {
            return written;
        }
        match SockRef::from(&self.0).send(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
            sent => Poll::Ready(sent),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

impl Datagrams for UdpSocket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
    }

    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        async move {
            let to = match canonical(to) {
                // Only Linux accepts an IPv4 address on an IPv6 socket.
                SocketAddr::V4(to) if Self::local_addr(self)?.is_ipv6() => {
                    (to.ip().to_ipv6_mapped(), to.port()).into()
                }
                to => to,
            };
            Self::send_to(self, bytes, to).await.map(drop)
        }
        .boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let (length, from) = Self::recv_from(self, buffer).await?;
            Ok((length, canonical(from)))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[test]
    fn a_socket_that_was_full_is_written_although_its_runtime_does_not_run() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()
            .unwrap();
        let mut near = runtime
            .block_on(TokioNetwork.connect(listener.local_addr().unwrap()))
            .unwrap();
        let (mut far, _) = listener.accept().unwrap();
        let chunk = vec![0; 1 << 16];
        let sent = (0..10_000)
            .map_while(|_| near.write(&chunk).now_or_never())
            .map(Result::unwrap)
            .sum();
        far.read_exact(&mut vec![0; sent]).unwrap();
        assert_eq!(near.write(b"x").now_or_never().unwrap().unwrap(), 1);
    }

    /// Returns `None` on a machine without IPv6.
    fn ipv6_wildcard() -> Option<SocketAddr> {
        let addr = "[::]:0".parse().unwrap();
        std::net::UdpSocket::bind(addr).ok().map(|_| addr)
    }

    fn ipv4_loopback(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[tokio::test]
    async fn a_dual_stack_socket_exchanges_datagrams_with_an_ipv4_address() {
        let Some(any) = ipv6_wildcard() else { return };
        let dual = TokioNetwork.bind_udp(any).await.unwrap();
        let ipv4 = TokioNetwork.bind_udp(ipv4_loopback(0)).await.unwrap();
        let addr = |socket: &dyn Datagrams| ipv4_loopback(socket.local_addr().unwrap().port());
        for (sender, receiver) in [(&*dual, &*ipv4), (&*ipv4, &*dual)] {
            sender.send_to(b"x", addr(receiver)).await.unwrap();
            let received = receiver.recv_from(&mut [0; 8]).await.unwrap();
            assert_eq!(received, (1, addr(sender)));
        }
    }

    #[tokio::test]
    async fn a_dual_stack_listener_reports_the_ipv4_address_of_a_peer() {
        let Some(any) = ipv6_wildcard() else { return };
        let listener = TokioNetwork.bind_tcp(any).await.unwrap();
        let addr = ipv4_loopback(listener.local_addr().unwrap().port());
        let _stream = TokioNetwork.connect(addr).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip(), addr.ip());
    }

    #[test]
    fn a_small_send_buffer_is_enlarged_and_a_large_one_is_kept() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = SockRef::from(&socket);
        for bytes in [9_216, 3 * MIN_SEND_BUFFER_BYTES] {
            socket.set_send_buffer_size(bytes).unwrap();
            let before = socket.send_buffer_size().unwrap();
            allow_large_datagrams(&socket).unwrap();
            assert!(socket.send_buffer_size().unwrap() >= before.max(MIN_SEND_BUFFER_BYTES));
        }
    }
}

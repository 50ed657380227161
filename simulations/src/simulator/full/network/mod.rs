//! Simulated sockets: the cluster's network interface for one machine, implemented on the fabric.
//!
//! A socket polls the fabric (the shared state of the simulated network), which decides what is
//! delivered and when, and then waits for a timer or a waker. Nodes resolve only the names in
//! `discovery` and `seed_name`.
//! [`net`](crate::simulator::net) offers the same sockets to the user's code.

pub(crate) mod discovery;
pub(crate) mod fabric;
mod frame_meter;
mod network_faults;
pub(crate) mod route;
pub(crate) mod seed_name;

use std::future::{Future, poll_fn};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use headcount_cluster::Network;
use headcount_cluster::net::{AddressedStream, Datagrams, Listener, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use fabric::{DialOutcome, Endpoint, Fabric, ReadMode, Wait, Waiter};
use route::RETRANSMISSION_TIMEOUT;

/// The network as one machine sees it.
#[derive(Debug, Clone)]
pub struct SimulatedNetwork {
    machine: usize,
    ip: IpAddr,
    fabric: Arc<Fabric>,
}

impl SimulatedNetwork {
    pub(crate) fn new(machine: usize, ip: IpAddr, fabric: &Arc<Fabric>) -> Self {
        Self {
            machine,
            ip,
            fabric: Arc::clone(fabric),
        }
    }

    /// Resolves an unspecified address to the machine's only address, and port 0 to a free port.
    fn bind_addr(&self, addr: SocketAddr) -> io::Result<SocketAddr> {
        if !addr.ip().is_unspecified() && addr.ip() != self.ip {
            let message =
                format!("{addr} is not an address of this simulated machine; bind to 0.0.0.0");
            Err(io::Error::new(io::ErrorKind::AddrNotAvailable, message))
        } else if addr.port() == 0 {
            self.fabric.free_port(self.ip)
        } else {
            Ok(SocketAddr::new(self.ip, addr.port()))
        }
    }

    pub(crate) fn listen(&self, addr: SocketAddr) -> io::Result<SimulatedListener> {
        let (at, fabric) = (self.bind_addr(addr)?, Arc::clone(&self.fabric));
        fabric.listen(at)?;
        Ok(SimulatedListener { at, fabric })
    }

    pub(crate) fn bind(&self, addr: SocketAddr) -> io::Result<SimulatedDatagrams> {
        let (at, fabric) = (self.bind_addr(addr)?, Arc::clone(&self.fabric));
        fabric.bind(at)?;
        Ok(SimulatedDatagrams {
            machine: self.machine,
            at,
            fabric,
        })
    }

    pub(crate) async fn dial(&self, to: SocketAddr) -> io::Result<SimulatedStream> {
        let to = discovery::balance(to, &self.fabric)?;
        loop {
            sleep(self.fabric.transit(self.machine, to)).await;
            let (end, reply_at) = match self.fabric.dial(self.machine, to) {
                DialOutcome::Lost => {
                    sleep(RETRANSMISSION_TIMEOUT).await;
                    continue;
                }
                DialOutcome::Refused(reply_at) => {
                    sleep(reply_at.saturating_sub(self.fabric.now())).await;
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                DialOutcome::Connected(end, reply_at) => (end, reply_at),
            };
            // Create the stream now, so that cancelling the attempt closes the connection.
            let stream = SimulatedStream::new(end, &self.fabric);
            sleep(reply_at.saturating_sub(self.fabric.now())).await;
            while !self.fabric.confirm_connect(end) {
                sleep(RETRANSMISSION_TIMEOUT).await;
            }
            return Ok(stream);
        }
    }
}

impl Network for SimulatedNetwork {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        std::future::ready(self.listen(addr).map(|it| Box::new(it) as _)).boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        std::future::ready(self.bind(addr).map(|it| Arc::new(it) as _)).boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        async move { Ok(Box::new(self.dial(addr).await?) as _) }.boxed()
    }

    fn connect_addressed(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<AddressedStream>> {
        async move { Ok(self.dial(addr).await?.addressed()) }.boxed()
    }

    fn resolve<'a>(&'a self, host_port: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        discovery::resolve(self.machine, host_port, &self.fabric).boxed()
    }
}

#[derive(Debug)]
pub(crate) struct SimulatedListener {
    pub(crate) at: SocketAddr,
    fabric: Arc<Fabric>,
}

impl SimulatedListener {
    pub(crate) async fn next_connection(&self) -> (SimulatedStream, SocketAddr) {
        let (end, from) = poll_fn(|context| self.fabric.poll_accept(self.at, context)).await;
        (SimulatedStream::new(end, &self.fabric), from)
    }
}

impl Listener for SimulatedListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.at)
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        async move {
            let (stream, from) = self.next_connection().await;
            Ok((Box::new(stream) as _, from))
        }
        .boxed()
    }

    fn accept_addressed(&self) -> BoxFuture<'_, io::Result<(AddressedStream, SocketAddr)>> {
        async move {
            let (stream, from) = self.next_connection().await;
            Ok((stream.addressed(), from))
        }
        .boxed()
    }
}

impl Drop for SimulatedListener {
    fn drop(&mut self) {
        self.fabric.stop_listening(self.at);
    }
}

#[derive(Debug)]
pub(crate) struct SimulatedStream {
    end: Endpoint,
    fabric: Arc<Fabric>,
    /// The next segment's arrival time, and the timer for it.
    timer: Option<(Duration, Pin<Box<Sleep>>)>,
}

impl SimulatedStream {
    fn new(end: Endpoint, fabric: &Arc<Fabric>) -> Self {
        Self {
            end,
            fabric: Arc::clone(fabric),
            timer: None,
        }
    }

    /// The addresses of this end and the other.
    pub(crate) fn addrs(&self) -> io::Result<[SocketAddr; 2]> {
        self.fabric.addrs(self.end)
    }

    fn addressed(self) -> AddressedStream {
        let local = self.addrs().ok().map(|[local, _]| local);
        (Box::new(self), local)
    }

    /// Waits for bytes or the end of the stream, and copies them without consuming them.
    pub(crate) async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(buffer);
        let peek = |waiter: Waiter<'_>| {
            self.fabric
                .poll_read(self.end, waiter, ReadMode::Peek, &mut buffer)
        };
        wait_for(&self.fabric, peek).await?;
        Ok(buffer.filled().len())
    }

    pub(crate) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(buffer);
        let result = self
            .fabric
            .poll_read(self.end, Waiter::None, ReadMode::Consume, &mut buffer);
        result.or(Err(io::ErrorKind::WouldBlock))??;
        Ok(buffer.filled().len())
    }

    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self.fabric.poll_write(self.end, Waiter::None, bytes) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    pub(crate) fn poll_writable(&self, waiter: Waiter<'_>) -> Poll<()> {
        self.fabric.poll_writable(self.end, waiter)
    }
}

impl AsyncRead for SimulatedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let waiter = Waiter::Exclusive(context.waker());
            match self
                .fabric
                .poll_read(self.end, waiter, ReadMode::Consume, buffer)
            {
                Ok(result) => return Poll::Ready(result),
                Err(Wait::Wake) => return Poll::Pending,
                Err(Wait::Until(deadline)) => {
                    let now = self.fabric.now();
                    ready!(poll_timer(&mut self.timer, deadline, now, context));
                }
            }
        }
    }
}

impl AsyncWrite for SimulatedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.fabric
            .poll_write(self.end, Waiter::Exclusive(context.waker()), bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.fabric.finish(self.end);
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimulatedStream {
    fn drop(&mut self) {
        self.fabric.close(self.end);
    }
}

/// Repeats an attempt to read until it has a result.
async fn wait_for<T>(fabric: &Fabric, mut attempt: impl FnMut(Waiter<'_>) -> Result<T, Wait>) -> T {
    let mut timer = None;
    poll_fn(|context| {
        loop {
            match attempt(Waiter::Shared(context.waker())) {
                Ok(result) => return Poll::Ready(result),
                Err(Wait::Wake) => return Poll::Pending,
                Err(Wait::Until(deadline)) => {
                    ready!(poll_timer(&mut timer, deadline, fabric.now(), context));
                }
            }
        }
    })
    .await
}

/// Waits until `deadline`. The timer is recreated only if the time has changed.
fn poll_timer(
    timer: &mut Option<(Duration, Pin<Box<Sleep>>)>,
    deadline: Duration,
    now: Duration,
    context: &mut Context<'_>,
) -> Poll<()> {
    if timer
        .as_ref()
        .is_none_or(|(set_for, _)| *set_for != deadline)
    {
        *timer = Some((deadline, Box::pin(sleep(deadline.saturating_sub(now)))));
    }
    if let Some((_, sleep)) = timer {
        ready!(sleep.as_mut().poll(context));
    }
    *timer = None;
    Poll::Ready(())
}

#[derive(Debug)]
pub(crate) struct SimulatedDatagrams {
    machine: usize,
    at: SocketAddr,
    fabric: Arc<Fabric>,
}

impl SimulatedDatagrams {
    pub(crate) fn send(&self, bytes: &[u8], to: SocketAddr) {
        self.fabric.send(self.machine, self.at, to, bytes);
    }

    pub(crate) async fn receive(&self, mode: ReadMode, buffer: &mut [u8]) -> (usize, SocketAddr) {
        let receive = |waiter: Waiter<'_>| self.fabric.poll_receive(self.at, waiter, mode, buffer);
        wait_for(&self.fabric, receive).await
    }

    pub(crate) fn try_receive(
        &self,
        mode: ReadMode,
        buffer: &mut [u8],
    ) -> Option<(usize, SocketAddr)> {
        self.fabric
            .poll_receive(self.at, Waiter::None, mode, buffer)
            .ok()
    }
}

impl Datagrams for SimulatedDatagrams {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.at)
    }

    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        async move {
            self.send(bytes, to);
            Ok(())
        }
        .boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        self.receive(ReadMode::Consume, buffer).map(Ok).boxed()
    }
}

impl Drop for SimulatedDatagrams {
    fn drop(&mut self) {
        self.fabric.unbind(self.at);
    }
}

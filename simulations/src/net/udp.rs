//! Simulated UDP sockets.

// The signatures are those of tokio.
#![allow(clippy::unused_async)]

use std::io;
use std::net::SocketAddr;

use headcount_cluster::net::Datagrams as _;
use parking_lot::Mutex;

use super::{ToSocketAddrs, resolve};
use crate::full::context::record_traffic;
use crate::full::network::SimulatedDatagrams;

/// The largest payload of a datagram over IPv4.
const MAX_DATAGRAM_BYTES: usize = 65_507;

/// The simulated `tokio::net::UdpSocket`. Datagrams can be lost, duplicated and reordered, and a
/// socket holds at most 256 that are in flight or unread.
#[derive(Debug)]
pub struct UdpSocket {
    socket: SimulatedDatagrams,
    peer: Mutex<Option<SocketAddr>>,
}

impl UdpSocket {
    /// Opens a socket on a port of this machine. Port 0 selects a free one.
    pub async fn bind(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let (network, addr) = resolve(&addr)?;
        Ok(Self {
            socket: network.bind(addr)?,
            peer: Mutex::default(),
        })
    }

    /// Sets the address for [`send`](Self::send), and ignores datagrams from all others.
    pub async fn connect(&self, addr: impl ToSocketAddrs) -> io::Result<()> {
        *self.peer.lock() = Some(resolve(&addr)?.1);
        Ok(())
    }

    /// The address of this socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// The address that was given to [`connect`](Self::connect).
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.peer
            .lock()
            .ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    /// Sends a datagram of at most 65,507 bytes, and returns its length.
    pub async fn send_to(&self, bytes: &[u8], target: impl ToSocketAddrs) -> io::Result<usize> {
        if bytes.len() > MAX_DATAGRAM_BYTES {
            let message = format!("a datagram holds at most {MAX_DATAGRAM_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let (_, target) = resolve(&target)?;
        self.socket.send_to(bytes, target).await?;
        Ok(bytes.len())
    }

    /// Sends a datagram to the connected address.
    pub async fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        self.send_to(bytes, self.peer_addr()?).await
    }

    /// Receives a datagram, and returns its length and its sender. It is cancel safe.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        loop {
            let (length, from) = self.socket.recv_from(buffer).await?;
            if self.peer.lock().is_none_or(|peer| peer == from) {
                record_traffic();
                return Ok((length, from));
            }
        }
    }

    /// Receives a datagram, and returns its length. It is cancel safe.
    pub async fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.recv_from(buffer).await?.0)
    }
}

//! Simulated UDP sockets.

// The signatures are those of tokio.
#![allow(clippy::unused_async, clippy::unused_self)]

use std::io;
use std::net::SocketAddr;

use bytes::BufMut;
use headcount_cluster::net::Datagrams as _;
use parking_lot::Mutex;

use super::{ToSocketAddrs, resolve};
use crate::simulator::full::context::record_traffic;
use crate::simulator::full::network::SimulatedDatagrams;
use crate::simulator::full::network::fabric::ReadMode;

/// The largest payload of a datagram over IPv4.
const MAX_DATAGRAM_BYTES: usize = 65_507;

/// The simulated `tokio::net::UdpSocket`. Datagrams can be lost, duplicated and reordered. A socket
/// buffers at most 256. Without [`player_networks`](crate::Simulation::player_networks), that
/// includes those in flight to it.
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
        self.send_now(bytes, &target)
    }

    /// Sends a datagram to the connected address.
    pub async fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        self.try_send(bytes)
    }

    /// The same as [`send_to`](Self::send_to), which never waits.
    pub fn try_send_to(&self, bytes: &[u8], target: SocketAddr) -> io::Result<usize> {
        self.send_now(bytes, &target)
    }

    /// The same as [`send`](Self::send), which never waits.
    pub fn try_send(&self, bytes: &[u8]) -> io::Result<usize> {
        self.try_send_to(bytes, self.peer_addr()?)
    }

    /// Returns at once, because sending never waits.
    pub async fn writable(&self) -> io::Result<()> {
        Ok(())
    }

    /// Waits until a datagram has arrived.
    pub async fn readable(&self) -> io::Result<()> {
        self.peek_sender().await.map(drop)
    }

    /// Receives a datagram, and returns its length and its sender. It is cancel safe.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        Ok(self.receive(ReadMode::Consume, buffer).await)
    }

    /// Receives a datagram, and returns its length. It is cancel safe.
    pub async fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.recv_from(buffer).await?.0)
    }

    /// Like [`recv_from`](Self::recv_from), but fails with `WouldBlock` instead of waiting.
    pub fn try_recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.try_receive(ReadMode::Consume, buffer)
    }

    /// Like [`recv`](Self::recv), but fails with `WouldBlock` instead of waiting.
    pub fn try_recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.try_recv_from(buffer)?.0)
    }

    /// Like [`try_recv_from`](Self::try_recv_from), but appends to the buffer.
    pub fn try_recv_buf_from<B: BufMut>(&self, buffer: &mut B) -> io::Result<(usize, SocketAddr)> {
        let mut bytes = vec![0; buffer.chunk_mut().len().min(MAX_DATAGRAM_BYTES)];
        let (length, from) = self.try_recv_from(&mut bytes)?;
        buffer.put_slice(&bytes[..length]);
        Ok((length, from))
    }

    /// Like [`try_recv`](Self::try_recv), but appends to the buffer.
    pub fn try_recv_buf<B: BufMut>(&self, buffer: &mut B) -> io::Result<usize> {
        Ok(self.try_recv_buf_from(buffer)?.0)
    }

    /// Like [`recv_from`](Self::recv_from), but leaves the datagram in the socket.
    pub async fn peek_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        Ok(self.receive(ReadMode::Peek, buffer).await)
    }

    /// Like [`recv`](Self::recv), but leaves the datagram in the socket.
    pub async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.peek_from(buffer).await?.0)
    }

    /// Waits for a datagram, and returns its sender.
    pub async fn peek_sender(&self) -> io::Result<SocketAddr> {
        Ok(self.peek_from(&mut []).await?.1)
    }

    /// Like [`peek_from`](Self::peek_from), but fails with `WouldBlock` instead of waiting.
    pub fn try_peek_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.try_receive(ReadMode::Peek, buffer)
    }

    /// Like [`peek`](Self::peek), but fails with `WouldBlock` instead of waiting.
    pub fn try_peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.try_peek_from(buffer)?.0)
    }

    /// Like [`peek_sender`](Self::peek_sender), but fails with `WouldBlock` instead of waiting.
    pub fn try_peek_sender(&self) -> io::Result<SocketAddr> {
        Ok(self.try_peek_from(&mut [])?.1)
    }

    fn send_now(&self, bytes: &[u8], target: &impl ToSocketAddrs) -> io::Result<usize> {
        if bytes.len() > MAX_DATAGRAM_BYTES {
            let message = format!("a datagram holds at most {MAX_DATAGRAM_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        self.socket.send(bytes, resolve(target)?.1);
        Ok(bytes.len())
    }

    async fn receive(&self, mode: ReadMode, buffer: &mut [u8]) -> (usize, SocketAddr) {
        loop {
            let (length, from) = self.socket.receive(mode, buffer).await;
            if self.admit(mode, from) {
                return (length, from);
            }
        }
    }

    fn try_receive(&self, mode: ReadMode, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        while let Some((length, from)) = self.socket.try_receive(mode, buffer) {
            if self.admit(mode, from) {
                return Ok((length, from));
            }
        }
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Whether the socket accepts the datagram that has just been read. If not, it is discarded.
    fn admit(&self, mode: ReadMode, from: SocketAddr) -> bool {
        let is_accepted = self.peer.lock().is_none_or(|peer| peer == from);
        if is_accepted {
            record_traffic(from.ip());
        } else if mode == ReadMode::Peek {
            self.socket.try_receive(ReadMode::Consume, &mut []);
        }
        is_accepted
    }
}

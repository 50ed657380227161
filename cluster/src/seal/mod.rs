//! The cluster key: only those who have it take part.
//!
//! `Sealed` lies between the network and everything else: datagrams are sealed one by one (`datagram`), and streams
//! after a handshake in which both sides prove that they have a key (`handshake`, `stream`). What does not open is
//! dropped and counted here, before anything parses it. The cryptography is that of the crates `snow` (Noise, `NNpsk0`:
//! the key is the pre-shared secret, and each connection has secrets of its own, so that a key which leaks later opens
//! nothing that was recorded) and `chacha20poly1305`. The cluster's name is bound to all of it.
//!
//! Invariant: with [`KeyMode::Require`] nothing of another process reaches the rest of the node before that process has
//! proven that it has a key.

mod datagram;
mod handshake;
mod keyring;
mod stream;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};

use self::datagram::SealedDatagrams;
pub use self::handshake::{SEALED_VERSIONS, is_sealed, other_keys};
pub use self::keyring::{Key, KeyError, KeyMode, Keyring, MAX_KEYS};
pub use self::stream::LENGTH_BYTES;
use self::stream::SealedStream;
use crate::net::{Datagrams, Listener, Network, Stream};

/// A network on which only those who have a key of the cluster take part.
#[derive(Clone)]
pub(crate) struct Sealed {
    inner: Arc<dyn Network>,
    seal: Seal,
}

/// What both kinds of traffic are sealed with.
#[derive(Clone)]
struct Seal {
    keyring: Arc<Keyring>,
    cluster: Arc<str>,
}

impl Sealed {
    pub(crate) fn new(inner: Arc<dyn Network>, keyring: Arc<Keyring>, cluster: &str) -> Self {
        Self { inner, seal: Seal { keyring, cluster: cluster.into() } }
    }
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealed").field("inner", &self.inner).finish_non_exhaustive()
    }
}

impl Network for Sealed {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        async move {
            let inner = self.inner.bind_tcp(addr).await?;
            Ok(Box::new(SealedListener { inner, seal: self.seal.clone() }) as Box<dyn Listener>)
        }
        .boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        async move {
            let inner = self.inner.bind_udp(addr).await?;
            Ok(Arc::new(SealedDatagrams::new(inner, self.seal.clone())) as Arc<dyn Datagrams>)
        }
        .boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        async move {
            let stream = self.inner.connect(addr).await?;
            if self.seal.keyring.mode() == KeyMode::Accept {
                return Ok(stream);
            }
            // The handshake belongs to the one that the caller bounds after connecting.
            Ok(Box::new(SealedStream::opening(handshake::dial(stream, self.seal.clone()))) as Box<dyn Stream>)
        }
        .boxed()
    }

    fn resolve<'a>(&'a self, host_port: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(host_port)
    }
}

struct SealedListener {
    inner: Box<dyn Listener>,
    seal: Seal,
}

impl Listener for SealedListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        async move {
            let (stream, from) = self.inner.accept().await?;
            // The first read waits for the handshake, and its caller bounds the time.
            let stream = SealedStream::opening(handshake::accept(stream, self.seal.clone()));
            Ok((Box::new(stream) as Box<dyn Stream>, from))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;

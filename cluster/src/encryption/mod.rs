//! Authentication and encryption with the cluster key.
//!
//! `EncryptedNetwork` wraps the network. Datagrams are encrypted individually (`datagram`). Streams
//! are encrypted after a handshake in which both sides prove that they have a key (`handshake`,
//! `stream`). Traffic that fails to decrypt is dropped and counted before anything parses it. The
//! cryptography comes from the crates `snow` and `chacha20poly1305`. Streams use Noise `NNpsk0`,
//! with the cluster key as the pre-shared key. Each connection has its own session keys, so a key
//! that leaks later does not decrypt recorded connections. The cluster name is authenticated in all
//! traffic.
//!
//! Invariant: with [`KeyMode::Require`], no data from another process reaches the rest of the node
//! until that process has proven that it has a key.

mod datagram;
mod handshake;
mod stream;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};

use self::datagram::EncryptedDatagrams;
pub use self::handshake::{ENCRYPTED_VERSIONS, is_encrypted, key_mismatch};
use self::stream::EncryptedStream;
pub use self::stream::LENGTH_BYTES;
use crate::keyring::{ClusterKey, KeyMode, Keyring};
use crate::network::{AddressedStream, Datagrams, Listener, Network, Stream};

/// A network that authenticates and encrypts traffic with the cluster key.
#[derive(Clone)]
pub(crate) struct EncryptedNetwork {
    inner: Arc<dyn Network>,
    crypto: Crypto,
}

/// The keys and cluster name, shared by datagrams and streams.
#[derive(Clone)]
struct Crypto {
    keyring: Arc<Keyring>,
    cluster: Arc<str>,
}

impl EncryptedNetwork {
    pub(crate) fn new(inner: Arc<dyn Network>, keyring: Arc<Keyring>, cluster: &str) -> Self {
        Self {
            inner,
            crypto: Crypto {
                keyring,
                cluster: cluster.into(),
            },
        }
    }
}

impl fmt::Debug for EncryptedNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptedNetwork")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

impl Network for EncryptedNetwork {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        async move {
            let inner = self.inner.bind_tcp(addr).await?;
            Ok(Box::new(EncryptedListener {
                inner,
                crypto: self.crypto.clone(),
            }) as Box<dyn Listener>)
        }
        .boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        async move {
            let inner = self.inner.bind_udp(addr).await?;
            Ok(Arc::new(EncryptedDatagrams::new(inner, self.crypto.clone())) as Arc<dyn Datagrams>)
        }
        .boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        async move { Ok(self.connect_addressed(addr).await?.0) }.boxed()
    }

    fn connect_addressed(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<AddressedStream>> {
        async move {
            let (stream, local) = self.inner.connect_addressed(addr).await?;
            if self.crypto.keyring.mode() == KeyMode::Accept {
                return Ok((stream, local));
            }
            // The Noise handshake runs on first use, within the caller's handshake timeout.
            let stream = EncryptedStream::new(handshake::dial(stream, self.crypto.clone()));
            Ok((Box::new(stream) as Box<dyn Stream>, local))
        }
        .boxed()
    }

    fn resolve<'a>(&'a self, host_port: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(host_port)
    }
}

struct EncryptedListener {
    inner: Box<dyn Listener>,
    crypto: Crypto,
}

impl Listener for EncryptedListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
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
            let ((stream, local), from) = self.inner.accept_addressed().await?;
            // The first read waits for the handshake, within the caller's timeout.
            let stream = EncryptedStream::new(handshake::accept(stream, self.crypto.clone()));
            Ok(((Box::new(stream) as Box<dyn Stream>, local), from))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;

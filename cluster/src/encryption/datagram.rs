//! Datagram encryption. A datagram consists of a marker byte, a fresh nonce and the ciphertext.
//!
//! A nonce has 24 random bytes, so that it does not repeat. A replayed datagram decrypts
//! successfully, but only gives gossip information that it already has.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use futures::future::{BoxFuture, FutureExt};

use super::{Crypto, KeyMode};
use crate::network::Datagrams;
use crate::primitives::limits::MAX_DATAGRAM_BYTES;

/// The first byte of an encrypted datagram. Plaintext gossip begins with a different byte.
const MARKER: u8 = 0xe5;

const NONCE_BYTES: usize = 24;

/// The encryption overhead: marker, nonce and tag. Even with it, the largest datagram is within
/// UDP's limit.
const OVERHEAD_BYTES: usize = 1 + NONCE_BYTES + 16;
const _: () = assert!(MAX_DATAGRAM_BYTES + OVERHEAD_BYTES <= 65_507);

pub(super) struct EncryptedDatagrams {
    inner: Arc<dyn Datagrams>,
    crypto: Crypto,
}

impl EncryptedDatagrams {
    pub(super) fn new(inner: Arc<dyn Datagrams>, crypto: Crypto) -> Self {
        Self { inner, crypto }
    }
}

impl Datagrams for EncryptedDatagrams {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        if self.crypto.keyring.mode() == KeyMode::Accept {
            return self.inner.send_to(bytes, to);
        }
        async move {
            let ciphertext = self.crypto.encrypt(bytes).map_err(io::Error::other)?;
            self.inner.send_to(&ciphertext, to).await
        }
        .boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let mut ciphertext = vec![0; MAX_DATAGRAM_BYTES + OVERHEAD_BYTES + 1];
            loop {
                let (length, from) = self.inner.recv_from(&mut ciphertext).await?;
                let plaintext = self
                    .crypto
                    .decrypt(ciphertext.get(..length).unwrap_or_default());
                if let Some(plaintext) =
                    plaintext.filter(|plaintext| plaintext.len() <= buffer.len())
                {
                    buffer[..plaintext.len()].copy_from_slice(&plaintext);
                    return Ok((plaintext.len(), from));
                }
                self.crypto.keyring.count_refused_datagram();
            }
        }
        .boxed()
    }
}

impl Crypto {
    #[allow(clippy::disallowed_methods)] // a nonce must never repeat, whatever the seed
    pub(super) fn encrypt(&self, bytes: &[u8]) -> Result<Vec<u8>, chacha20poly1305::aead::Error> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let keys = self.keyring.keys();
        let payload = Payload {
            msg: bytes,
            aad: self.cluster.as_bytes(),
        };
        let ciphertext = XChaCha20Poly1305::new(keys[0].bytes().into())
            .encrypt(&XNonce::from(nonce), payload)?;
        Ok([&[MARKER][..], &nonce, &ciphertext].concat())
    }

    /// Decrypts a datagram with any of the keys. A plaintext datagram is returned unchanged if the
    /// key mode allows it.
    pub(super) fn decrypt(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        let Some(rest) = datagram.strip_prefix(&[MARKER]) else {
            return (self.keyring.mode() != KeyMode::Require).then(|| datagram.to_vec());
        };
        let (nonce, ciphertext) = rest.split_first_chunk::<NONCE_BYTES>()?;
        let payload = || Payload {
            msg: ciphertext,
            aad: self.cluster.as_bytes(),
        };
        let decrypt = |key: &super::ClusterKey| {
            XChaCha20Poly1305::new(key.bytes().into())
                .decrypt(&XNonce::from(*nonce), payload())
                .ok()
        };
        self.keyring.keys().iter().find_map(decrypt)
    }
}

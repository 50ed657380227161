//! Cluster keys and the keyring that holds a node's current keys.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::Aead;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};

/// The most keys that a node may have. Incoming traffic is tried against each of them.
pub const MAX_KEYS: usize = 8;

const KEY_BYTES: usize = 32;

/// A cluster key: a shared secret of 32 random bytes that authenticates nodes and encrypts their
/// traffic. Its text form is base64.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey([u8; KEY_BYTES]);

impl ClusterKey {
    /// Generates a random key.
    #[allow(clippy::disallowed_methods)] // a key must not be guessed from a seed
    pub fn generate() -> Self {
        Self(rand::random())
    }

    pub(crate) fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// Returns eight hexadecimal digits that identify the key without revealing it.
    pub fn fingerprint(&self) -> String {
        // The tag of an empty message under the all-zero nonce. Datagrams use random nonces.
        let ciphertext =
            XChaCha20Poly1305::new((&self.0).into()).encrypt(&XNonce::default(), &b""[..]);
        let first = ciphertext
            .ok()
            .and_then(|tag| tag.first_chunk().copied())
            .unwrap_or_default();
        format!("{:08x}", u32::from_be_bytes(first))
    }

    /// Returns the key in base64. `ClusterKey` does not implement `Display`, so that it is not
    /// logged by accident.
    pub fn to_base64(&self) -> String {
        STANDARD.encode(self.0)
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

impl FromStr for ClusterKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let bytes = STANDARD
            .decode(text.trim())
            .map_err(|_| KeyError::NotBase64)?;
        let length = bytes.len();
        bytes
            .try_into()
            .map(Self)
            .map_err(|_| KeyError::Length { bytes: length })
    }
}

/// The reason why a key or a list of keys is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "ClusterKeyError")]
pub enum KeyError {
    /// The text is not base64.
    #[error("a key is 32 bytes in base64; `headcount keygen` generates one")]
    NotBase64,
    /// The decoded key is not 32 bytes long.
    #[error(
        "a key is 32 bytes in base64, and this one has {bytes}; `headcount keygen` generates one"
    )]
    Length {
        /// The decoded length in bytes.
        bytes: usize,
    },
    /// The list is empty or has more than 8 keys.
    #[error("a node must have 1 to {MAX_KEYS} keys, not {count}")]
    Count {
        /// The number of keys given.
        count: usize,
    },
}

/// How a node treats plaintext traffic. The modes let a running cluster enable encryption in
/// stages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(alias("ClusterKeyMode", "encryption"))]
pub enum KeyMode {
    /// Sends plaintext, and accepts both plaintext and encrypted traffic.
    Accept,
    /// Sends encrypted traffic, and accepts both plaintext and encrypted traffic.
    Send,
    /// Sends and accepts only encrypted traffic.
    #[default]
    Require,
}

impl FromStr for KeyMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        match text {
            "accept" => Ok(Self::Accept),
            "send" => Ok(Self::Send),
            "require" => Ok(Self::Require),
            _ => Err(UnknownMode),
        }
    }
}

/// The error for a string that is not a valid [`KeyMode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it must be `accept`, `send` or `require`")]
pub struct UnknownMode;

/// A node's keys. The first encrypts, and any of them can decrypt. They can be replaced while the
/// node runs.
#[derive(Debug)]
pub struct Keyring {
    keys: RwLock<Arc<[ClusterKey]>>,
    mode: KeyMode,
    refused_datagrams: AtomicU64,
}

impl Keyring {
    /// Creates a keyring.
    ///
    /// # Errors
    /// [`KeyError::Count`] if there are no keys or too many.
    pub fn new(keys: Vec<ClusterKey>, mode: KeyMode) -> Result<Arc<Self>, KeyError> {
        let keys = RwLock::new(check_key_count(keys)?);
        Ok(Arc::new(Self {
            keys,
            mode,
            refused_datagrams: AtomicU64::new(0),
        }))
    }

    /// Replaces the keys. Open connections are not affected.
    ///
    /// # Errors
    /// [`KeyError::Count`] if there are no keys or too many. The keys are then unchanged.
    pub fn replace(&self, keys: Vec<ClusterKey>) -> Result<(), KeyError> {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = check_key_count(keys)?;
        Ok(())
    }

    pub(crate) fn keys(&self) -> Arc<[ClusterKey]> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the [fingerprints](ClusterKey::fingerprint) of the keys, starting with the key that
    /// encrypts.
    pub fn fingerprints(&self) -> Vec<String> {
        self.keys().iter().map(ClusterKey::fingerprint).collect()
    }

    /// Returns how plaintext traffic is treated.
    pub fn mode(&self) -> KeyMode {
        self.mode
    }

    pub(crate) fn count_refused_datagram(&self) {
        self.refused_datagrams.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of datagrams that no key could decrypt.
    pub fn refused_datagrams(&self) -> u64 {
        self.refused_datagrams.load(Ordering::Relaxed)
    }
}

fn check_key_count(keys: Vec<ClusterKey>) -> Result<Arc<[ClusterKey]>, KeyError> {
    if (1..=MAX_KEYS).contains(&keys.len()) {
        Ok(keys.into())
    } else {
        Err(KeyError::Count { count: keys.len() })
    }
}

impl PartialEq for Keyring {
    /// Whether both have the same keys now.
    fn eq(&self, other: &Self) -> bool {
        self.mode == other.mode && self.keys() == other.keys()
    }
}

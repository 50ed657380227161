//! Network tasks: the listener, the dialer, link sessions, idle connections and clients.
//!
//! The cores make the decisions; the tasks only perform IO through a [`Network`] and supply the
//! time.

pub(crate) mod bind;
pub(crate) mod client_admission;
pub(crate) mod client_dialer;
pub(crate) mod dialer;
pub(crate) mod event_queue;
pub(crate) mod hub;
mod idle;
pub(crate) mod listener;
mod resolver;
pub(crate) mod session;
mod tokio;
#[cfg(windows)]
mod winsock;

use std::sync::Arc;

pub use self::tokio::TokioNetwork;
use crate::encryption::EncryptedNetwork;
use crate::keyring::Keyring;
pub use crate::network::{AddressedStream, Datagrams, Listener, Network, Stream};
use crate::primitives::clock::{SystemClock, WallClock};

/// A node's environment: the network, wall time and randomness.
#[derive(Debug, Clone)]
pub struct World {
    /// Sockets and name resolution.
    pub network: Arc<dyn Network>,
    /// Wall time. Timers use tokio's clock.
    pub clock: Arc<dyn WallClock>,
    /// Seeds this node's random numbers: incarnations and jitter.
    pub rng_seed: u64,
}

impl World {
    /// Wraps the network in authentication and encryption, if a keyring is given.
    #[must_use]
    pub fn encrypted(self, keyring: Option<&Arc<Keyring>>, cluster: &str) -> Self {
        let Some(keyring) = keyring else { return self };
        Self {
            network: Arc::new(EncryptedNetwork::new(
                self.network,
                Arc::clone(keyring),
                cluster,
            )),
            ..self
        }
    }

    /// Returns the operating system's network and clock, with a random seed.
    #[allow(clippy::disallowed_methods)] // the production source of randomness
    pub fn real() -> Self {
        Self {
            network: Arc::new(TokioNetwork),
            clock: Arc::new(SystemClock),
            rng_seed: rand::random(),
        }
    }
}

//! A player's sessions at one moment, which all of a node's streams share.

use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};

use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::types::Present;
use crate::collections::blob::Blob;

/// The memory of a player and of a session, with their JSON, but without metadata.
const PLAYER_BYTES: usize = 128;
const SESSION_BYTES: usize = 176;

/// Equal players have equal digests. A follower stores one beside each slot's number, without padding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(Rust, packed(4))]
pub(crate) struct Digest(NonZeroU64);

/// A tracking key with its sessions.
#[derive(Debug)]
pub struct Player {
    /// The tracking key.
    pub key: Blob,
    /// At least one, by their rank.
    pub sessions: Vec<Present>,
    /// The sessions in a roster's JSON, once a stream has needed that.
    pub json: OnceLock<Box<RawValue>>,
    pub(crate) digest: Digest,
}

impl Player {
    /// `None` for no sessions.
    pub(crate) fn new(key: Blob, mut sessions: Vec<Present>) -> Option<Arc<Self>> {
        sessions.shrink_to_fit();
        let hash = sessions.iter().fold(0, |seed, session| {
            let seed = seed ^ u64::from(session.is_away);
            let seed = xxh3_64_with_seed(&session.reference.stored().digits(), seed);
            xxh3_64_with_seed(&session.meta, seed)
        });
        (!sessions.is_empty()).then(|| {
            Arc::new(Self {
                key,
                sessions,
                json: OnceLock::new(),
                digest: Digest(NonZeroU64::new(hash).unwrap_or(NonZeroU64::MIN)),
            })
        })
    }

    /// The accounted memory.
    pub(crate) fn bytes(&self) -> usize {
        let sessions = self.sessions.iter();
        PLAYER_BYTES
            + sessions
                .map(|it| SESSION_BYTES + 2 * it.meta.len())
                .sum::<usize>()
    }
}

impl PartialEq for Player {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

//! Gossip digests: the incarnations that a message lists, and the limit on their number.
//!
//! Membership size has a hard limit. Every datagram carries a digest with one entry of up to 85
//! bytes per known incarnation, and must fit into 65,507 bytes. Beyond about 700 entries, chitchat
//! 0.11 computes a negative size for the rest of the message: a debug build panics, a release build
//! stops responding, and all nodes are affected at once. There are four safeguards. Dead
//! incarnations are forgotten after `FORGET_DEAD_AFTER`. The operator is warned at 250
//! incarnations, and handshakes refuse new nodes at 500. A datagram that would take this node over
//! 650 is dropped. A datagram over 60,000 bytes is not sent.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use chitchat::{ChitchatId, Serializable};
use xxhash_rust::xxh3::xxh3_64;

use crate::primitives::limits::HARD_MAX_INCARNATIONS;

/// The size of a digest entry after its id: a heartbeat and two versions.
pub(super) const DIGEST_VERSIONS_BYTES: usize = 24;

/// Hashes of the encoded ids known to chitchat, plus those received since its state was last read.
#[derive(Debug, Default)]
pub(super) struct KnownIds(Mutex<BTreeSet<u64>>);

impl KnownIds {
    pub(super) fn len(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub(super) fn replace<'a>(&self, ids: impl Iterator<Item = &'a ChitchatId>) {
        let hashes = ids.map(|id| xxh3_64(&id.serialize_to_vec())).collect();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = hashes;
    }

    pub(super) fn contains_any(&self, ids: &[&[u8]]) -> bool {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ids.iter().any(|id| known.contains(&xxh3_64(id)))
    }

    /// Adds all of a datagram's ids, or none if they would exceed the limit.
    pub(super) fn admit(&self, ids: &[&[u8]]) -> bool {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let hashes = ids.iter().map(|id| xxh3_64(id));
        let new: BTreeSet<u64> = hashes.filter(|id| !known.contains(id)).collect();
        if known.len() + new.len() > HARD_MAX_INCARNATIONS {
            return false;
        }
        known.extend(new);
        true
    }
}

/// Extracts the encoded ids from the digest of a message. chitchat's fields are
/// private, so this reads the bytes: magic (2), version (1), type (1; types 0 and 1 carry a
/// digest), count (2), then the entries. An id is the length of a name (2), the name, a generation
/// (8), an IP version (1), an address (4 or 16) and a port (2).
pub(super) fn digest_ids(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let [_, _, _, kind, rest @ ..] = bytes else {
        return None;
    };
    if *kind > 1 {
        return Some(Vec::new());
    }
    let (count, mut rest) = rest.split_first_chunk::<2>()?;
    (0..u16::from_le_bytes(*count))
        .map(|_| {
            let version_at = 2 + usize::from(u16::from_le_bytes(*rest.first_chunk()?)) + 8;
            let address_bytes = if *rest.get(version_at)? == 4 { 4 } else { 16 };
            let (id, versions) = rest.split_at_checked(version_at + 1 + address_bytes + 2)?;
            rest = versions.get(DIGEST_VERSIONS_BYTES..)?;
            Some(id)
        })
        .collect()
}

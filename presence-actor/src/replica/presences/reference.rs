//! The identifier of a session: as it is stored, and as applications see it.
//!
//! Applications send references to their players, who must not learn when another player logged in, or who
//! shares a server. They therefore see only a hash, which cannot be reversed without guessing the name and the
//! incarnation of the node. It is computed when it is needed, so that a read does not pay for it.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use headcount_cluster::Origin;
use sha2::{Digest as _, Sha256};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::login::Login;

/// The bit of a reference that is a hash. Neither a sequence number nor a login has it.
const IS_HASH: u64 = 1 << 63;

/// The identifier of a tracked session: unique in the cluster, and stable while the session is tracked. Its
/// text has 32 hexadecimal digits, and reveals neither the session's node nor its age. Neither does its order.
#[derive(Clone, Copy)]
pub struct PresenceRef(StoredRef);

/// A session's origin, and then its sequence number or its [`Login`]. Those of Redis clients are hashes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoredRef(u128);

impl PresenceRef {
    /// After deserialization, this is the hash, which names no entry.
    #[doc(hidden)] // for the backends
    pub fn stored(self) -> StoredRef {
        self.0
    }

    /// What applications see. It must never change, because they may store it.
    pub(super) fn hashed(self) -> StoredRef {
        let StoredRef(bits) = self.0;
        if bits as u64 & IS_HASH != 0 {
            return self.0;
        }
        let digest = Sha256::digest(bits.to_be_bytes());
        let head = digest.first_chunk().expect("a digest has 32 bytes");
        StoredRef(u128::from_be_bytes(*head) | u128::from(IS_HASH))
    }
}

impl StoredRef {
    /// The length of the text form.
    pub const DIGITS: usize = 32;

    pub(crate) const MIN: Self = Self(0);
    pub(crate) const MAX: Self = Self(u128::MAX);

    /// The identifier of the session whose entry was first written by operation `seq` of `origin`.
    pub fn new(origin: Origin, seq: u64) -> Self {
        Self(u128::from(origin.0) << 64 | u128::from(seq))
    }

    /// The origin under which a session of a node was first written.
    pub fn origin(self) -> Origin {
        Origin((self.0 >> 64) as u64)
    }

    /// The login of a roster's session. `None` for other sessions, and for those of releases before
    /// 0.1.9.
    pub fn login(self) -> Option<Login> {
        Login::from_bits(self.0 as u64)
    }

    /// The identifier of a client's session. It depends only on what the client sends, so that any
    /// node computes the same after a reconnect, and the hash must never change. No sequence number
    /// has the highest bit set, so it differs from those of [`new`](Self::new).
    pub(crate) fn of_client(topic: &[u8], key: &[u8], id: &[u8]) -> Self {
        let high = xxh3_64_with_seed(key, xxh3_64(topic));
        let low = xxh3_64_with_seed(id, high) | IS_HASH;
        Self(u128::from(high) << 64 | u128::from(low))
    }

    /// Reads the text form.
    pub fn parse(digits: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(digits)
            .ok()
            .filter(|text| text.len() == Self::DIGITS)?;
        u128::from_str_radix(text, 16).ok().map(Self)
    }

    /// Its text form, without the cost of a formatter.
    pub fn digits(self) -> [u8; Self::DIGITS] {
        const HEX: &[u8; 16] = b"0123456789abcdef";
        let mut digits = [0; Self::DIGITS];
        for (pair, byte) in digits
            .as_chunks_mut()
            .0
            .iter_mut()
            .zip(self.0.to_be_bytes())
        {
            *pair = [HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 0xf)]];
        }
        digits
    }
}

impl fmt::Display for StoredRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for StoredRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoredRef({self})")
    }
}

impl From<StoredRef> for PresenceRef {
    fn from(stored: StoredRef) -> Self {
        Self(stored)
    }
}

impl PartialEq for PresenceRef {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.hashed() == other.hashed()
    }
}

impl Eq for PresenceRef {}

impl PartialOrd for PresenceRef {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PresenceRef {
    fn cmp(&self, other: &Self) -> Ordering {
        self.hashed().cmp(&other.hashed())
    }
}

impl Hash for PresenceRef {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.hashed().hash(state);
    }
}

impl fmt::Display for PresenceRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.hashed(), f)
    }
}

impl fmt::Debug for PresenceRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PresenceRef({self})")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashSet};

    use super::*;

    fn reference(seq: u64) -> PresenceRef {
        StoredRef::new(Origin(7), seq).into()
    }

    #[test]
    fn the_text_is_a_fixed_hash_unless_the_stored_reference_is_one() {
        assert_eq!(reference(1).to_string(), "4ff190b4c2c573ec999d8db75f206447");
        let of_client = StoredRef::of_client(b"room", b"ann", b"1");
        assert_eq!(PresenceRef(of_client).to_string(), of_client.to_string());
    }

    #[test]
    fn a_deserialized_reference_names_its_session_in_any_collection() {
        let all: Vec<_> = (0..100).map(reference).collect();
        let json = serde_json::to_string(&all).unwrap();
        let received: Vec<PresenceRef> = serde_json::from_str(&json).unwrap();
        assert_eq!(received, all);
        assert_eq!(serde_json::to_string(&received).unwrap(), json);
        let both = || all.iter().chain(&received);
        assert_eq!(both().collect::<BTreeSet<_>>().len(), all.len());
        assert_eq!(both().collect::<HashSet<_>>().len(), all.len());
    }
}

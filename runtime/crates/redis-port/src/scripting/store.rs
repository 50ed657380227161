//! The replicated script cache.
//!
//! Clients keep their connections when the primary changes, and some load their scripts only once.
//! The bodies are therefore stored in a reserved key, which replicates like any other.

use rand::rngs::SmallRng;

use crate::protocol::error::RespResult;
use crate::store::reserved_keys::{EVICTABLE_KEY, SCRIPTS_KEY};
use crate::store::{Owner, Reader, Writer};

/// The maximum number of stored scripts.
pub(super) const MAX_SCRIPTS: usize = 1000;

/// Scripts up to this size are also stored at the memory limit. Workers that load theirs could not
/// drain a full node otherwise.
const MAX_EXEMPT_BYTES: usize = 128 * 1024;

/// A SHA-1 digest in lowercase hexadecimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Digest([u8; 40]);

impl Digest {
    pub(super) fn of(body: &[u8]) -> Self {
        let bytes = sha1_smol::Sha1::from(body).digest().bytes();
        Self(std::array::from_fn(|at| {
            let shift = if at % 2 == 0 { 4 } else { 0 };
            b"0123456789abcdef"[usize::from(bytes[at / 2] >> shift & 15)]
        }))
    }

    /// Checks only the length. Other text that is not a digest names no script.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let mut digits: [u8; 40] = text.try_into().ok()?;
        digits.make_ascii_lowercase();
        Some(Self(digits))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The command that stores a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoredBy {
    Eval,
    Load,
}

pub(super) fn contains(store: Reader<'_>, digest: Digest) -> RespResult<bool> {
    Ok(store.hexists(SCRIPTS_KEY, &digest.0)?)
}

/// The stored body. Clients can write to the key, so a body with another digest is ignored.
pub(super) fn body(store: Reader<'_>, digest: Digest) -> RespResult<Option<bytes::Bytes>> {
    let body = store.hget(SCRIPTS_KEY, &digest.0)?;
    Ok(body.filter(|body| Digest::of(body) == digest))
}

pub(super) fn insert(
    store: &mut Writer<'_>,
    (digest, body): (Digest, &[u8]),
    by: StoredBy,
    rng: &mut SmallRng,
) -> RespResult {
    let field = digest.as_bytes();
    let stored = store.hash(SCRIPTS_KEY)?.get(field);
    if stored.is_none_or(|stored| *stored != *body) {
        if body.len() > MAX_EXEMPT_BYTES {
            store.check_memory()?;
        }
        let add = |store: &mut Writer<'_>, key, value| {
            store.beyond_memory_limit(|it| it.hset(Owner::SHARED, key, &[field, value]))
        };
        add(store, SCRIPTS_KEY, body)?;
        evict(store, digest, rng)?;
        if by == StoredBy::Eval {
            add(store, EVICTABLE_KEY, b"")?;
        }
    }
    if by == StoredBy::Load {
        store.hdel(EVICTABLE_KEY, &[field])?;
    }
    Ok(())
}

/// Removes random scripts other than `newest` until the limit holds.
fn evict(store: &mut Writer<'_>, newest: Digest, rng: &mut SmallRng) -> RespResult {
    while store.hlen(SCRIPTS_KEY)? > MAX_SCRIPTS {
        let has_evictable = store.hlen(EVICTABLE_KEY)? > 0;
        let candidates = store.hash(if has_evictable {
            EVICTABLE_KEY
        } else {
            SCRIPTS_KEY
        })?;
        let Some(victim) = candidates.random(rng).map(|(field, _)| field.to_vec()) else {
            break;
        };
        store.hdel(EVICTABLE_KEY, &[&victim])?;
        if victim != newest.0 {
            store.hdel(SCRIPTS_KEY, &[&victim])?;
        }
    }
    Ok(())
}

pub(super) fn clear(store: &mut Writer<'_>) -> RespResult {
    store.del(&[SCRIPTS_KEY, EVICTABLE_KEY])?;
    Ok(())
}

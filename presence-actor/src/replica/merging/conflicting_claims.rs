//! Conflicting claims: the placement records that the sides of a partition wrote for one actor.
//!
//! The last writer must not win, because it may be a lone node with an old snapshot. A register keeps
//! all concurrent values, so the hosts of actors can choose one. Until they have, no host may erase
//! the evidence by accident: `compare_and_set` succeeds only if it expects all the values.

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::crdts::register::{Content, Entry};
use crate::replica::Replica;
use crate::types::error::Result;
use crate::types::reserved_keys::CLAIM_PREFIX;

/// Separates the claims in the value that is expected of a conflict.
const CLAIM_SEPARATOR: u8 = b'\n';

impl Replica {
    /// The different concurrent values of a string or field, beginning with the one that this
    /// replica had before the others arrived. It is empty if there is no conflict.
    pub fn conflicting_values(&self, key: &[u8], field: Option<&[u8]>) -> Vec<Bytes> {
        let register = self
            .keyspace
            .keys
            .get(key)
            .and_then(|it| it.register(field));
        let register = register.filter(|it| it.entries.len() > 1);
        let mut values: Vec<Bytes> = Vec::new();
        for entry in register.iter().flat_map(|it| it.entries.iter()) {
            if let Content::Value { value, .. } = entry.content()
                && values.iter().all(|it| **it != **value)
            {
                values.push(value.to_bytes());
            }
        }
        if values.len() > 1 { values } else { Vec::new() }
    }

    /// What `compare_and_set` must expect in order to replace a key.
    pub fn expected_value(&self, key: &[u8], now: WallMs) -> Result<Option<Bytes>> {
        let value = self.get(key, now)?;
        if value.is_some() && key.starts_with(CLAIM_PREFIX.as_bytes()) {
            let mut claims = self.conflicting_values(key, None);
            if !claims.is_empty() {
                claims.sort();
                return Ok(Some(claims.join(&CLAIM_SEPARATOR).into()));
            }
        }
        Ok(value)
    }
}

/// Keeps this side's value first after a snapshot merge has replaced it. A snapshot does not say which
/// of its values is the successor. Both sides never have the same host, so that identifies a claim.
/// Otherwise it is taken to be the value that arrived last.
pub(super) fn put_successor_first(key: &[u8], replaced: &Entry, entries: &mut [Entry]) {
    let same_host = entries
        .iter()
        .position(|it| key.starts_with(CLAIM_PREFIX.as_bytes()) && host(it) == host(replaced));
    if let Some(successor) = same_host.or(entries.len().checked_sub(1)) {
        entries[..=successor].rotate_right(1);
    }
}

/// The first word of a claim.
fn host(claim: &Entry) -> Option<&[u8]> {
    match claim.content() {
        Content::Value { value, .. } => value.split(|byte| *byte == b' ').next(),
        Content::Count(_) => None,
    }
}

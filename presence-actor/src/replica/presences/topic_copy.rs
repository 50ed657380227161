//! A raw copy of a topic's entries, from which its session list is built outside the lock.
//!
//! Building the list takes several times as long as copying the entries: references are parsed,
//! sessions are sorted by key, and each needs three allocations. Doing that under the lock would
//! block writers.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_cluster::NodeId;

use super::keys::parse_field;
use super::reference::StoredRef;
use super::types::{Presences, Present};
use super::visit::VisitId;
use crate::format::dot::OriginIx;

/// Entries of tracked sessions.
#[derive(Debug, Default)]
pub(crate) struct TopicCopy {
    /// The field and the meta of each entry, one after the other.
    bytes: Vec<u8>,
    entries: Vec<CopiedEntry>,
    /// The names of their authors.
    nodes: BTreeMap<Option<OriginIx>, Option<NodeId>>,
}

#[derive(Debug)]
struct CopiedEntry {
    field_bytes: usize,
    meta_bytes: usize,
    source: SessionSource,
}

/// Where a session comes from.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SessionSource {
    /// The node on which it is connected, unless it belongs to a client.
    pub(crate) author: Option<OriginIx>,
    pub(crate) is_away: bool,
}

/// A session, read from the copy.
struct CopiedSession<'a> {
    field: &'a [u8],
    key: &'a [u8],
    reference: StoredRef,
    node: Option<&'a NodeId>,
    meta: &'a [u8],
    is_away: bool,
}

impl TopicCopy {
    /// Creates an empty copy with capacity for this many entries.
    pub(crate) fn with_capacity(entries: usize) -> Self {
        Self {
            entries: Vec::with_capacity(entries),
            ..Self::default()
        }
    }

    /// Copies an entry. `name` is called once for each distinct author, to look up its node name.
    pub(crate) fn add(
        &mut self,
        field: &[u8],
        meta: &[u8],
        source: SessionSource,
        name: impl FnOnce() -> Option<NodeId>,
    ) {
        self.bytes.extend_from_slice(field);
        self.bytes.extend_from_slice(meta);
        self.entries.push(CopiedEntry {
            field_bytes: field.len(),
            meta_bytes: meta.len(),
            source,
        });
        self.nodes.entry(source.author).or_insert_with(name);
    }

    /// All sessions, by key.
    pub(crate) fn presences(&self) -> Presences {
        let mut sessions = self.sessions();
        sessions.sort_unstable_by_key(|session| (session.key, session.is_away, session.reference));
        let by_key = sessions.chunk_by(|one, next| one.key == next.key);
        by_key
            .map(|all| {
                (
                    Bytes::copy_from_slice(all[0].key),
                    all.iter().map(CopiedSession::to_present).collect(),
                )
            })
            .collect()
    }

    /// All sessions with their keys, by field.
    pub(crate) fn by_field(&self) -> BTreeMap<Bytes, (Bytes, Present)> {
        let with_field = |session: &CopiedSession<'_>| {
            let key = Bytes::copy_from_slice(session.key);
            let field = Bytes::copy_from_slice(session.field);
            (field, (key, session.to_present()))
        };
        self.sessions().iter().map(with_field).collect()
    }

    /// The sessions, skipping fields that were not written by tracking.
    fn sessions(&self) -> Vec<CopiedSession<'_>> {
        let mut sessions = Vec::with_capacity(self.entries.len());
        let mut rest = &self.bytes[..];
        for entry in &self.entries {
            let (field, after) = rest.split_at(entry.field_bytes);
            let (meta, after) = after.split_at(entry.meta_bytes);
            rest = after;
            if let Some((reference, key)) = parse_field(field) {
                sessions.push(CopiedSession {
                    field,
                    key,
                    reference,
                    node: self.nodes[&entry.source.author].as_ref(),
                    meta: VisitId::split(reference, meta).1,
                    is_away: entry.source.is_away,
                });
            }
        }
        sessions
    }
}

/// The sessions in a topic's hash, as another backend has read it. They have no node.
pub fn presences_from_fields(fields: &[(Bytes, Bytes)]) -> Presences {
    let mut copy = TopicCopy::with_capacity(fields.len());
    for (field, meta) in fields {
        copy.add(field, meta, SessionSource::default(), || None);
    }
    copy.presences()
}

impl CopiedSession<'_> {
    fn to_present(&self) -> Present {
        Present {
            reference: self.reference.into(),
            node: self.node.cloned(),
            meta: Bytes::copy_from_slice(self.meta),
            is_away: self.is_away,
        }
    }
}

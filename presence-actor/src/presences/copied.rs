//! A raw copy of a topic's entries, from which its session list is built outside the lock.
//!
//! Building the list takes several times as long as copying the entries: references are parsed, sessions are sorted by
//! key, and each needs three allocations. Doing that under the lock would block writers.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_cluster::NodeId;

use super::present::{PresenceRef, Presences, Present};
use super::rows::parse_field;
use crate::dot::OriginIx;

/// Entries of tracked sessions.
#[derive(Debug, Default)]
pub(crate) struct Copied {
    /// The field and the meta of each entry, one after the other.
    bytes: Vec<u8>,
    rows: Vec<Row>,
    /// The names of their authors.
    nodes: BTreeMap<OriginIx, Option<NodeId>>,
}

#[derive(Debug)]
struct Row {
    field_bytes: usize,
    meta_bytes: usize,
    author: OriginIx,
}

/// A session, read from the copy.
struct Session<'a> {
    key: &'a [u8],
    reference: PresenceRef,
    node: Option<&'a NodeId>,
    meta: &'a [u8],
}

impl Copied {
    /// Creates an empty copy with capacity for this many entries.
    pub(crate) fn with_room(rows: usize) -> Self {
        Self { rows: Vec::with_capacity(rows), ..Self::default() }
    }

    /// Copies an entry. `name` is called once for each distinct author, to look up its node name.
    pub(crate) fn add(&mut self, field: &[u8], meta: &[u8], author: OriginIx, name: impl FnOnce() -> Option<NodeId>) {
        self.bytes.extend_from_slice(field);
        self.bytes.extend_from_slice(meta);
        self.rows.push(Row { field_bytes: field.len(), meta_bytes: meta.len(), author });
        self.nodes.entry(author).or_insert_with(name);
    }

    /// All sessions, by key.
    pub(crate) fn presences(&self) -> Presences {
        let mut sessions = self.sessions();
        sessions.sort_unstable_by_key(|session| (session.key, session.reference));
        let by_key = sessions.chunk_by(|one, next| one.key == next.key);
        by_key.map(|all| (Bytes::copy_from_slice(all[0].key), all.iter().map(Session::to_present).collect())).collect()
    }

    /// The sessions, skipping fields that were not written by tracking.
    fn sessions(&self) -> Vec<Session<'_>> {
        let mut sessions = Vec::with_capacity(self.rows.len());
        let mut rest = &self.bytes[..];
        for row in &self.rows {
            let (field, after) = rest.split_at(row.field_bytes);
            let (meta, after) = after.split_at(row.meta_bytes);
            rest = after;
            if let Some((reference, key)) = parse_field(field) {
                sessions.push(Session { key, reference, node: self.nodes[&row.author].as_ref(), meta });
            }
        }
        sessions
    }
}

impl Session<'_> {
    fn to_present(&self) -> Present {
        Present { reference: self.reference, node: self.node.cloned(), meta: Bytes::copy_from_slice(self.meta) }
    }
}

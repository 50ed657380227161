//! Key dumps: the value of a key without its replication metadata, for copying it.

use headcount_cluster::WallMs;

use crate::collections::blob::Blob;
use crate::format::element::ElementKey;
use crate::format::encoding::stream::{ElementKind, StreamEntry, StreamTotals};
use crate::types::message_id::StreamId;

/// A key's value and deadline. Equal values have equal dumps on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KeyDump {
    /// The value.
    pub contents: Contents,
    /// When the key expires.
    pub deadline: Option<WallMs>,
}

/// The value of a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[allow(missing_docs)]
pub enum Contents {
    String(Blob),
    Set(Vec<Blob>),
    Hash(Vec<(Blob, Blob)>),
    /// The members, each with the text of its score.
    SortedSet(Vec<(Blob, Blob)>),
    /// The values with their positions, which in a history are the ids of its messages.
    List(Vec<(i64, Blob)>),
    Stream(StreamDump),
}

/// A stream, as its stored elements with their positions.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StreamDump(pub(crate) Vec<(i64, Blob)>);

/// What became of a dump that was to be written to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loaded {
    /// The key has the dump's value now.
    Written,
    /// It had that value before.
    Equal,
    /// It keeps a different value.
    Occupied,
}

impl Contents {
    pub(crate) fn max_value_bytes(&self) -> usize {
        let longest = match self {
            Self::String(value) => Some(value.len()),
            Self::Set(members) => members.iter().map(|it| it.len()).max(),
            Self::Hash(fields) | Self::SortedSet(fields) => {
                fields.iter().map(|it| it.0.len().max(it.1.len())).max()
            }
            Self::List(elements) | Self::Stream(StreamDump(elements)) => {
                elements.iter().map(|it| it.1.len()).max()
            }
        };
        longest.unwrap_or_default()
    }

    /// Whether clients would read the same from both.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        if let (Self::List(left), Self::List(right)) = (self, other) {
            left.iter().map(|it| &it.1).eq(right.iter().map(|it| &it.1))
        } else if let (Self::Stream(left), Self::Stream(right)) = (self, other) {
            left.entries().eq(right.entries()) && left.totals().last_id == right.totals().last_id
        } else {
            self == other
        }
    }
}

impl StreamDump {
    /// Takes entries in the order of their ids, each with alternating fields and values. Returns
    /// `None` if an id cannot be stored.
    pub fn new(entries: &[(StreamId, Vec<&[u8]>)], totals: StreamTotals) -> Option<Self> {
        let mut ids = entries.iter().map(|it| it.0).chain([totals.last_id]);
        ids.all(StreamId::is_storable).then(|| {
            let entries = entries.iter().map(|(id, fields)| {
                StreamEntry::encode(
                    *id,
                    totals.entries_added,
                    &StreamEntry::encode_fields(fields),
                )
            });
            let elements = std::iter::once(totals.encode_marker()).chain(entries);
            Self(
                elements
                    .map(|it| (it.position, it.value[..].into()))
                    .collect(),
            )
        })
    }

    /// The entries, each with alternating fields and values.
    pub fn entries(&self) -> impl Iterator<Item = (StreamId, Vec<&[u8]>)> {
        self.elements().filter_map(|(kind, element)| match kind {
            ElementKind::StreamEntry(id) => Some((id, StreamEntry { id, element }.fields()?)),
            ElementKind::List | ElementKind::StreamMarker => None,
        })
    }

    /// What the stream remembers beyond its entries.
    pub fn totals(&self) -> StreamTotals {
        let totals = self.elements().filter_map(|(kind, element)| match kind {
            ElementKind::StreamEntry(id) => Some(StreamEntry { id, element }.totals()),
            ElementKind::StreamMarker => StreamTotals::decode_marker(element),
            ElementKind::List => None,
        });
        totals.fold(StreamTotals::default(), StreamTotals::merge)
    }

    fn elements(&self) -> impl Iterator<Item = (ElementKind, &[u8])> {
        let kind = |position| ElementKind::of(&ElementKey::first_at(position));
        self.0
            .iter()
            .map(move |(position, value)| (kind(*position), &**value))
    }
}

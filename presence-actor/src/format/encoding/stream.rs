//! The stored form of a Redis stream, format version 1.
//!
//! As a topic's history, a stream is a list whose element positions are derived from the ids, so
//! only ordinary list operations are replicated and persisted. Streams use the positions whose
//! magnitude is at least 2^60, which pushes onto a list never reach. Any one element therefore
//! identifies its key as a stream, whatever a concurrent `DEL` has removed.
//!
//! An element begins with the format version, one byte. All numbers are big-endian.
//! - An *entry* continues with the number of entries added so far as a `u64`, and then its fields
//!   and values, each preceded by its length as a `u32`.
//! - A *marker* keeps the [`StreamTotals`] of removed entries as three `u64`, and keeps an empty
//!   stream in existence. It has the position of `0-0`, which is never the id of an entry.

use std::ops::{Range, RangeInclusive};

use super::EncodedElement;
use crate::collections::blob::Blob;
use crate::format::element::ElementKey;
use crate::types::limits::MAX_POSITION;
use crate::types::message_id::{MessageId, StreamId};

const VERSION: u8 = 1;

/// Ids from this number on are their own positions. Lower ids are moved below [`LIST_POSITIONS`].
const UPPER_IDS: i64 = 1 << 60;

/// The positions that do not belong to a stream.
const LIST_POSITIONS: Range<i64> = UPPER_IDS - MAX_POSITION..UPPER_IDS;

const MARKER_POSITION: i64 = -MAX_POSITION;

/// The position after the highest id.
const END_POSITION: i64 = MAX_POSITION + 1;

/// What an element of a list stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ElementKind {
    /// An ordinary element, or a message of a history.
    List,
    StreamMarker,
    StreamEntry(StreamId),
}

impl ElementKind {
    #[inline]
    pub(crate) fn of(element: &ElementKey) -> Self {
        let number = match element.position {
            position if LIST_POSITIONS.contains(&position) => return Self::List,
            MARKER_POSITION => return Self::StreamMarker,
            position @ ..0 => position + MAX_POSITION,
            position => position,
        };
        Self::StreamEntry(MessageId(number as u64).into())
    }
}

/// A part of the list that stores a stream.
#[derive(Debug)]
pub(crate) enum Section {
    /// Ordinary elements, whose push was concurrent with the stream's first append.
    List,
    Markers,
    /// The entries with these ids. Ordinary elements may lie between them.
    Entries(RangeInclusive<StreamId>),
}

impl Section {
    #[inline]
    pub(crate) fn positions(self) -> Range<i64> {
        match self {
            Self::List => LIST_POSITIONS,
            Self::Markers => MARKER_POSITION..MARKER_POSITION + 1,
            Self::Entries(ids) => {
                let end = ids.end().next().map_or(END_POSITION, position_of);
                position_of(*ids.start()).max(MARKER_POSITION + 1)..end
            }
        }
    }
}

/// The position of the lowest storable id that is not below `id`, or [`END_POSITION`].
fn position_of(id: StreamId) -> i64 {
    let number = id.round_up().0 as i64;
    if number < UPPER_IDS {
        number - MAX_POSITION
    } else {
        number
    }
}

/// What a stream remembers beyond its entries. Each value only grows, so merging takes the maximum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamTotals {
    /// The highest id that was ever added.
    pub last_id: StreamId,
    /// The highest id that `XDEL` has removed.
    pub max_deleted_id: StreamId,
    /// The number of entries that were ever added.
    pub entries_added: u64,
}

impl StreamTotals {
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            last_id: self.last_id.max(other.last_id),
            max_deleted_id: self.max_deleted_id.max(other.max_deleted_id),
            entries_added: self.entries_added.max(other.entries_added),
        }
    }

    pub(crate) fn decode_marker(element: &[u8]) -> Option<Self> {
        let (last_id, rest) = split_number(element.strip_prefix(&[VERSION])?)?;
        let (max_deleted_id, rest) = split_number(rest)?;
        let (entries_added, _) = split_number(rest)?;
        Some(Self {
            last_id: MessageId(last_id).into(),
            max_deleted_id: MessageId(max_deleted_id).into(),
            entries_added,
        })
    }

    pub(crate) fn encode_marker(self) -> EncodedElement {
        let numbers = [
            self.last_id.round_up().0,
            self.max_deleted_id.round_up().0,
            self.entries_added,
        ];
        let bytes = numbers.into_iter().flat_map(u64::to_be_bytes);
        EncodedElement {
            position: MARKER_POSITION,
            value: std::iter::once(VERSION).chain(bytes).collect(),
        }
    }
}

/// An entry of a stream.
#[derive(Debug, Clone, Copy)]
pub struct StreamEntry<'a> {
    /// The entry's id.
    pub id: StreamId,
    pub(crate) element: &'a [u8],
}

impl<'a> StreamEntry<'a> {
    /// Encodes alternating fields and values. The caller has checked their sizes.
    pub fn encode_fields(fields: &[&[u8]]) -> Blob {
        let bytes = fields.iter().map(|field| size_of::<u32>() + field.len());
        let mut encoded = Vec::with_capacity(bytes.sum());
        for field in fields {
            encoded.extend_from_slice(&(field.len() as u32).to_be_bytes());
            encoded.extend_from_slice(field);
        }
        encoded[..].into()
    }

    pub(crate) fn encode(
        id: StreamId,
        entries_added: u64,
        encoded_fields: &[u8],
    ) -> EncodedElement {
        EncodedElement {
            position: position_of(id),
            value: [&[VERSION][..], &entries_added.to_be_bytes(), encoded_fields].concat(),
        }
    }

    /// Its alternating fields and values, or `None` if it is not in this format.
    pub fn fields(self) -> Option<Vec<&'a [u8]>> {
        let (_, mut rest) = self.split()?;
        let mut fields = Vec::new();
        while !rest.is_empty() {
            let (len, tail) = rest.split_first_chunk()?;
            let (field, tail) = tail.split_at_checked(u32::from_be_bytes(*len) as usize)?;
            fields.push(field);
            rest = tail;
        }
        Some(fields)
    }

    /// The stream's totals as far as this entry shows them.
    pub(crate) fn totals(self) -> StreamTotals {
        StreamTotals {
            last_id: self.id,
            max_deleted_id: StreamId::MIN,
            entries_added: self.split().map_or(0, |(added, _)| added),
        }
    }

    fn split(self) -> Option<(u64, &'a [u8])> {
        split_number(self.element.strip_prefix(&[VERSION])?)
    }
}

fn split_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_be_bytes(*number), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(ms: u64, sequence: u64) -> StreamId {
        StreamId { ms, sequence }
    }

    #[test]
    fn the_stored_format_is_version_1() {
        let element = b"\x01\0\0\0\0\0\0\0\x07\0\0\0\x01f\0\0\0\x02hi";
        let fields = [&b"f"[..], b"hi"];
        let encoded = StreamEntry::encode(id(5, 2), 7, &StreamEntry::encode_fields(&fields));
        assert_eq!(encoded.value, element);
        let entry = |element| StreamEntry {
            id: id(5, 2),
            element,
        };
        assert_eq!(entry(element).fields().unwrap(), fields);
        assert_eq!(entry(element).totals().entries_added, 7);
        assert_eq!(entry(&element[..element.len() - 1]).fields(), None);
        assert_eq!(entry(b"\x02\0\0\0\0\0\0\0\x07").fields(), None);
        assert_eq!(encoded.position, 0x5_0002 - (1 << 61) + 1);

        let marker = b"\x01\0\0\0\0\0\x05\0\x02\0\0\0\0\0\x05\0\x01\0\0\0\0\0\0\0\x07";
        let totals = StreamTotals {
            last_id: id(5, 2),
            max_deleted_id: id(5, 1),
            entries_added: 7,
        };
        assert_eq!(totals.encode_marker().value, marker);
        assert_eq!(totals.encode_marker().position, 1 - (1 << 61));
        assert_eq!(StreamTotals::decode_marker(marker), Some(totals));
    }

    #[test]
    fn positions_keep_the_order_of_ids_and_avoid_those_of_lists() {
        let kind_at = |position| ElementKind::of(&ElementKey::first_at(position));
        let ids = [
            id(0, 1),
            id((1 << 44) - 1, 65_535),
            id(1 << 44, 0),
            StreamId::MAX_STORABLE,
        ];
        assert!(ids.map(position_of).is_sorted_by(|a, b| a < b));
        for id in ids {
            assert_eq!(kind_at(position_of(id)), ElementKind::StreamEntry(id));
            assert!(
                Section::Entries(id..=id)
                    .positions()
                    .contains(&position_of(id))
            );
        }
        assert_eq!(Section::List.positions(), 1 - (1 << 60)..1 << 60);
        for position in [LIST_POSITIONS.start, -1, 1, LIST_POSITIONS.end - 1] {
            assert_eq!(kind_at(position), ElementKind::List);
        }
        assert_eq!(
            kind_at(position_of(StreamId::MIN)),
            ElementKind::StreamMarker
        );
        assert_eq!(position_of(id(1, u64::MAX)), position_of(id(2, 0)));
        assert_eq!(position_of(id(1 << 45, 0)), END_POSITION);
        for last in [StreamId::MAX_STORABLE, StreamId::MAX] {
            let positions = Section::Entries(StreamId::MIN..=last).positions();
            assert_eq!(positions, Section::Markers.positions().end..END_POSITION);
        }
    }
}

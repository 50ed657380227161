//! Redis streams: appends on the leader, and reads and removals on any node.
//!
//! Invariants: an id is greater than all that the stream has had, and no node applies an entry
//! before its predecessor. Removing the last entry first writes a marker, which keeps its id
//! and the key's expiry. See [`crate::format::encoding::stream`] for the stored form.

use std::ops::RangeInclusive;

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::format::atomic::{AtomicReply, NewEntry, NewEntryId, StreamTrim, TrimThreshold};
use crate::format::element::ElementKey;
use crate::format::encoding::stream::{ElementKind, Section, StreamEntry, StreamTotals};
use crate::replica::store::authors::Authors;
use crate::replica::store::containers::list::List;
use crate::replica::{CallContext, Replica};
use crate::types::error::{Error, Result};
use crate::types::limits::MAX_WATCHED_ENTRIES;
use crate::types::message_id::StreamId;

/// A read-only view of a stream.
#[derive(Debug, Clone, Copy)]
pub struct StreamView<'a> {
    list: &'a List,
    authors: &'a Authors,
}

impl Replica {
    /// The stream at a key, or `None` if the key does not exist.
    pub fn stream(&self, key: &[u8], now: WallMs) -> Result<Option<StreamView<'_>>> {
        self.check_open()?;
        let Some((key_state, found)) = self.lookup(key, now) else {
            return Ok(None);
        };
        match key_state.list() {
            Some(list) if key_state.is_stream(found) => Ok(Some(StreamView {
                list,
                authors: &self.origins,
            })),
            _ => Err(Error::NotAStream {
                key: Bytes::copy_from_slice(key),
                found,
            }),
        }
    }

    /// `XADD`. It trims before it appends, so a caller that has the reply also sees the trimming.
    pub(super) fn append_entry(
        &mut self,
        key: &[u8],
        entry: &NewEntry,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        self.check_key_and_memory(key)?;
        self.purge_expired(key, now)?;
        let stream = self.stream(key, now)?;
        if stream.is_none() && !entry.creates_stream {
            return Ok(AtomicReply::Nil);
        }
        let before = stream.map_or_default(StreamView::totals);
        let len = stream.map_or(0, StreamView::len);
        let last = stream.and_then(|stream| stream.all().next_back().map(|(name, _)| name));
        let Some(id) = self.entry_id(entry.id, before.last_id, last, now) else {
            return Ok(AtomicReply::Flag(false));
        };
        self.write_fence_after(last);

        let mut is_kept = true;
        if let Some(trim) = entry.trim {
            let removed = self.remove_oldest_entries(key, trim, len + 1, now)?;
            is_kept = removed < len || !trim.removes(id, len, len + 1);
        }
        let reply = AtomicReply::Number(id.round_up().0 as i64);
        let reply_to = call.zip(Some(&reply));
        let totals = StreamTotals {
            last_id: id,
            entries_added: before.entries_added.saturating_add(1),
            ..before
        };
        if is_kept {
            let element = StreamEntry::encode(id, totals.entries_added, &entry.fields);
            self.push_element(key, &element, reply_to, now);
        } else {
            self.write_marker(key, totals, reply_to, now)?;
        }
        Ok(reply)
    }

    /// The id of a new entry, or `None` if it would not be storable and above `last_id`.
    fn entry_id(
        &mut self,
        wanted: NewEntryId,
        last_id: StreamId,
        last: Option<ElementKey>,
        now: WallMs,
    ) -> Option<StreamId> {
        let id = match wanted {
            NewEntryId::Generated => self.generate_id(last_id.round_up(), last, now).into(),
            NewEntryId::NextIn { ms } if ms == last_id.ms => last_id.next()?,
            NewEntryId::NextIn { ms } => StreamId { ms, sequence: 0 },
            NewEntryId::Exact(id) => id,
        };
        (id > last_id && id.is_storable()).then_some(id)
    }

    /// `XTRIM`, on the local replica. Returns the number of removed entries.
    pub fn trim_stream(&mut self, key: &[u8], trim: StreamTrim, now: WallMs) -> Result<usize> {
        let len = self.stream(key, now)?.map_or(0, StreamView::len);
        self.remove_oldest_entries(key, trim, len, now)
    }

    /// Trims a stream as if it had `len` entries.
    fn remove_oldest_entries(
        &mut self,
        key: &[u8],
        trim: StreamTrim,
        len: usize,
        now: WallMs,
    ) -> Result<usize> {
        let Some(stream) = self.stream(key, now)? else {
            return Ok(0);
        };
        let oldest = stream.all().enumerate();
        let names: Vec<ElementKey> = oldest
            .take_while(|(index, (_, entry))| trim.removes(entry.id, *index, len))
            .map(|(_, (name, _))| name)
            .collect();
        if !names.is_empty() && names.len() == stream.len() {
            self.write_marker(key, stream.totals(), None, now)?;
        }
        self.remove_stream_elements(key, &names, now);
        Ok(names.len())
    }

    /// `XDEL`, on the local replica. Returns the number of removed entries.
    pub fn delete_entries(&mut self, key: &[u8], ids: &[StreamId], now: WallMs) -> Result<usize> {
        let Some(stream) = self.stream(key, now)? else {
            return Ok(0);
        };
        let found = ids.iter().flat_map(|id| stream.named_range(*id..=*id));
        let mut names: Vec<ElementKey> = found.map(|(name, _)| name).collect();
        names.sort_unstable();
        names.dedup();
        let Some(ElementKind::StreamEntry(highest)) = names.last().map(ElementKind::of) else {
            return Ok(0);
        };
        let mut totals = stream.totals();
        totals.max_deleted_id = totals.max_deleted_id.max(highest);
        self.write_marker(key, totals, None, now)?;
        self.remove_stream_elements(key, &names, now);
        Ok(names.len())
    }

    /// Replaces a stream's markers with a new one.
    fn write_marker(
        &mut self,
        key: &[u8],
        totals: StreamTotals,
        reply_to: Option<(CallContext, &AtomicReply)>,
        now: WallMs,
    ) -> Result<()> {
        let markers = self.stream(key, now)?.into_iter();
        let markers = markers.flat_map(StreamView::markers);
        let replaced: Vec<ElementKey> = markers.map(|(name, _)| name).collect();
        self.push_element(key, &totals.encode_marker(), reply_to, now);
        self.remove_stream_elements(key, &replaced, now);
        Ok(())
    }

    fn remove_stream_elements(&mut self, key: &[u8], names: &[ElementKey], now: WallMs) {
        let (earlier, latest) = names.split_at(names.len().saturating_sub(MAX_WATCHED_ENTRIES));
        if !earlier.is_empty() {
            self.remove_elements_in_bulk(key, earlier, now);
        }
        for name in latest {
            self.remove_element(key, *name, None, now);
        }
    }
}

impl<'a> StreamView<'a> {
    /// The number of entries.
    #[allow(clippy::len_without_is_empty)] // no command asks that
    pub fn len(self) -> usize {
        let list_elements = self.elements(Section::List).count();
        self.list.len(self.authors) - self.markers().count() - list_elements
    }

    /// What the stream remembers beyond its entries.
    pub fn totals(self) -> StreamTotals {
        let last = self.all().next_back().map(|(_, entry)| entry.totals());
        self.markers()
            .filter_map(|(_, marker)| StreamTotals::decode_marker(marker))
            .fold(last.unwrap_or_default(), StreamTotals::merge)
    }

    /// The entries with these ids, oldest first. Finding either end takes logarithmic time.
    pub fn range(
        self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = StreamEntry<'a>> {
        self.named_range(ids).map(|(_, entry)| entry)
    }

    fn all(self) -> impl DoubleEndedIterator<Item = (ElementKey, StreamEntry<'a>)> {
        self.named_range(StreamId::MIN..=StreamId::MAX)
    }

    fn named_range(
        self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (ElementKey, StreamEntry<'a>)> {
        let elements = self.elements(Section::Entries(ids));
        elements.filter_map(|(name, element)| match ElementKind::of(&name) {
            ElementKind::StreamEntry(id) => Some((name, StreamEntry { id, element })),
            ElementKind::List | ElementKind::StreamMarker => None,
        })
    }

    /// There are several if nodes have removed entries concurrently.
    fn markers(self) -> impl Iterator<Item = (ElementKey, &'a [u8])> {
        self.elements(Section::Markers)
    }

    fn elements(self, section: Section) -> impl DoubleEndedIterator<Item = (ElementKey, &'a [u8])> {
        let elements = self.list.range(section.positions(), self.authors);
        elements.map(|(name, element)| (*name, &*element.value))
    }
}

impl StreamTrim {
    /// Whether it removes the entry at `index` of `len` entries, given that it removes all before.
    fn removes(self, id: StreamId, index: usize, len: usize) -> bool {
        let is_excess = match self.threshold {
            TrimThreshold::MaxLen(max_len) => (len - index) as u64 > max_len,
            TrimThreshold::MinId(min_id) => id < min_id,
        };
        is_excess && (index as u64) < self.limit
    }
}

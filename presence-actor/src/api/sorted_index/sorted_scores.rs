//! An order-statistic list of scores: sorted chunks, and the rank at which each chunk starts.
//!
//! The order is that of a Redis sorted set: ascending by score, then by name. Unlike a general tree,
//! the list can be filled from sorted input a little at a time, and its chunks are almost full.

use std::ops::Range;

use crate::collections::blob::Blob;
use crate::collections::work;
use crate::types::score::Score;

pub(super) type ScoreEntry = (Score, Blob);

/// The length of a new chunk. A chunk is split at twice this length.
const CHUNK_ENTRIES: usize = if cfg!(test) { 4 } else { 512 };

/// The step in which a chunk's capacity grows.
const SPARE_ENTRIES: usize = CHUNK_ENTRIES / 16 + 1;

/// The accounted size of an entry, with its share of spare capacity.
const ENTRY_BYTES: usize = size_of::<ScoreEntry>() + 2;

/// Names in the order of their scores.
#[derive(Debug, Default)]
pub struct SortedScores {
    /// No chunk is empty.
    chunks: Vec<Vec<ScoreEntry>>,
    /// The rank of each chunk's first entry.
    starts: Vec<usize>,
    len: usize,
}

impl SortedScores {
    /// The number of entries.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.len
    }

    /// The accounted size, in bytes. It omits long names, which an index shares with its hash.
    pub(super) fn bytes(&self) -> usize {
        self.len * ENTRY_BYTES
    }

    /// The number of lower scores.
    pub fn count_below(&self, score: Score) -> usize {
        self.count_while(|entry| entry.0 < score)
    }

    /// The number of lower or equal scores.
    pub fn count_up_to(&self, score: Score) -> usize {
        self.count_while(|entry| entry.0 <= score)
    }

    /// The number of entries before this one, whether or not it exists.
    pub fn rank(&self, score: Score, name: &[u8]) -> usize {
        self.count_while(|entry| entry.0 < score || entry.0 == score && *entry.1 < *name)
    }

    /// The entry with this rank.
    pub fn get(&self, rank: usize) -> Option<&ScoreEntry> {
        work::visit(1);
        let chunk = self.chunk_at(rank)?;
        self.chunks[chunk].get(rank - self.starts[chunk])
    }

    /// The entries that have these ranks.
    pub fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = &ScoreEntry> {
        let first = self.chunk_at(ranks.start).unwrap_or(0);
        let end = self.starts.partition_point(|start| *start < ranks.end);
        work::counted((first..end).flat_map(move |at| {
            let chunk = &self.chunks[at];
            let offset = |rank: usize| rank.saturating_sub(self.starts[at]).min(chunk.len());
            chunk
                .get(offset(ranks.start)..offset(ranks.end))
                .unwrap_or_default()
        }))
    }

    /// Appends an entry that sorts after all others, unless it equals the last one.
    pub(super) fn push(&mut self, entry: ScoreEntry) {
        match self.chunks.last_mut() {
            Some(chunk) if chunk.last() == Some(&entry) => return,
            Some(chunk) if chunk.len() < CHUNK_ENTRIES => chunk.push(entry),
            last => {
                // A small list grows on demand.
                let mut chunk = Vec::with_capacity(last.map_or(1, |_| CHUNK_ENTRIES));
                chunk.push(entry);
                self.chunks.push(chunk);
                self.starts.push(self.len);
            }
        }
        self.len += 1;
    }

    /// Adds an entry, unless it exists.
    pub(super) fn insert(&mut self, entry: ScoreEntry) {
        let at = self.chunk_after(|other| *other < entry);
        let Some(chunk) = self.chunks.get_mut(at) else {
            return self.push(entry);
        };
        let Err(offset) = chunk.binary_search(&entry) else {
            return;
        };
        self.len += 1;
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(SPARE_ENTRIES);
        }
        chunk.insert(offset, entry);
        for start in &mut self.starts[at + 1..] {
            *start += 1;
        }
        if chunk.len() >= 2 * CHUNK_ENTRIES {
            let upper = chunk.split_off(CHUNK_ENTRIES);
            chunk.shrink_to_fit();
            self.chunks.insert(at + 1, upper);
            self.starts.insert(at + 1, self.starts[at] + CHUNK_ENTRIES);
        }
    }

    /// Removes and returns an entry, if it exists.
    pub(super) fn remove(&mut self, entry: &ScoreEntry) -> Option<ScoreEntry> {
        let at = self.chunk_after(|other| other < entry);
        let chunk = self.chunks.get_mut(at)?;
        let offset = chunk.binary_search(entry).ok()?;
        self.len -= 1;
        let removed = chunk.remove(offset);
        if chunk.capacity() > chunk.len() + 2 * SPARE_ENTRIES {
            chunk.shrink_to(chunk.len() + SPARE_ENTRIES);
        }
        for start in &mut self.starts[at + 1..] {
            *start -= 1;
        }
        let left = chunk.len();
        if left == 0 || at > 0 && self.chunks[at - 1].len() + left <= CHUNK_ENTRIES {
            self.starts.remove(at);
            let rest = self.chunks.remove(at);
            if let Some(previous) = self.chunks[..at].last_mut() {
                previous.reserve_exact(left);
                previous.extend(rest);
            }
        }
        Some(removed)
    }

    /// The number of leading entries for which `is_before` holds.
    pub fn count_while(&self, is_before: impl Fn(&ScoreEntry) -> bool) -> usize {
        let at = self.chunk_after(&is_before);
        self.chunks.get(at).map_or(self.len, |chunk| {
            self.starts[at] + chunk.partition_point(is_before)
        })
    }

    /// The chunk of the first entry for which `is_before` does not hold.
    fn chunk_after(&self, is_before: impl Fn(&ScoreEntry) -> bool) -> usize {
        self.chunks
            .partition_point(|chunk| chunk.last().is_some_and(&is_before))
    }

    /// The last chunk that starts at or before a rank.
    fn chunk_at(&self, rank: usize) -> Option<usize> {
        self.starts
            .partition_point(|start| *start <= rank)
            .checked_sub(1)
    }
}

impl FromIterator<ScoreEntry> for SortedScores {
    fn from_iter<I: IntoIterator<Item = ScoreEntry>>(entries: I) -> Self {
        let mut entries = Vec::from_iter(entries);
        entries.sort_unstable();
        let mut scores = Self::default();
        for entry in entries {
            scores.push(entry);
        }
        scores
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn entry() -> impl Strategy<Value = ScoreEntry> {
        (-4..4_i64, 0..6_u8).prop_map(|(score, name)| (score.into(), [name][..].into()))
    }

    proptest! {
        #[test]
        fn it_agrees_with_a_sorted_set_after_each_change(
            initial in prop::collection::vec(entry(), 0..40),
            changes in prop::collection::vec((any::<bool>(), entry(), 0..50_usize, 0..50_usize), 0..80),
        ) {
            let mut scores: SortedScores = initial.iter().cloned().collect();
            let mut model = BTreeSet::from_iter(initial);
            for (is_insert, entry, start, end) in changes {
                if is_insert {
                    scores.insert(entry.clone());
                    model.insert(entry.clone());
                } else {
                    scores.remove(&entry);
                    model.remove(&entry);
                }
                prop_assert_eq!(scores.len(), model.len());
                prop_assert!(scores.range(0..usize::MAX).eq(&model));
                prop_assert!(scores.range(start..end).eq(model.iter().take(end).skip(start)));
                prop_assert_eq!(scores.get(start), model.iter().nth(start));
                prop_assert_eq!(scores.rank(entry.0, &entry.1), model.range(..&entry).count());
                let lower = model.iter().filter(|other| other.0 < entry.0);
                prop_assert_eq!(scores.count_below(entry.0), lower.count());
            }
        }
    }
}

//! The copies that a node stores for other hosts.
//!
//! On a persistent node, the writer of the file `copies` takes the changes from here. It records no
//! deletions, because a copy that no pointer names is swept again after a restart.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount_rpc::{Responder, envelope};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::record::{CopyId, HEADER_BYTES, Record};

#[derive(Default)]
pub struct CopyStore {
    state: Mutex<StoreState>,
    needs_sync: Notify,
}

#[derive(Default)]
struct StoreState {
    copies: BTreeMap<CopyId, StoredCopy>,
    /// The encoded size of all copies.
    bytes: usize,
    disk: Option<DiskState>,
}

struct StoredCopy {
    sequence: u64,
    snapshot: Bytes,
    /// Whether it comes from the file.
    is_loaded: bool,
    /// Whether the last sweep found no pointer that names this node.
    is_unnamed: bool,
}

#[derive(Default)]
struct DiskState {
    unsaved: BTreeSet<CopyId>,
    /// The requests that are answered after the next sync.
    waiters: Vec<Responder>,
    /// Why the file is out of date.
    failure: Option<String>,
}

/// Copies that must be written to the file, in blocks.
pub struct UnsavedCopies {
    records: std::vec::IntoIter<Record>,
    waiters: Vec<Responder>,
}

impl CopyStore {
    /// Creates the store of a persistent node.
    pub fn persistent() -> Self {
        let store = Self::default();
        store.state.lock().disk = Some(DiskState::default());
        store
    }

    /// Adds a block of the file. Returns false if it is invalid.
    pub fn load(&self, block: &[u8]) -> bool {
        let Some(records) = Record::decode_all(block) else {
            return false;
        };
        let mut state = self.state.lock();
        for record in records {
            state.insert(record, true);
        }
        true
    }

    /// The number of copies, and their encoded size.
    pub fn size(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.copies.len(), state.bytes)
    }

    /// Waits until a request needs the file to be written without delay.
    pub async fn sync_requested(&self) {
        self.needs_sync.notified().await;
    }

    pub fn has_unsaved(&self) -> bool {
        let state = self.state.lock();
        (state.disk.as_ref()).is_some_and(|it| !it.unsaved.is_empty() || !it.waiters.is_empty())
    }

    /// Takes the copies that have changed, or all of them.
    pub fn take_unsaved(&self, is_rewrite: bool) -> UnsavedCopies {
        let StoreState { copies, disk, .. } = &mut *self.state.lock();
        let disk = disk.get_or_insert_default();
        let changed = std::mem::take(&mut disk.unsaved);
        let record = |id| Some(copies.get(id)?.record(id));
        let records: Vec<Record> = if is_rewrite {
            copies.keys().filter_map(record).collect()
        } else {
            changed.iter().filter_map(record).collect()
        };
        UnsavedCopies {
            records: records.into_iter(),
            waiters: std::mem::take(&mut disk.waiters),
        }
    }

    /// Answers the requests that waited for a write. After a failure, copies are refused.
    pub fn handle_saved(&self, saved: UnsavedCopies, result: &Result<(), String>) {
        let mut waiters = saved.waiters;
        if let Some(disk) = &mut self.state.lock().disk {
            disk.failure = result.clone().err();
            if result.is_err() {
                waiters.append(&mut disk.waiters);
            }
        }
        for waiter in waiters {
            reply(waiter, result);
        }
    }

    /// Stores copies unless they need more than `max_bytes` together with the others.
    pub(crate) fn put(
        &self,
        records: Vec<Record>,
        max_bytes: usize,
        needs_sync: bool,
        responder: Responder,
    ) {
        let mut state = self.state.lock();
        let added: usize = records.iter().map(Record::encoded_len).sum();
        let replaced = (records.iter()).filter_map(|it| state.copies.get_key_value(&it.id));
        let replaced: usize = replaced.map(|(id, copy)| copy.encoded_len(id)).sum();
        let refusal = if added > replaced && state.bytes + added - replaced > max_bytes {
            Some("its data and copies have reached max_memory_bytes".to_owned())
        } else {
            state.disk.as_ref().and_then(|disk| disk.failure.clone())
        };
        if refusal.is_none() {
            if let Some(disk) = &mut state.disk {
                disk.unsaved.extend(records.iter().map(|it| it.id.clone()));
            }
            for record in records {
                state.insert(record, false);
            }
            if let Some(disk) = state.disk.as_mut().filter(|_| needs_sync) {
                disk.waiters.push(responder);
                return self.needs_sync.notify_one();
            }
        }
        drop(state);
        reply(responder, &refusal.map_or(Ok(()), Err));
    }

    pub(crate) fn get(&self, id: &CopyId) -> Option<Record> {
        Some(self.state.lock().copies.get(id)?.record(id))
    }

    /// The ids of the copies, with or without those that come from the file.
    pub(crate) fn ids(&self, includes_loaded: bool) -> Vec<CopyId> {
        let state = self.state.lock();
        let copies = (state.copies.iter()).filter(|(_, copy)| includes_loaded || !copy.is_loaded);
        copies.map(|(id, _)| id.clone()).collect()
    }

    /// Drops a copy that is not named now, and was not at the last sweep.
    pub(crate) fn sweep(&self, id: &CopyId, is_named: bool) {
        let state = &mut *self.state.lock();
        if let Some(copy) = state.copies.get_mut(id)
            && std::mem::replace(&mut copy.is_unnamed, !is_named)
            && !is_named
        {
            state.bytes -= copy.encoded_len(id);
            state.copies.remove(id);
        }
    }
}

impl StoreState {
    fn insert(&mut self, record: Record, is_loaded: bool) {
        if let Some(earlier) = self.copies.get(&record.id) {
            if earlier.sequence > record.sequence {
                return;
            }
            self.bytes -= earlier.encoded_len(&record.id);
        }
        self.bytes += record.encoded_len();
        let copy = StoredCopy {
            sequence: record.sequence,
            snapshot: record.snapshot,
            is_loaded,
            is_unnamed: false,
        };
        self.copies.insert(record.id, copy);
    }
}

impl StoredCopy {
    fn record(&self, id: &CopyId) -> Record {
        Record {
            id: id.clone(),
            sequence: self.sequence,
            snapshot: self.snapshot.clone(),
        }
    }

    fn encoded_len(&self, id: &CopyId) -> usize {
        HEADER_BYTES + id.key.len() + self.snapshot.len()
    }
}

impl UnsavedCopies {
    /// Encodes records until the block has at least this size. Returns `None` after the last.
    pub fn next_block(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let mut block = self.records.next()?.encode();
        while block.len() < bytes
            && let Some(record) = self.records.next()
        {
            record.append_to(&mut block);
        }
        Some(block)
    }
}

pub(crate) fn reply(responder: Responder, result: &Result<(), String>) {
    responder.reply(envelope::encode(result).into());
}

//! A parsed copy of a hash of JSON records. A refresh reads only the fields that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;

use bytes::Bytes;
use headcount_locks::store::Store;
use headcount_presence::{Watch, WatchEvent};
use serde::de::DeserializeOwned;

/// After more changes than this between two refreshes, all fields are read.
const WATCH_QUEUE: usize = 65_536;

pub(super) struct HashCache<T> {
    store: Store,
    key: String,
    /// `None` before the first refresh, and while the node is at `max_watches`.
    watch: Option<Watch>,
    /// Each with its JSON.
    records: BTreeMap<Bytes, (Bytes, Arc<T>)>,
}

pub(super) enum Update<T> {
    Removed(Arc<T>),
    Added(Arc<T>),
}

impl<T: DeserializeOwned> HashCache<T> {
    pub(super) fn new(store: &Store, key: String) -> Self {
        Self {
            store: store.clone(),
            key,
            watch: None,
            records: BTreeMap::new(),
        }
    }

    pub(super) fn get(&self, field: &str) -> Option<&T> {
        self.records.get(field.as_bytes()).map(|(_, it)| &**it)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &T> {
        self.records.values().map(|(_, it)| &**it)
    }

    /// Catches up with the local replica. A changed record is removed and then added.
    pub(super) fn refresh(&mut self) -> Vec<Update<T>> {
        let mut updates = Vec::new();
        for field in self.changed_fields().unwrap_or_else(|| self.start_over()) {
            let json = self.store.hget(&self.key, &field).ok().flatten();
            if json.as_ref() == self.records.get(&field).map(|(json, _)| json) {
                continue;
            }
            if let Some((_, record)) = self.records.remove(&field) {
                updates.push(Update::Removed(record));
            }
            if let Some(json) = json
                && let Ok(record) = serde_json::from_slice(&json).map(Arc::new)
            {
                updates.push(Update::Added(Arc::clone(&record)));
                self.records.insert(field, (json, record));
            }
        }
        updates
    }

    /// `None` if they are unknown.
    fn changed_fields(&mut self) -> Option<BTreeSet<Bytes>> {
        let watch = self.watch.as_mut()?;
        let mut fields = BTreeSet::new();
        loop {
            match watch.try_recv() {
                Ok(WatchEvent::Change(change)) => fields.extend(change.field),
                Err(TryRecvError::Empty) => return Some(fields),
                Ok(_) | Err(TryRecvError::Disconnected) => return None,
            }
        }
    }

    /// Opens a new watch, and returns all stored and all cached fields.
    fn start_over(&mut self) -> BTreeSet<Bytes> {
        self.watch = self
            .store
            .watch_with_queue(self.key.as_bytes(), WATCH_QUEUE)
            .ok();
        let stored = self.store.hgetall(&self.key).unwrap_or_default();
        let stored = stored.into_iter().map(|(field, _)| field);
        stored.chain(self.records.keys().cloned()).collect()
    }
}

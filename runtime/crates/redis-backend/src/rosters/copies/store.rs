//! Where a copy keeps its entries: in a local replica, whose queries and streams serve the callers.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use headcount_cluster::SystemClock;
use headcount_presence::api::handle::HasHandle as _;
use headcount_presence::api::track::{CopySource, CountCopy, LocalHash, LocalTopic};
use headcount_presence::internal::{marks_key, topic_key};
use headcount_presence::types::limits::MAX_CONFIGURABLE_VALUE_BYTES;
use headcount_presence::{Limits, LocalPresence, Result};

use crate::backend::Backend;
use crate::rosters::reads::Table;
use crate::rosters::record;

/// A mark has up to so many bytes before its session's metadata.
const MARK_HEADER_BYTES: usize = 128;

pub(super) enum Store {
    Roster(LocalTopic),
    Marks(LocalHash),
    Counts(Arc<CountCopy>),
}

impl Store {
    pub(super) async fn new(
        backend: &Backend,
        replica: &OnceLock<LocalPresence>,
        table: &Table,
    ) -> Result<Self> {
        let presence = replica
            .get_or_init(|| new_replica(&backend.limits))
            .handle()
            .clone();
        // It is unique, so that a copy cannot clear its successor.
        let name = backend
            .next_handle_id
            .fetch_add(1, Ordering::Relaxed)
            .to_string();
        Ok(match table {
            Table::Roster(roster) => {
                backend.limits.check_topic_key(&topic_key(roster))?;
                // The first query builds the index, while the replica is empty.
                presence.count_players(name.as_bytes()).await?;
                Self::Roster(LocalTopic {
                    presence,
                    topic: name.into(),
                    source: None,
                })
            }
            Table::Marks(_) => Self::Marks(LocalHash {
                presence,
                key: marks_key(name.as_bytes()),
                source: None,
            }),
            Table::Counts(_) => Self::Counts(Arc::default()),
        })
    }

    /// Replaces an entry with its stored value. An empty one removes it.
    pub(super) fn put(&self, name: &[u8], value: &Bytes) {
        match self {
            Self::Roster(topic) => topic.replace_sessions(name, &record::parse(value)),
            Self::Marks(hash) => hash.replace_field(name, (!value.is_empty()).then_some(value)),
            Self::Counts(counts) => {
                counts.set(Bytes::copy_from_slice(name), record::parse_listing(value));
            }
        }
    }

    /// The names of the entries, some of which may repeat.
    pub(super) fn names(&self) -> Vec<Bytes> {
        match self {
            Self::Roster(topic) => topic.players(),
            Self::Marks(hash) => hash.fields(),
            Self::Counts(counts) => {
                (counts.listings(None, usize::MAX).into_iter().map(|it| it.0)).collect()
            }
        }
    }

    pub(super) fn player_count(&self) -> usize {
        match self {
            Self::Roster(topic) => topic.player_count(),
            Self::Marks(_) | Self::Counts(_) => 0,
        }
    }

    pub(super) fn clear(&self) {
        match self {
            Self::Roster(topic) => LocalHash::from(topic.clone()).clear(),
            Self::Marks(hash) => hash.clear(),
            Self::Counts(_) => {}
        }
    }

    /// Ends the streams that do not end with the replica.
    pub(super) fn close(&self) {
        match self {
            Self::Counts(counts) => counts.close(),
            Self::Roster(_) | Self::Marks(_) => {}
        }
    }

    pub(super) fn topic(&self, source: Arc<dyn CopySource>) -> LocalTopic {
        match self {
            Self::Roster(topic) => LocalTopic {
                source: Some(source),
                ..topic.clone()
            },
            Self::Marks(_) | Self::Counts(_) => unreachable!("a roster's table has a topic"),
        }
    }

    pub(super) fn hash(&self, source: Arc<dyn CopySource>) -> LocalHash {
        match self {
            Self::Marks(hash) => LocalHash {
                source: Some(source),
                ..hash.clone()
            },
            Self::Roster(_) | Self::Counts(_) => unreachable!("a table of marks has a hash"),
        }
    }

    pub(super) fn counts(&self) -> &Arc<CountCopy> {
        match self {
            Self::Counts(counts) => counts,
            Self::Roster(_) | Self::Marks(_) => unreachable!("a table of counts has their copy"),
        }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").finish_non_exhaustive()
    }
}

/// The copies must take whatever a node with other limits has written, so the memory limit refuses only
/// followers.
fn new_replica(backend_limits: &Limits) -> LocalPresence {
    let mut limits = Limits::default();
    limits.max_watches = backend_limits.max_watches;
    limits.max_key_bytes = usize::MAX;
    limits.max_value_bytes = MAX_CONFIGURABLE_VALUE_BYTES + MARK_HEADER_BYTES;
    limits.max_memory_bytes = backend_limits.max_memory_bytes;
    let replica = LocalPresence::with_limits(limits, Arc::new(SystemClock));
    (replica.handle().shared()).batch(|writer| writer.ignore_memory_limit(true));
    replica
}

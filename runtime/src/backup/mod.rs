//! Backups: the cluster's data at one point in time.
//!
//! A backup has the format of a node's data file, so a copy of that file is a backup too.
//!
//! - `restore`: writing a backup into a running cluster

mod restore;

use std::fmt;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::sync::Arc;

use headcount_cluster::{SystemClock, WallClock as _, WallMs};
use headcount_presence::core::{Checkpoint, Restore};
use headcount_presence::handle::Shared;
use headcount_presence::internal::{Blob, Database, KeyDump};

pub use self::restore::{RestoreOptions, RestoreReport};
use crate::persistence::{self, format};
use crate::{DiskError, Limits, Node, NodeId};

/// The node name in a backup's header.
const NODE_NAME: &str = "backup";

/// A batch ends at this many keys or bytes.
const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: usize = 2 << 20;

/// A replica that no longer changes.
pub struct Backup {
    shared: Arc<Shared>,
    /// Keys that have expired by this time are left out.
    now: WallMs,
}

impl Backup {
    /// Makes a ready node leave, and keeps its replica.
    pub async fn of(node: Node) -> Self {
        node.clone().leave().await;
        node.stopped().await;
        Self {
            now: node.shared.now(),
            shared: node.shared,
        }
    }

    /// Reads and verifies a file. `progress` gets the bytes that are done, and their total.
    pub fn read(path: &Path, progress: impl Fn(usize, usize)) -> io::Result<Self> {
        let file = fs::read(path)?.into();
        let corrupt = |at| {
            io::Error::other(match at {
                0 => "it is neither a backup nor a data file".to_owned(),
                _ => format!("it is incomplete or corrupt from byte {at} on; use another backup"),
            })
        };
        let parsed = format::parse(format::DATA, &file, path, None).map_err(|error| {
            if let DiskError::Damaged { at, .. } = error {
                corrupt(at)
            } else {
                io::Error::other(error)
            }
        })?;
        if parsed.length < file.len() {
            tracing::warn!(
                "{} ends with an incomplete write of {} bytes, which is ignored",
                path.display(),
                file.len() - parsed.length
            );
        }
        let now = SystemClock.now();
        let name = NodeId::new(NODE_NAME).map_err(io::Error::other)?;
        let mut restore = Restore::new(name, Limits::default(), now, now.0);
        for (at, records) in parsed.blocks {
            restore.read(&records).map_err(|_| corrupt(at))?;
            progress(at, file.len());
        }
        Ok(Self {
            shared: Shared::with_actor(restore.into_state(), Arc::new(SystemClock)),
            now,
        })
    }

    /// Writes a file, reads it back and compares all keys. Only then does it replace `path`. Returns
    /// the number of keys in all databases. `progress` gets a step, its finished bytes and their total.
    pub fn write(
        self,
        path: &Path,
        cluster: &str,
        progress: impl Fn(&'static str, usize, usize),
    ) -> io::Result<usize> {
        persistence::write_atomically(path, |file, temporary| {
            let (expected, now) = (self.summary(), self.now);
            self.encode(BufWriter::new(file), cluster, |bytes| {
                progress("writing", bytes, 0);
            })?;
            drop(self);
            let read = Self::read(temporary, |done, total| progress("verifying", done, total))?;
            if (Self { now, ..read }).summary() != expected {
                return Err(io::Error::other(
                    "the file differs from the cluster's data; check the disk, and try again",
                ));
            }
            Ok(expected.0)
        })
    }

    fn encode(
        &self,
        mut out: BufWriter<&fs::File>,
        cluster: &str,
        progress: impl Fn(usize),
    ) -> io::Result<()> {
        self.shared.read(|state, _| {
            let mut checkpoint = Checkpoint::begin(state).ok_or_else(|| {
                io::Error::other("the nodes were still merging their data; try again")
            })?;
            let header = format::file_header(format::DATA, cluster, NODE_NAME);
            out.write_all(&header)?;
            let mut length = header.len();
            // The empty block marks the file as complete.
            for records in std::iter::from_fn(|| checkpoint.next_records(state)).chain([Vec::new()])
            {
                let block = format::encode_block(length as u64, &records);
                out.write_all(&block)?;
                length += block.len();
                progress(length);
            }
            out.flush()
        })
    }

    /// The number of keys in all databases, and a checksum that also covers the internal keys.
    fn summary(&self) -> (usize, u64) {
        let (mut count, mut checksum) = (0, 0);
        for entry in self.batches(self.keys()).flatten() {
            let mut hasher = DefaultHasher::new();
            entry.hash(&mut hasher);
            count += usize::from(Database::of(&entry.0).is_some());
            checksum ^= hasher.finish();
        }
        (count, checksum)
    }

    /// The stored names of all keys.
    pub fn keys(&self) -> Vec<Blob> {
        stored_keys(&self.shared)
    }

    /// The dumps of those of the keys that have shared entries, in order.
    pub fn batches(&self, keys: Vec<Blob>) -> impl Iterator<Item = Vec<(Blob, KeyDump)>> {
        let mut keys = keys.into_iter();
        std::iter::from_fn(move || {
            self.shared.read(|state, _| {
                let (mut batch, mut bytes) = (Vec::new(), 0);
                while batch.len() < BATCH_KEYS
                    && bytes < BATCH_BYTES
                    && let Some(key) = keys.next()
                {
                    bytes += state.dump(&key, self.now).map_or(0, |dump| {
                        batch.push((key.clone(), dump));
                        state
                            .memory_usage(&key, usize::MAX, self.now)
                            .unwrap_or_default()
                    });
                }
                (!batch.is_empty()).then_some(batch)
            })
        })
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").finish_non_exhaustive()
    }
}

fn stored_keys(shared: &Shared) -> Vec<Blob> {
    let (mut keys, mut cursor) = (Vec::new(), 0);
    loop {
        cursor =
            shared.read(|state, _| state.scan_stored_keys(cursor, |key| keys.push(key.into())));
        if cursor == 0 {
            return keys;
        }
    }
}

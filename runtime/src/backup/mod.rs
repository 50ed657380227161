//! Backups: the cluster's data at one point in time.
//!
//! A backup has the format of a node's data file, so a copy of that file is a backup too.
//!
//! - `restore`: writing a backup into a running cluster
//! - `actors`: the snapshots that only backup nodes have, and which actors a restore resumes
//! - `kept_files`: the backup that the last node of a cluster on loopback keeps for the next start

mod actors;
mod kept_files;
mod restore;

use std::fmt;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::{SystemClock, WallClock as _, WallMs};
use headcount_presence::api::handle::Shared;
use headcount_presence::internal::{Blob, Database, KeyDump};
use headcount_presence::protocol::{Checkpoint, Restore};
use headcount_presence::types::reserved_keys::HISTORY_PREFIX;

pub(crate) use self::kept_files::KeptFiles;
pub use self::restore::{RestoreOptions, RestoreReport};
use crate::Node;
use crate::config::Limits;
use crate::membership::NodeId;
use crate::node::DiskError;
use crate::persistence::{self, format};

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
    /// Makes a ready node leave, and keeps its replica, with the latest snapshot of each actor.
    pub async fn of(node: Node) -> Self {
        let copies = actors::fetch_copies(&node).await;
        let backup = Self::of_keys(node).await;
        backup.add_copies(&copies);
        backup
    }

    /// The same without the snapshots that only backup nodes have.
    pub async fn of_keys(node: Node) -> Self {
        node.clone().leave().await;
        node.stopped().await;
        Self {
            now: node.shared.now(),
            shared: node.shared,
        }
    }

    /// Reads and verifies a file. `progress` gets the bytes that are done, and their total.
    pub fn read(path: &Path, progress: impl Fn(usize, usize)) -> io::Result<Self> {
        Self::decode(&fs::read(path)?.into(), path, progress)
    }

    /// Like [`read`](Self::read), with the file's contents. `path` is only for messages.
    pub fn decode(file: &Bytes, path: &Path, progress: impl Fn(usize, usize)) -> io::Result<Self> {
        let corrupt = |at| {
            io::Error::other(match at {
                0 => "it is neither a backup nor a data file; if it is compressed, decompress it first".to_owned(),
                _ => format!("it is incomplete or corrupt from byte {at} on; use another backup"),
            })
        };
        let parsed = format::parse(format::DATA, file, path, None).map_err(|error| {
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
        persistence::replay(parsed, &mut restore, |at| progress(at, file.len()))
            .map_err(corrupt)?;
        Ok(Self {
            shared: Shared::of_backup(restore, Arc::new(SystemClock)),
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
        let extension = format!("{}.partial", self.shared.read(|state, _| state.origin()));
        persistence::write_atomically_via(path, &extension, |file, temporary| {
            encode(
                &self.shared,
                BufWriter::new(file),
                &header(cluster),
                |bytes| {
                    progress("writing", bytes, 0);
                },
            )?;
            self.verify(|| Self::read(temporary, |done, total| progress("verifying", done, total)))
        })
    }

    /// Like [`write`](Self::write), for a stream. It gets nothing until all is verified in memory.
    pub fn write_to(
        self,
        mut out: impl Write,
        cluster: &str,
        progress: impl Fn(&'static str, usize, usize),
    ) -> io::Result<usize> {
        let mut file = Vec::new();
        encode(&self.shared, &mut file, &header(cluster), |bytes| {
            progress("writing", bytes, 0);
        })?;
        let file = Bytes::from(file);
        let verifying = |done, total| progress("verifying", done, total);
        let keys = self.verify(|| Self::decode(&file, Path::new("-"), verifying))?;
        out.write_all(&file)?;
        out.flush().map(|()| keys)
    }

    /// Frees this replica, and compares it with what was written. Returns the number of keys.
    fn verify(self, read: impl FnOnce() -> io::Result<Self>) -> io::Result<usize> {
        let (expected, now) = (self.summary(), self.now);
        drop(self);
        if (Self { now, ..read()? }).summary() != expected {
            return Err(io::Error::other(
                "the file differs from the cluster's data; check the disk, and try again",
            ));
        }
        Ok(expected.0)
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

    /// Whether it has neither an actor nor a key in any database.
    pub fn is_empty(&self) -> bool {
        let mut keys = self.keys();
        keys.retain(|key| Database::of(key).is_some());
        self.batches(keys).next().is_none() && self.actor_count() == 0
    }

    /// The stored names of all keys.
    pub fn keys(&self) -> Vec<Blob> {
        stored_keys(&self.shared, b"")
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

fn header(cluster: &str) -> Vec<u8> {
    format::file_header(format::DATA, cluster, NODE_NAME)
}

/// Writes a replica as a data file. It holds the lock throughout, so the file is of one moment.
fn encode(
    shared: &Shared,
    mut out: impl Write,
    header: &[u8],
    progress: impl Fn(usize),
) -> io::Result<()> {
    shared.read(|state, _| {
        let mut checkpoint = Checkpoint::begin(state).ok_or_else(|| {
            io::Error::other("the nodes were still merging their data; try again")
        })?;
        out.write_all(header)?;
        let mut length = header.len();
        // The empty block marks the file as complete.
        for records in std::iter::from_fn(|| checkpoint.next_records(state)).chain([Vec::new()]) {
            let block = format::encode_block(length as u64, &records);
            out.write_all(&block)?;
            length += block.len();
            progress(length);
        }
        out.flush()
    })
}

/// Whether a replica has an actor, a topic history, or a shared entry in any database.
pub(crate) fn has_data(shared: &Arc<Shared>) -> bool {
    let replica = Backup {
        now: shared.now(),
        shared: Arc::clone(shared),
    };
    !replica.is_empty() || !stored_keys(shared, HISTORY_PREFIX).is_empty()
}

fn stored_keys(shared: &Shared, prefix: &[u8]) -> Vec<Blob> {
    let (mut keys, mut cursor) = (Vec::new(), 0);
    loop {
        let visit = |key: &[u8]| keys.extend(key.starts_with(prefix).then(|| key.into()));
        cursor = shared.read(|state, _| state.scan_stored_keys(cursor, visit));
        if cursor == 0 {
            return keys;
        }
    }
}

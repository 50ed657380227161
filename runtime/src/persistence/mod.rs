//! Persistence: a node's data file in `data_dir`.
//!
//! The file is append-only until a rewritten file replaces it, so a copy made at
//! any time is a valid backup. The presence layer defines the records. This module decides when
//! they reach the disk and whether a file is valid.
//!
//! - `storage`: the storage interface; `file_storage`: its file system implementation
//! - `sync_times`: the latency of syncs, and the detection of a slow disk
//! - `format`: version, blocks and checksums; `error`: startup errors
//! - `load`: loading at startup; `writer`: appending and rewriting; `free_space`: the free space
//!   reserve; `flush_copies`: copies from before a `FLUSHALL`
//! - `copies_file`: a second file, with the actor snapshots that this node stores as a backup node
//! - `consensus_file`: a third file, with the Raft log
//! - `unused_files`: merging the files of stopped nodes; `node_dirs`: those in `data_dir`;
//!   `kept_dir`: those that nodes without a `data_dir` have kept

mod consensus_file;
mod copies_file;
mod error;
mod file_storage;
#[cfg(feature = "resp")]
pub(crate) mod flush_copies;
pub(crate) mod format;
mod free_space;
mod kept_dir;
mod load;
mod node_dirs;
mod storage;
mod sync_times;
#[cfg(test)]
mod tests;
mod unused_files;
mod writer;

pub(crate) use self::consensus_file::ConsensusFile;
pub(crate) use self::copies_file::CopiesFile;
pub use self::error::DiskError;
pub(crate) use self::file_storage::{FileStorage, run_blocking, write_atomically_via};
pub(crate) use self::kept_dir::KeptDir;
pub(crate) use self::load::{read, replay};
pub use self::storage::{DiskStorage, FileKind, StorageOp};
pub(crate) use self::sync_times::SyncTimes;
pub(crate) use self::unused_files::{FileMerger, FileSources};
pub(crate) use self::writer::{DataFile, DiskHandle, DiskWriter};

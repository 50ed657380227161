//! The storage interface. The simulator's implementation loses unsynced writes in a crash.

use std::io;
use std::path::PathBuf;

use futures::future::LocalBoxFuture;

/// The data directory of one node, which no other process uses.
pub trait DiskStorage: Send + Sync {
    /// The path of the current file, for messages.
    fn path(&self) -> PathBuf;

    /// Returns the storage of the file `copies`, in the same directory.
    fn copies(&self) -> Box<dyn DiskStorage>;

    /// Returns the storage of the file `consensus`, in the same directory.
    fn consensus(&self) -> Box<dyn DiskStorage>;

    /// Reads the current file, if it exists.
    fn read(&self) -> LocalBoxFuture<'_, io::Result<Option<Vec<u8>>>>;

    /// The bytes available to this user on the directory's volume, if the operating system reports
    /// them.
    fn free_bytes(&self) -> LocalBoxFuture<'_, Option<u64>>;

    /// Executes the steps in order, stopping at the first failure.
    fn execute(&self, steps: Vec<StorageOp>) -> LocalBoxFuture<'_, io::Result<()>>;
}

/// Selects a file in the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// The file that the node loads at startup.
    Current,
    /// The file that will replace it.
    Next,
}

/// An operation on the data directory.
#[derive(Debug)]
pub enum StorageOp {
    /// Appends to a file, and fails unless the file has the given length. Length zero creates the
    /// file.
    Append(FileKind, u64, Vec<u8>),
    /// Truncates the current file to this length.
    Truncate(u64),
    /// Syncs a file's contents to disk.
    Sync(FileKind),
    /// Renames the next file over the current one.
    Replace,
    /// Syncs the directory, which makes a rename durable.
    SyncDir,
    /// Removes the next file, if there is one.
    Discard,
}

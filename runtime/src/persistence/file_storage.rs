//! The data directory on a real file system. Its calls block, so they run off the node's thread.
//!
//! Each storage operation opens its file by name. The node therefore notices if the file has been
//! removed or replaced, and writes a new one.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use headcount_cluster::NodeId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::error::DiskError;
use super::storage::{DiskStorage, FileKind, StorageOp};
use super::sync_times::SyncTimes;

pub(super) const CURRENT_FILE: &str = "data";
pub(super) const COPIES_FILE: &str = "copies";
pub(super) const CONSENSUS_FILE: &str = "consensus";
pub(super) const LOCK_FILE: &str = "lock";

/// The lock beside the nodes' directories that is held while their files are merged. It is not a valid
/// node name.
const MERGE_LOCK_FILE: &str = "@merge";

pub(super) const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait for a process that has just exited to release the directory lock.
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct FileStorage {
    path: PathBuf,
    file_name: &'static str,
    /// Held until the last step has finished.
    lock: Arc<Mutex<File>>,
    pub(crate) sync_times: Arc<SyncTimes>,
}

impl FileStorage {
    /// Creates and locks a node's directory.
    pub(crate) async fn open(data_dir: &Path, node: &NodeId) -> Result<Self, DiskError> {
        let path = node_dir(data_dir, node.whole());
        // The process may change its working directory later.
        let path = std::path::absolute(&path).unwrap_or(path);
        let unusable = |error| DiskError::unusable(&path, &error);
        let lock = open_lock(&path).map_err(unusable)?;
        let mut deadline = Instant::now() + LOCK_TIMEOUT;
        while !try_lock(&lock).map_err(unusable)? {
            // A node that merges this one's file holds the lock only until it has finished.
            if is_merging(data_dir) {
                deadline = Instant::now() + LOCK_TIMEOUT;
            }
            if Instant::now() >= deadline {
                return Err(DiskError::InUse { path });
            }
            sleep(LOCK_RETRY_INTERVAL).await;
        }
        Ok(Self {
            path,
            file_name: CURRENT_FILE,
            lock: Arc::new(Mutex::new(lock)),
            sync_times: Arc::new(SyncTimes::new(node.clone())),
        })
    }

    /// The modification time of the named node's data file.
    pub(crate) fn modified_at(data_dir: &Path, name: &str) -> Option<SystemTime> {
        fs::metadata(node_dir(data_dir, name).join(CURRENT_FILE))
            .ok()?
            .modified()
            .ok()
    }

    /// Recreates and locks the directory if it was removed.
    fn relock_if_removed(&self) -> io::Result<()> {
        if !self.path.join(LOCK_FILE).exists() {
            let lock = open_lock(&self.path)?;
            lock.try_lock()?;
            *self.lock.lock() = lock;
        }
        Ok(())
    }

    fn file_path(&self, kind: FileKind) -> PathBuf {
        let current = self.path.join(self.file_name);
        match kind {
            FileKind::Current => current,
            FileKind::Next => current.with_extension("next"),
        }
    }

    fn execute_op(&self, op: StorageOp) -> io::Result<()> {
        match op {
            StorageOp::Append(kind, length, bytes) => {
                if length == 0 {
                    self.relock_if_removed()?;
                }
                let mut file = owner_only()
                    .create(length == 0)
                    .append(true)
                    .open(self.file_path(kind))?;
                if file.metadata()?.len() != length {
                    return Err(io::Error::other("another program modified the file"));
                }
                file.write_all(&bytes)
            }
            StorageOp::Truncate(length) => owner_only()
                .write(true)
                .open(self.file_path(FileKind::Current))?
                .set_len(length),
            StorageOp::Sync(kind) => {
                let file = owner_only().write(true).open(self.file_path(kind))?;
                self.sync_times.measure_sync(|| file.sync_data())
            }
            StorageOp::Replace => fs::rename(
                self.file_path(FileKind::Next),
                self.file_path(FileKind::Current),
            ),
            StorageOp::SyncDir => self.sync_times.measure_sync(|| sync_dir(&self.path)),
            StorageOp::Discard => {
                ignore_not_found(fs::remove_file(self.file_path(FileKind::Next))).map(drop)
            }
        }
    }
}

impl DiskStorage for FileStorage {
    fn path(&self) -> PathBuf {
        self.file_path(FileKind::Current)
    }

    fn copies(&self) -> Box<dyn DiskStorage> {
        Box::new(Self {
            file_name: COPIES_FILE,
            ..self.clone()
        })
    }

    fn consensus(&self) -> Box<dyn DiskStorage> {
        Box::new(Self {
            file_name: CONSENSUS_FILE,
            ..self.clone()
        })
    }

    fn read(&self) -> LocalBoxFuture<'_, io::Result<Option<Vec<u8>>>> {
        let path = self.path();
        run_blocking(move || ignore_not_found(fs::read(path))).boxed_local()
    }

    fn free_bytes(&self) -> LocalBoxFuture<'_, Option<u64>> {
        let path = self.path.clone();
        run_blocking(move || fs4::available_space(path))
            .map(Result::ok)
            .boxed_local()
    }

    fn execute(&self, ops: Vec<StorageOp>) -> LocalBoxFuture<'_, io::Result<()>> {
        let storage = self.clone();
        let write = run_blocking(move || ops.into_iter().try_for_each(|op| storage.execute_op(op)));
        self.sync_times.measure_write(write).boxed_local()
    }
}

#[allow(clippy::disallowed_methods)] // simulations use their own storage
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Durably creates or replaces a file, unless `write` fails. It gets a temporary file and its path.
#[cfg(feature = "resp")]
pub(crate) fn write_atomically<T>(
    path: &Path,
    write: impl FnOnce(&File, &Path) -> io::Result<T>,
) -> io::Result<T> {
    write_atomically_via(path, "partial", write)
}

/// The same, with the extension of the temporary file. Simultaneous writers need different ones.
pub(crate) fn write_atomically_via<T>(
    path: &Path,
    extension: &str,
    write: impl FnOnce(&File, &Path) -> io::Result<T>,
) -> io::Result<T> {
    let path = std::path::absolute(path)?;
    let temporary = path.with_added_extension(extension);
    let file = owner_only()
        .create(true)
        .truncate(true)
        .write(true)
        .open(&temporary)?;
    let written = write(&file, &temporary).and_then(|result| {
        file.sync_all()?;
        fs::rename(&temporary, &path)?;
        sync_dir(path.parent().unwrap_or(&path)).map(|()| result)
    });
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Replaces colons, which have a special meaning to Windows, `scp` and `tar`.
pub(super) fn node_dir(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join(name.replace(':', "+"))
}

pub(super) fn open_lock(folder: &Path) -> io::Result<File> {
    create_dir(folder)?;
    open_lock_file(&folder.join(LOCK_FILE))
}

/// Waits until no other node merges or writes the unused files in a directory. The result keeps them out.
pub(super) async fn lock_for_merge(folder: &Path) -> io::Result<File> {
    let lock = open_lock_file(&folder.join(MERGE_LOCK_FILE))?;
    while !try_lock(&lock)? {
        sleep(LOCK_RETRY_INTERVAL).await;
    }
    Ok(lock)
}

fn is_merging(folder: &Path) -> bool {
    File::open(folder.join(MERGE_LOCK_FILE)).is_ok_and(|lock| lock.try_lock_shared().is_err())
}

/// Returns whether the lock was free.
pub(super) fn try_lock(lock: &File) -> io::Result<bool> {
    match lock.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn open_lock_file(path: &Path) -> io::Result<File> {
    // Windows cannot lock a file that is open only for appending.
    owner_only()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)
}

/// Durably creates a directory and its missing parents.
fn create_dir(folder: &Path) -> io::Result<()> {
    let missing = folder
        .ancestors()
        .take_while(|folder| !folder.exists())
        .count();
    DirBuilder::new().recursive(true).create(folder)?;
    folder
        .ancestors()
        .skip(1)
        .take(missing)
        .try_for_each(sync_dir)
}

pub(super) fn sync_dir(folder: &Path) -> io::Result<()> {
    static WARNING: Once = Once::new();
    match open_dir(folder).and_then(|directory| directory.sync_all()) {
        Err(error) if is_unsupported(&error) => {
            WARNING.call_once(|| {
                warn!(
                    "the file system of {} cannot fsync a directory: {error}. Files are still \
                     fsynced, but a power loss may bring back an older one; prefer a local file \
                     system for `data_dir`",
                    folder.display()
                );
            });
            Ok(())
        }
        result => result,
    }
}

#[cfg(not(windows))]
fn open_dir(folder: &Path) -> io::Result<File> {
    File::open(folder)
}

/// Windows opens a directory only with this flag, and flushes only a handle with write access. The
/// flush writes the metadata, and with it a rename. See the documentation of `FlushFileBuffers` and
/// `NtFlushBuffersFileEx`.
#[cfg(windows)]
fn open_dir(folder: &Path) -> io::Result<File> {
    use std::os::windows::fs::OpenOptionsExt as _;
    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
    OpenOptions::new()
        .write(true)
        .custom_flags(FILE_FLAG_BACKUP_SEMANTICS)
        .open(folder)
}

/// Whether `fsync` has failed because the file system has none for directories, as some shared
/// folders of virtual machines and network mounts do. Postgres tolerates EINVAL and EBADF too.
fn is_unsupported(error: &io::Error) -> bool {
    /// EBADF.
    #[cfg(not(windows))]
    const CODES: &[i32] = &[9];
    /// Invalid function, access denied, sharing violation, and not supported.
    #[cfg(windows)]
    const CODES: &[i32] = &[1, 5, 32, 50];

    matches!(
        error.kind(),
        ErrorKind::InvalidInput | ErrorKind::Unsupported
    ) || error
        .raw_os_error()
        .is_some_and(|code| CODES.contains(&code))
}

/// Open options for a file that only its owner can read.
#[cfg_attr(not(unix), allow(unused_mut))]
fn owner_only() -> OpenOptions {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

pub(super) fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn unsupported_directory_fsync_is_tolerated_but_disk_errors_are_not() {
        let proc = Path::new("/proc");
        assert_eq!(
            File::open(proc).unwrap().sync_all().unwrap_err().kind(),
            ErrorKind::InvalidInput
        );
        sync_dir(proc).unwrap();
        let errors = [
            Errno::INVAL,
            Errno::BADF,
            Errno::OPNOTSUPP,
            Errno::IO,
            Errno::NOSPC,
        ];
        assert_eq!(
            errors.map(|errno| is_unsupported(&errno.into())),
            [true, true, true, false, false]
        );
    }
}

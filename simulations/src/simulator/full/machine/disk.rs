//! A simulated disk. A crash preserves synced data, and may lose or tear the rest.
//!
//! Each operation takes time, so that a crash can occur between any two.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use headcount::disk::{DiskStorage, FileKind, StorageOp};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

/// The maximum duration of an operation, in milliseconds.
const MAX_STEP_MS: u64 = 30;

/// How often a blocked operation checks whether the stall has ended.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A handle to a disk. Clones share it.
#[derive(Clone)]
pub(crate) struct Disk {
    /// The index in `FILE_NAMES` of the file that this handle accesses.
    selected: usize,
    /// Each file has its own random numbers.
    files: [Arc<Mutex<Files>>; 3],
    /// The bytes that all files together may take.
    capacity: Arc<Mutex<usize>>,
    /// How much longer than other operations a sync takes.
    sync_delay: Arc<Mutex<Duration>>,
    /// Whether writes and syncs are blocked.
    is_stalled: Arc<Mutex<bool>>,
}

const FILE_NAMES: [&str; 3] = ["data", "copies", "consensus"];

struct Files {
    current: Option<File>,
    next: Option<File>,
    replaced: Replacement,
    rng: Xoshiro256PlusPlus,
}

/// Whether a crash can undo the last replacement.
enum Replacement {
    Durable,
    Revertible(Option<File>),
}

#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    synced_len: usize,
}

impl Disk {
    pub(crate) fn new(seed: u64) -> Self {
        let files = [seed, !seed, seed.rotate_left(32) ^ 1].map(|seed| {
            Arc::new(Mutex::new(Files {
                current: None,
                next: None,
                replaced: Replacement::Durable,
                rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            }))
        });
        Self {
            selected: 0,
            files,
            capacity: Arc::new(Mutex::new(usize::MAX)),
            sync_delay: Arc::default(),
            is_stalled: Arc::default(),
        }
    }

    pub(crate) fn set_capacity(&self, bytes: usize) {
        *self.capacity.lock() = bytes;
    }

    pub(crate) fn set_sync_delay(&self, delay: Duration) {
        *self.sync_delay.lock() = delay;
    }

    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        *self.is_stalled.lock() = is_stalled;
    }

    pub(crate) fn crash(&self) {
        (self.files.iter()).for_each(|files| files.lock().crash());
    }

    fn select(&self, selected: usize) -> Box<dyn DiskStorage> {
        Box::new(Self {
            selected,
            ..self.clone()
        })
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.files.iter().map(|it| it.lock().used_bytes()).sum()
    }

    fn unused_bytes(&self) -> usize {
        self.capacity.lock().saturating_sub(self.used_bytes())
    }

    fn lock(&self) -> MutexGuard<'_, Files> {
        self.files[self.selected].lock()
    }
}

impl DiskStorage for Disk {
    fn path(&self) -> PathBuf {
        PathBuf::from("simulated").join(FILE_NAMES[self.selected])
    }

    fn copies(&self) -> Box<dyn DiskStorage> {
        self.select(1)
    }

    fn consensus(&self) -> Box<dyn DiskStorage> {
        self.select(2)
    }

    fn read(&self) -> LocalBoxFuture<'_, io::Result<Option<Vec<u8>>>> {
        async { Ok(self.lock().current.as_ref().map(|file| file.bytes.clone())) }.boxed_local()
    }

    fn free_bytes(&self) -> LocalBoxFuture<'_, Option<u64>> {
        async { Some(self.unused_bytes() as u64) }.boxed_local()
    }

    fn execute(&self, steps: Vec<StorageOp>) -> LocalBoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            for step in steps {
                let delay_ms = self.lock().rng.random_range(0..=MAX_STEP_MS);
                let mut delay = Duration::from_millis(delay_ms);
                if matches!(step, StorageOp::Sync(_)) {
                    delay = delay.saturating_add(*self.sync_delay.lock());
                }
                tokio::time::sleep(delay).await;
                while *self.is_stalled.lock() {
                    tokio::time::sleep(STALL_POLL_INTERVAL).await;
                }
                let free = self.unused_bytes();
                self.lock().apply(step, free)?;
            }
            Ok(())
        })
    }
}

impl Files {
    fn crash(&mut self) {
        let Files {
            current,
            next,
            replaced,
            rng,
            ..
        } = self;
        if let Replacement::Revertible(previous) = std::mem::replace(replaced, Replacement::Durable)
            && rng.random()
        {
            *next = std::mem::replace(current, previous);
        }
        for file in current.iter_mut().chain(next) {
            let end = file.bytes.len();
            let from = rng.random_range(file.synced_len..=end);
            match rng.random_range(0..3) {
                0 => file.bytes.truncate(from),
                1 => file.bytes[from..rng.random_range(from..=end)].fill(0),
                _ => {}
            }
            file.synced_len = file.bytes.len();
        }
    }

    fn apply(&mut self, step: StorageOp, free: usize) -> io::Result<()> {
        match step {
            StorageOp::Append(which, length, bytes) => {
                let file = self.file(which);
                assert_eq!(
                    file.bytes.len() as u64,
                    length,
                    "the append offset must equal the file's length"
                );
                file.bytes.extend(bytes.iter().take(free));
                if bytes.len() > free {
                    return Err(io::ErrorKind::StorageFull.into());
                }
            }
            StorageOp::Truncate(length) => {
                let file = self.file(FileKind::Current);
                file.bytes.truncate(length as usize);
                file.synced_len = file.synced_len.min(file.bytes.len());
            }
            StorageOp::Sync(which) => {
                let file = self.file(which);
                file.synced_len = file.bytes.len();
            }
            StorageOp::Replace => {
                self.replaced =
                    Replacement::Revertible(std::mem::replace(&mut self.current, self.next.take()));
            }
            StorageOp::SyncDir => self.replaced = Replacement::Durable,
            StorageOp::Discard => self.next = None,
        }
        Ok(())
    }

    fn used_bytes(&self) -> usize {
        let files = self.current.iter().chain(&self.next);
        files.map(|file| file.bytes.len()).sum()
    }

    fn file(&mut self, which: FileKind) -> &mut File {
        match which {
            FileKind::Current => self.current.get_or_insert_default(),
            FileKind::Next => self.next.get_or_insert_default(),
        }
    }
}

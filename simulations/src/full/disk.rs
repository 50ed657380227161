//! A simulated disk. A crash preserves synced data, and may lose or tear the rest.
//!
//! Each operation takes time, so that a crash can occur between any two.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use headcount::disk::{Folder, Step, Which};
use parking_lot::Mutex;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

/// The maximum duration of an operation, in milliseconds.
const SLOWEST_STEP_MS: u64 = 30;

/// A handle to a disk. Clones share it.
#[derive(Clone)]
pub(super) struct Disk(Arc<Mutex<Files>>);

struct Files {
    current: Option<File>,
    next: Option<File>,
    replaced: Replaced,
    capacity: usize,
    rng: Xoshiro256PlusPlus,
}

/// Whether a crash can undo the last replacement.
enum Replaced {
    ForGood,
    InPlaceOf(Option<File>),
}

#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    synchronised: usize,
}

impl Disk {
    pub(super) fn new(seed: u64) -> Self {
        let (rng, replaced) = (Xoshiro256PlusPlus::seed_from_u64(seed), Replaced::ForGood);
        Self(Arc::new(Mutex::new(Files { current: None, next: None, replaced, capacity: usize::MAX, rng })))
    }

    pub(super) fn set_capacity(&self, bytes: usize) {
        self.0.lock().capacity = bytes;
    }

    pub(super) fn crash(&self) {
        let Files { current, next, replaced, rng, .. } = &mut *self.0.lock();
        if let Replaced::InPlaceOf(former) = std::mem::replace(replaced, Replaced::ForGood)
            && rng.random()
        {
            *next = std::mem::replace(current, former);
        }
        for file in current.iter_mut().chain(next) {
            let end = file.bytes.len();
            let from = rng.random_range(file.synchronised..=end);
            match rng.random_range(0..3) {
                0 => file.bytes.truncate(from),
                1 => file.bytes[from..rng.random_range(from..=end)].fill(0),
                _ => {}
            }
            file.synchronised = file.bytes.len();
        }
    }
}

impl Folder for Disk {
    fn path(&self) -> PathBuf {
        "simulated/data".into()
    }

    fn read(&self) -> LocalBoxFuture<'_, io::Result<Option<Vec<u8>>>> {
        async { Ok(self.0.lock().current.as_ref().map(|file| file.bytes.clone())) }.boxed_local()
    }

    fn free_bytes(&self) -> LocalBoxFuture<'_, Option<u64>> {
        async { Some(self.0.lock().free_bytes() as u64) }.boxed_local()
    }

    fn carry_out(&self, steps: Vec<Step>) -> LocalBoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            for step in steps {
                let takes = self.0.lock().rng.random_range(0..=SLOWEST_STEP_MS);
                tokio::time::sleep(Duration::from_millis(takes)).await;
                self.0.lock().take(step)?;
            }
            Ok(())
        })
    }
}

impl Files {
    fn take(&mut self, step: Step) -> io::Result<()> {
        match step {
            Step::Append(which, length, bytes) => {
                let room = self.free_bytes();
                let file = self.file(which);
                assert_eq!(file.bytes.len() as u64, length, "a node knows the length of its file");
                file.bytes.extend(bytes.iter().take(room));
                if bytes.len() > room {
                    return Err(io::ErrorKind::StorageFull.into());
                }
            }
            Step::Cut(length) => {
                let file = self.file(Which::Current);
                file.bytes.truncate(length as usize);
                file.synchronised = file.synchronised.min(file.bytes.len());
            }
            Step::Sync(which) => {
                let file = self.file(which);
                file.synchronised = file.bytes.len();
            }
            Step::Replace => {
                self.replaced = Replaced::InPlaceOf(std::mem::replace(&mut self.current, self.next.take()));
            }
            Step::SyncNames => self.replaced = Replaced::ForGood,
            Step::Discard => self.next = None,
        }
        Ok(())
    }

    fn free_bytes(&self) -> usize {
        self.capacity.saturating_sub(self.current.iter().chain(&self.next).map(|file| file.bytes.len()).sum())
    }

    fn file(&mut self, which: Which) -> &mut File {
        match which {
            Which::Current => self.current.get_or_insert_default(),
            Which::Next => self.next.get_or_insert_default(),
        }
    }
}

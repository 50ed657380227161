//! The followers of a presence topic's players, so that a change wakes only those who follow it.
//!
//! Under the state lock, a write only queues its field. The followers are notified by a *dispatch*, which the
//! writer runs when it has unlocked the state. A follower runs it too before it reads, and so has every earlier
//! write. Invariant: each follower of a stale slot has been notified of it.
//!
//! Lock order: the directory, the state, the queued fields.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use headcount_cluster::platform::task_waker::TaskWaker;
use parking_lot::{Mutex, MutexGuard};
use slab::Slab;

use super::follow_table::{FollowTable, SlotId};
use crate::collections::blob::Blob;
use crate::replica::store::accounting::index_memory::IndexMemory;

/// A shorter list of changed slots is not searched for duplicates, and keeps its memory.
const SHORT_LIST: usize = 16;

/// Unique among a topic's current followers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FollowerId(u32);

#[derive(Debug)]
pub(crate) struct Followers {
    /// The fields that have changed since the last dispatch. `None` means all.
    queued: Mutex<Vec<Option<Blob>>>,
    /// Whether a field is queued, or is being dispatched. It changes under the lock of `queued`.
    is_behind: AtomicBool,
    is_closed: AtomicBool,
    directory: Mutex<Directory>,
}

#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) table: FollowTable<FollowerId>,
    inboxes: Slab<Inbox>,
}

#[derive(Debug)]
struct Inbox {
    /// The slots that may have changed. Some may be listed twice, or no longer be followed.
    changed: Vec<SlotId>,
    signal: Arc<Signal>,
}

/// Lets a follower see that it has nothing to read, without a lock that all share.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    is_raised: AtomicBool,
    waker: Mutex<Option<TaskWaker>>,
}

impl Followers {
    pub(super) fn new(memory: IndexMemory) -> Self {
        Self {
            queued: Mutex::default(),
            is_behind: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            directory: Mutex::new(Directory {
                table: FollowTable::new(memory),
                inboxes: Slab::new(),
            }),
        }
    }

    /// Returns whether the caller must arrange a dispatch.
    pub(super) fn queue(&self, field: Option<&Blob>) -> bool {
        let mut queued = self.queued.lock();
        queued.push(field.cloned());
        self.is_behind.store(true, Ordering::Release);
        queued.len() == 1
    }

    /// Notifies the followers of the queued fields. The state must not be locked.
    pub(crate) fn dispatch(&self) {
        if !self.is_behind.load(Ordering::Acquire) {
            return;
        }
        let (mut directory, mut wakers) = (self.lock(), Vec::new());
        let Directory { table, inboxes } = &mut *directory;
        let fields = std::mem::take(&mut *self.queued.lock());
        for field in fields {
            table.invalidate(field.as_deref(), |slot, followers| {
                for follower in followers {
                    wakers.extend(inboxes[follower.0 as usize].push(slot));
                }
            });
        }
        let queued = self.queued.lock();
        self.is_behind.store(!queued.is_empty(), Ordering::Release);
        // A follower that is woken needs the directory at once.
        drop((queued, directory));
        wakers.into_iter().for_each(TaskWaker::wake);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Directory> {
        self.directory.lock()
    }

    /// Ends all streams. The state must not be locked.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        for (_, inbox) in &self.lock().inboxes {
            let waker = inbox.signal.waker.lock().take();
            waker.into_iter().for_each(TaskWaker::wake);
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}

impl Directory {
    pub(crate) fn add(&mut self) -> (FollowerId, Arc<Signal>) {
        let signal = Arc::<Signal>::default();
        let index = self.inboxes.insert(Inbox {
            changed: Vec::new(),
            signal: Arc::clone(&signal),
        });
        (FollowerId(index as u32), signal)
    }

    /// It must have stopped following its slots.
    pub(crate) fn remove(&mut self, follower: FollowerId) {
        self.inboxes.remove(follower.0 as usize);
    }

    /// Makes one follower read a slot.
    pub(crate) fn notify(&mut self, follower: FollowerId, slot: SlotId) {
        if let Some(waker) = self.inboxes[follower.0 as usize].push(slot) {
            waker.wake();
        }
    }

    /// Takes the slots that a follower must read.
    pub(crate) fn take_changed<T: FromIterator<SlotId>>(&mut self, follower: FollowerId) -> T {
        let Inbox { changed, signal } = &mut self.inboxes[follower.0 as usize];
        signal.is_raised.store(false, Ordering::Release);
        let slots = changed.drain(..).collect();
        changed.shrink_to(SHORT_LIST);
        slots
    }
}

impl Inbox {
    /// Returns the follower's waker, if it is waiting.
    fn push(&mut self, slot: SlotId) -> Option<TaskWaker> {
        let changed = &mut self.changed;
        // This bounds the memory of a follower that never reads.
        if changed.len() == changed.capacity() && changed.len() >= SHORT_LIST {
            changed.sort_unstable();
            changed.dedup();
            changed.reserve(changed.len());
        }
        changed.push(slot);
        self.signal.is_raised.store(true, Ordering::Release);
        self.signal.waker.lock().take()
    }
}

impl Signal {
    /// Whether the follower has slots to read. If not, `waker` is woken when it has.
    pub(crate) fn poll(&self, waker: &Waker) -> bool {
        TaskWaker::register(&mut self.waker.lock(), waker);
        self.is_raised.load(Ordering::Acquire)
    }
}

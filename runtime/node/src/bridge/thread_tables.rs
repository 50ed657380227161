//! Per-thread tables of nodes, handles and streams.
//!
//! These tables have no destructors. When a process exits abruptly, its main thread's destructors
//! run after part of the process has been torn down, and a destructor that uses something already
//! torn down aborts the process. When a worker thread exits, a cleanup hook empties that thread's
//! tables while it is still safe to drop their contents.

use std::cell::RefCell;
use std::mem::{ManuallyDrop, take};
use std::thread::LocalKey;

pub(crate) type Table<T> = RefCell<ManuallyDrop<T>>;

/// Drops the contents of one of this thread's tables.
pub(crate) fn clear<T: Default>(table: &'static LocalKey<Table<T>>) {
    // Drop outside the borrow, because a destructor may access the table.
    let all = table.with_borrow_mut(|table| take(&mut **table));
    drop(all);
}

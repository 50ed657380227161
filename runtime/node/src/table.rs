//! What a thread of JavaScript has: nodes, handles, streams.
//!
//! A process that ends at once runs the destructors of its main thread when half of it is gone already, and one that
//! needs the other half aborts. So these tables have none. When a worker thread ends, the module is told in time, and
//! empties them.

use std::cell::RefCell;
use std::mem::{ManuallyDrop, take};
use std::thread::LocalKey;

pub(crate) type Table<T> = RefCell<ManuallyDrop<T>>;

/// Drops what is in a table of this thread.
pub(crate) fn empty<T: Default>(table: &'static LocalKey<Table<T>>) {
    // Not while it is borrowed: what is dropped may come back here.
    let all = table.with_borrow_mut(|table| take(&mut **table));
    drop(all);
}

//! Scoped thread-local access to the running script's [`Host`].
//!
//! Lua callbacks are `'static`, but the host borrows the session and the locked state. `Lua::scope`
//! would bridge that safely, at the cost of new closures and finalizers for every script. Lending a
//! pointer costs nothing.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ptr::NonNull;

use super::host::Host;

type Pointer = Option<NonNull<Host<'static>>>;

thread_local! {
    static CURRENT: Cell<Pointer> = const { Cell::new(None) };
}

/// Restores the previous pointer, also during a panic.
struct Restore(Pointer);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// Makes `host` available to [`with`] while `run` runs.
pub(super) fn lend<T>(host: &mut Host<'_>, run: impl FnOnce() -> T) -> T {
    let _restore = Restore(CURRENT.replace(Some(NonNull::from(host).cast())));
    run()
}

/// Calls `access` with the host. Fails if none is lent, or if it is already being accessed.
pub(super) fn with<T>(access: impl FnOnce(&mut Host<'_>) -> mlua::Result<T>) -> mlua::Result<T> {
    let taken = Restore(CURRENT.take());
    let mut host = taken
        .0
        .ok_or_else(|| mlua::Error::runtime("no script is running"))?;
    // SAFETY: the pointer is set only while `lend` holds the exclusive borrow that it came from. It
    // has been taken out of `CURRENT`, so this is the only reference. `access` must work for any
    // lifetimes, so it can neither keep the reference nor store a shorter one in the host.
    access(unsafe { host.as_mut() })
}

//! The hooks for macOS, whose linker prefers a program's own symbols to those of system libraries.
//!
//! Those libraries keep calling their own functions (the two-level namespace of `ld(1)`), so a hook
//! can fall back on a related function without being called again.

use std::ffi::{c_int, c_void};
use std::hint::black_box;
use std::time::Duration;

use libc::{clockid_t, timespec};

use super::fill_if_seeded;
use crate::shared::entropy::clocks;

unsafe extern "C" {
    /// Returns 0 after an error; see `clock_gettime(3)`.
    safe fn clock_gettime_nsec_np(clock: clockid_t) -> u64;
}

/// Refers to the hooks, so that the linker includes them.
pub(super) fn install() {
    black_box([
        clock_gettime as *const (),
        getentropy as *const (),
        CCRandomGenerateBytes as *const (),
    ]);
}

/// # Safety
/// `time` must be valid for writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let now = match (clocks(), clock) {
        (Some(clocks), libc::CLOCK_REALTIME) => clocks.wall,
        (
            Some(clocks),
            libc::CLOCK_MONOTONIC | libc::CLOCK_MONOTONIC_RAW | libc::CLOCK_UPTIME_RAW,
        ) => clocks.monotonic,
        _ => match clock_gettime_nsec_np(clock) {
            0 => return -1,
            nanos => Duration::from_nanos(nanos),
        },
    };
    // SAFETY: the caller guarantees it.
    unsafe {
        (*time).tv_sec = now.as_secs() as _;
        (*time).tv_nsec = now.subsec_nanos().into();
    }
    0
}

/// The source of the crate `getrandom`.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getentropy(buffer: *mut c_void, length: usize) -> c_int {
    // SAFETY: both functions need only what the caller guarantees.
    unsafe {
        if !fill_if_seeded(buffer.cast(), length) {
            libc::arc4random_buf(buffer, length);
        }
    }
    0
}

/// The source of `std`.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn CCRandomGenerateBytes(buffer: *mut c_void, length: usize) -> c_int {
    // SAFETY: it has the same contract.
    unsafe { getentropy(buffer, length) }
}

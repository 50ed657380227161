//! The hooks for Linux, whose linker and loader prefer a program's own symbols to the C library's.

use std::ffi::{c_int, c_uint, c_void};
use std::sync::OnceLock;

use libc::{clockid_t, timespec};

use super::fill_if_seeded;
use crate::shared::entropy::clocks;

type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;

/// The C library's function, which is faster than the system call. It is looked up when the first
/// simulation starts, because an allocator may read the clock, and `dlsym` may allocate.
static REAL_CLOCK: OnceLock<Option<ClockGettime>> = OnceLock::new();

pub(super) fn install() {
    // Refers to the hooks, so that the linker includes them.
    std::hint::black_box([clock_gettime as *const (), getrandom as *const ()]);
    // SAFETY: the name is a C string, and the result is null or a function of this type.
    REAL_CLOCK.get_or_init(|| unsafe {
        std::mem::transmute::<*mut c_void, Option<ClockGettime>>(libc::dlsym(
            libc::RTLD_NEXT,
            c"clock_gettime".as_ptr(),
        ))
    });
}

/// Replaces the C library's function of the same name, and has the same contract.
///
/// # Safety
/// `time` must be valid for writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let simulated = clocks().and_then(|clocks| match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Some(clocks.wall),
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_BOOTTIME => Some(clocks.monotonic),
        _ => None,
    });
    // SAFETY: each branch needs only what the caller guarantees.
    unsafe {
        match (simulated, REAL_CLOCK.get()) {
            (Some(now), _) => {
                (*time).tv_sec = now.as_secs() as _;
                (*time).tv_nsec = (now.subsec_nanos() as i32).into();
                0
            }
            (None, Some(Some(real))) => real(clock, time),
            (None, _) => libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int,
        }
    }
}

/// Replaces the C library's function of the same name, and has the same contract.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    // SAFETY: both functions need only what the caller guarantees.
    unsafe {
        if fill_if_seeded(buffer.cast(), length) {
            length as isize
        } else {
            libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize
        }
    }
}

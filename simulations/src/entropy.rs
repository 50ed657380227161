//! Seeded randomness and virtual time for code that gets them from the operating system.
//!
//! The hash seeds of maps and the seeds of chitchat's random generators come from `getrandom`,
//! where no seed can be injected. This crate therefore defines that symbol itself: the dynamic
//! loader prefers a program's own definition to the C library's, so every caller reaches ours. A
//! seeded thread gets numbers derived from its seed, and other threads use the system call.
//! Invariant: each thread has one random stream. A run therefore has its own thread, seeds it
//! before any map or generator exists there, and never moves to another thread.
//!
//! `clock_gettime` is replaced in the same way, so that the clocks of `std` are virtual while a
//! simulated process runs. It only reads a thread-local, because tokio calls it with locks held.
//!
//! This is the only file in this crate that uses `unsafe`, which overriding a C library symbol
//! requires.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::time::Duration;

// Names used by releases up to 0.1.2.
#[doc(hidden)]
pub use self::seed_thread as arm;

thread_local! {
    /// The state of this thread's random stream. It has no initializer or destructor to run, so it
    /// can be read at any time.
    static STREAM: Cell<Option<u64>> = const { Cell::new(None) };

    static CLOCKS: Cell<Option<Clocks>> = const { Cell::new(None) };
}

/// What the operating system's clocks show.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clocks {
    pub(crate) monotonic: Duration,
    pub(crate) wall: Duration,
}

/// Sets this thread's clocks, or with `None` makes them real again.
pub(crate) fn set_clocks(clocks: Option<Clocks>) {
    CLOCKS.set(clocks);
}

/// Derives a number from a seed and a purpose. The result is deterministic, and differs for each
/// purpose.
pub fn derive(seed: u64, purpose: u64) -> u64 {
    scramble(seed ^ scramble(purpose.wrapping_add(0x9e37_79b9_7f4a_7c15)))
}

/// Derives all further randomness on this thread from `seed`.
///
/// # Panics
/// If `getrandom` does not resolve to the definition in this crate, because runs would then not be
/// reproducible.
pub fn seed_thread(seed: u64) {
    assert!(
        is_interposed(),
        "`getrandom` is not overridden: simulations need Linux and a dynamic loader"
    );
    #[cfg(target_os = "linux")]
    symbol::find_real_clock();
    STREAM.set(Some(seed));
}

/// Returns the next 64 bits of a seeded thread (`SplitMix64`), or `None` if the thread is not
/// seeded.
fn next() -> Option<u64> {
    let state = STREAM.get()?.wrapping_add(0x9e37_79b9_7f4a_7c15);
    STREAM.set(Some(state));
    Some(scramble(state))
}

fn scramble(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(target_os = "linux")]
mod symbol {
    use std::ffi::{c_int, c_uint, c_void};
    use std::sync::OnceLock;

    use libc::{clockid_t, timespec};

    type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;

    /// The C library's function, which is faster than the system call. It is looked up when the first
    /// simulation starts, because an allocator may read the clock, and `dlsym` may allocate.
    static REAL_CLOCK: OnceLock<Option<ClockGettime>> = OnceLock::new();

    /// Replaces the C library's function of the same name, and has the same contract.
    ///
    /// # Safety
    /// `time` must be valid for writes.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let simulated = super::CLOCKS.get().and_then(|clocks| match clock {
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

    pub(super) fn find_real_clock() {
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
    /// `buffer` must be valid for writes of `length` bytes. It is not accessed if `length` is 0,
    /// which is how callers probe for the function.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
        let mut written = 0;
        while written < length {
            let Some(bits) = super::next() else {
                // SAFETY: the system call has the same requirements, which the caller has met.
                return unsafe {
                    libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize
                };
            };
            let count = (length - written).min(size_of::<u64>());
            // SAFETY: `written + count <= length`, and the caller guarantees `length` writable
            // bytes.
            unsafe {
                let target = buffer.cast::<u8>().add(written);
                std::ptr::copy_nonoverlapping(bits.to_le_bytes().as_ptr(), target, count);
            }
            written += count;
        }
        length as isize
    }

    pub(super) fn is_ours() -> bool {
        // SAFETY: the name is a C string, and the result is only compared.
        let found = unsafe { libc::dlsym(libc::RTLD_DEFAULT, c"getrandom".as_ptr()) };
        found.cast_const() == getrandom as *const c_void
    }
}

/// Whether `getrandom` resolves to this crate's definition in this process.
#[cfg(target_os = "linux")]
pub fn is_interposed() -> bool {
    symbol::is_ours()
}

/// Whether `getrandom` resolves to this crate's definition in this process.
#[cfg(not(target_os = "linux"))]
pub fn is_interposed() -> bool {
    false
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, RandomState};
    use std::thread;

    use super::*;

    fn random_values(seed: Option<u64>) -> [u64; 3] {
        let thread = thread::spawn(move || {
            if let Some(seed) = seed {
                seed_thread(seed);
            }
            // A thread's second map has different keys, which are derived from those of the first.
            [
                RandomState::new().hash_one(1),
                RandomState::new().hash_one(1),
                next().unwrap_or_default(),
            ]
        });
        thread.join().unwrap()
    }

    #[test]
    fn hash_map_keys_are_derived_from_the_seed() {
        assert_eq!(random_values(Some(7)), random_values(Some(7)));
        assert_ne!(random_values(Some(7)), random_values(Some(8)));
    }

    #[test]
    fn an_unseeded_thread_gets_system_randomness() {
        assert_ne!(random_values(None), random_values(None));
    }

    #[test]
    fn derived_numbers_differ_by_seed_and_by_purpose() {
        assert_eq!(derive(1, 2), derive(1, 2));
        assert_ne!(derive(1, 2), derive(2, 1));
        assert_ne!(derive(1, 2), derive(1, 3));
    }
}

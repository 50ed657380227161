//! Seeded randomness for code that gets its entropy from the operating system.
//!
//! The hash seeds of maps and the seeds of chitchat's random generators come from `getrandom`,
//! where no seed can be injected. This crate therefore defines that symbol itself: the dynamic
//! loader prefers a program's own definition to the C library's, so every caller reaches ours. A
//! seeded thread gets numbers derived from its seed, and other threads use the system call.
//! Invariant: each thread has one random stream. A run therefore has its own thread, seeds it
//! before any map or generator exists there, and never moves to another thread.
//!
//! This is the only file in this crate that uses `unsafe`, which overriding a C library symbol
//! requires.

#![allow(unsafe_code)]

use std::cell::Cell;

// Names used by releases up to 0.1.2.
#[doc(hidden)]
pub use self::seed_thread as arm;

thread_local! {
    /// The state of this thread's random stream. It has no initializer or destructor to run, so it
    /// can be read at any time.
    static STREAM: Cell<Option<u64>> = const { Cell::new(None) };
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
    use std::ffi::{c_uint, c_void};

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

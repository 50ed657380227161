//! Seeded randomness and virtual time for code that gets them from the operating system.
//!
//! The hash seeds of maps and the seeds of chitchat's random generators come from the system, where
//! no seed can be injected. `hooks` therefore replaces the system's functions. A seeded thread gets
//! numbers derived from its seed, and the clocks of `std` are virtual while a simulated process
//! runs. `coverage` checks that this works.
//!
//! Invariant: each thread has one random stream. A run therefore has its own thread, seeds it
//! before any map or generator exists there, and never moves to another thread.

mod coverage;
mod hooks;

use std::cell::Cell;
use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::time::Duration;

use self::coverage::Uncontrolled;

thread_local! {
    /// The state of this thread's random stream.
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

/// This thread's virtual clocks. A hook may call this while the thread exits.
pub(crate) fn clocks() -> Option<Clocks> {
    CLOCKS.try_with(Cell::get).ok()?
}

/// Derives a number from a seed and a purpose. The result is deterministic, and differs for each
/// purpose.
pub fn derive(seed: u64, purpose: u64) -> u64 {
    scramble(seed ^ scramble(purpose.wrapping_add(0x9e37_79b9_7f4a_7c15)))
}

/// Derives all further randomness on this thread from `seed`.
///
/// If the system's randomness or clocks cannot be replaced, the first call prints a warning that says
/// what will not replay.
pub fn seed_thread(seed: u64) {
    uncontrolled();
    STREAM.set(Some(seed));
}

/// Whether the system's randomness follows [`seed_thread`] in this process.
pub fn is_interposed() -> bool {
    uncontrolled().randomness.is_empty()
}

/// Installs the hooks at the first call, and returns the sources that bypass them.
pub(crate) fn uncontrolled() -> &'static Uncontrolled {
    static SOURCES: OnceLock<Uncontrolled> = OnceLock::new();
    SOURCES.get_or_init(|| {
        hooks::install();
        let sources = Uncontrolled::detect();
        if let Some(warning) = sources.warning() {
            // The test harness would hide `eprintln!` in a test that passes.
            let _ = writeln!(io::stderr(), "{warning}");
        }
        sources
    })
}

/// Returns the next 64 bits of a seeded thread (`SplitMix64`), or `None` if the thread is not
/// seeded.
fn next() -> Option<u64> {
    let state = STREAM
        .try_with(Cell::get)
        .ok()??
        .wrapping_add(0x9e37_79b9_7f4a_7c15);
    STREAM.set(Some(state));
    Some(scramble(state))
}

fn scramble(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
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

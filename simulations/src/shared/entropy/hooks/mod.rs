//! Replacements for the operating system's functions that return random bytes and the time.
//!
//! They serve the whole process, and behave like the originals on a thread that is not simulated.
//! They take no lock, because tokio reads the clock with locks held. This is the only module of the
//! crate that uses `unsafe`.

#![allow(unsafe_code)]

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(all(windows, target_pointer_width = "64"))]
mod windows;

/// Installs this system's hooks, if it has any. The caller checks whether they are in effect.
pub(super) fn install() {
    #[cfg(target_os = "linux")]
    linux::install();
    #[cfg(target_os = "macos")]
    macos::install();
    #[cfg(all(windows, target_pointer_width = "64"))]
    windows::install();
}

/// Fills a buffer from this thread's random stream. Returns `false` if it needs bytes and the thread
/// is not seeded.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes. It is not accessed if `length` is 0, which
/// is how callers probe for a function.
unsafe fn fill_if_seeded(buffer: *mut u8, length: usize) -> bool {
    for offset in (0..length).step_by(size_of::<u64>()) {
        let Some(bytes) = super::next().map(u64::to_le_bytes) else {
            return false;
        };
        let count = bytes.len().min(length - offset);
        // SAFETY: `offset + count <= length`.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), buffer.add(offset), count) };
    }
    true
}

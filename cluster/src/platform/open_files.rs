//! The process's limit on open files, which includes sockets.

/// The open files that a node needs besides those of Redis clients. This is the usual limit on
/// Linux, whereas a process on macOS starts with 256.
pub const NODE_FILES: u64 = 1024;

/// Raises the limit to `wanted`, or as far as the system allows. Returns how many of the wanted
/// files can then be open.
#[cfg(unix)]
pub fn raise_limit(wanted: u64) -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    /// macOS may refuse more than this, even below the hard limit; see its `setrlimit(2)`.
    const MACOS_OPEN_MAX: u64 = 10_240;
    /// Keeps one of two starting nodes from lowering the limit that the other has just raised.
    static RAISING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

    let _raising = RAISING.lock();
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let Some(before) = current.filter(|current| *current < wanted) else {
        return wanted;
    };
    let allowed = maximum.map_or(wanted, |maximum| maximum.min(wanted));
    for files in [allowed, allowed.min(MACOS_OPEN_MAX)] {
        let current = Some(files);
        if files > before && setrlimit(Resource::Nofile, Rlimit { current, maximum }).is_ok() {
            return files;
        }
    }
    before
}

/// Returns `wanted`, because this system has no such limit.
#[cfg(not(unix))]
pub fn raise_limit(wanted: u64) -> u64 {
    wanted
}

//! Runs each simulation on a dedicated thread.
//!
//! All randomness on a thread derives from the first seed that it is given (see [`entropy`]), so
//! each run needs a fresh thread. A panic is returned as a message, so that a failed assertion in a
//! node's core is reported as a finding and does not end the program.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::thread;

use crate::shared::entropy;
use crate::simulator::full::context;

const THREAD_NAME: &str = "simulation";
pub(crate) const STACK_BYTES: usize = 16 * 1024 * 1024;

thread_local! {
    /// The message and location of this thread's last panic.
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `work` on a fresh thread whose randomness is seeded with `seed`.
///
/// # Errors
/// The panic's message and location, or the reason why the thread could not be started.
pub fn run_isolated<T: Send + 'static>(
    seed: u64,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    install_panic_hook();
    let work = move || {
        entropy::seed_thread(seed);
        catch_unwind(AssertUnwindSafe(work))
            .map_err(|panic| LAST_PANIC.take().unwrap_or_else(|| panic_message(&*panic)))
    };
    let thread = thread::Builder::new()
        .name(THREAD_NAME.to_owned())
        .stack_size(STACK_BYTES)
        .spawn(work);
    let thread = thread.map_err(|error| format!("cannot start the simulation thread: {error}"))?;
    thread
        .join()
        .unwrap_or_else(|panic| Err(panic_message(&*panic)))
}

/// Installs a panic hook that captures the panics of simulation threads. Other threads' panics are
/// printed as usual.
pub(crate) fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let location = info
                .location()
                .map_or_default(|at| format!("{}:{}", at.file(), at.line()));
            let message = panic_message(info.payload());
            if thread::current().name() == Some(THREAD_NAME) {
                LAST_PANIC.set(Some(format!("{message} ({location})")));
            } else if !context::record_panic(message, location) {
                previous_hook(info);
            }
        }));
    });
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".to_owned())
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, RandomState};

    use super::*;

    #[test]
    fn a_run_is_seeded_from_its_start() {
        let hash = |seed| run_isolated(seed, || RandomState::new().hash_one(1)).unwrap();
        assert_eq!(hash(7), hash(7));
        assert_ne!(hash(7), hash(8));
    }

    #[test]
    fn a_panic_is_returned_as_a_message_with_its_location() {
        let message = run_isolated(1, || assert_eq!(1 + 1, 3, "arithmetic")).unwrap_err();
        assert!(
            message.contains("arithmetic") && message.contains("isolation.rs"),
            "{message}"
        );
    }
}

//! The check that the hooks are in effect.
//!
//! That depends on the system, the linker and the versions of libraries, so each source of
//! randomness and time is tried once.

#![allow(clippy::disallowed_methods)] // these sources are what is checked

use std::hash::RandomState;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use super::{Clocks, STREAM, set_clocks};

/// The sources that a simulation cannot control in this process.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Uncontrolled {
    pub(crate) randomness: Vec<&'static str>,
    pub(crate) clocks: Vec<&'static str>,
}

impl Uncontrolled {
    pub(super) fn detect() -> Self {
        // Both generators ask the system only at their first use on a thread.
        let thread = thread::spawn(|| Self {
            randomness: failed([
                ("the order of hash maps", is_seeded(RandomState::new)),
                ("random numbers", is_seeded(rand::random::<u64>)),
            ]),
            clocks: failed([
                ("std::time::Instant", is_virtual(Instant::now)),
                ("std::time::SystemTime", is_virtual(SystemTime::now)),
            ]),
        });
        thread.join().expect("the system has randomness and clocks")
    }

    /// Says what will not replay, if anything.
    pub(crate) fn warning(&self) -> Option<String> {
        let sources = [&self.randomness[..], &self.clocks].concat().join(", ");
        let effect = if self.randomness.is_empty() {
            "code that reads these clocks gets the real time, and will not replay"
        } else {
            "a seed repeats only its faults, so a failure may not replay or shrink"
        };
        (!sources.is_empty()).then(|| {
            format!(
                "warning: in this program, the simulator cannot control: {sources}. Simulations \
                 still run, but {effect}. For exact replays, run them on Linux"
            )
        })
    }
}

fn failed(checks: [(&'static str, bool); 2]) -> Vec<&'static str> {
    let failed = checks.into_iter().filter(|(_, has_passed)| !has_passed);
    failed.map(|(source, _)| source).collect()
}

/// Whether `generate` advances this thread's random stream.
fn is_seeded<T>(generate: impl FnOnce() -> T) -> bool {
    STREAM.set(Some(0));
    generate();
    STREAM.take() != Some(0)
}

/// Whether `read` follows this thread's clocks, even backwards.
fn is_virtual<T: Ord>(read: impl Fn() -> T) -> bool {
    let [first, second] = [2, 1].map(Duration::from_secs).map(|time| {
        set_clocks(Some(Clocks {
            monotonic: time,
            wall: time,
        }));
        read()
    });
    set_clocks(None);
    second < first
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::entropy::uncontrolled;

    #[test]
    fn all_hooks_are_in_effect() {
        assert_eq!(uncontrolled().warning(), None);
    }

    #[test]
    fn a_source_that_bypasses_the_hooks_is_detected() {
        assert!(!is_seeded(|| thread::spawn(RandomState::new).join()));
        assert!(!is_virtual(|| thread::spawn(Instant::now).join().unwrap()));
    }

    #[test]
    fn the_warning_names_the_sources_and_their_effect() {
        let mut sources = Uncontrolled::default();
        sources.clocks.push("Instant");
        assert!(sources.warning().unwrap().contains("gets the real time"));
        sources.randomness.push("maps");
        let warning = sources.warning().unwrap();
        assert!(warning.contains("maps, Instant") && warning.contains("only its faults"));
    }
}

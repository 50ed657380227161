//! Detection of a simulated process that hangs.
//!
//! A task that never yields blocks its simulation's thread, and no thread can be stopped from
//! outside. So the thread that waits for the simulation reports the hang, and at last ends the program.

use std::io::{self, Write as _};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A timeout is counted in checks, so that a stop in a debugger counts as only one.
pub(super) const CHECKS_PER_TIMEOUT: u32 = 10;

/// After how many timeouts the program ends. That also ends its other tests, so a slow machine must
/// not cause it.
const TIMEOUTS_UNTIL_EXIT: u32 = 5;

/// The exit code of a test program that has failed.
const EXIT_CODE: i32 = 101;

#[derive(Default)]
pub(crate) struct Watchdog {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    names: Vec<String>,
    /// The machine whose process is running, and the virtual time.
    running: Option<(usize, Duration)>,
    progress: u64,
    has_ended: bool,
}

impl Watchdog {
    pub(crate) fn add_machine(&self, name: &str) {
        self.state.lock().names.push(name.to_owned());
    }

    pub(crate) fn set_running(&self, running: Option<(usize, Duration)>) {
        let mut state = self.state.lock();
        state.running = running;
        state.progress += 1;
    }

    pub(super) fn count_progress(&self) {
        self.state.lock().progress += 1;
    }

    pub(crate) fn end(&self) {
        self.state.lock().has_ended = true;
        self.ended.notify_all();
    }

    /// Waits for [`end`](Self::end). The scenario itself may take any time.
    pub(crate) fn watch(&self, seed: u64, timeout: Duration) {
        let mut state = self.state.lock();
        let mut idle_checks = 0;
        while !state.has_ended {
            let before = state.progress;
            self.ended
                .wait_for(&mut state, timeout / CHECKS_PER_TIMEOUT);
            let Some((machine, at)) = state.running.filter(|_| state.progress == before) else {
                idle_checks = 0;
                continue;
            };
            idle_checks += 1;
            // The test harness would hide `eprintln!` until the test has ended.
            if idle_checks == CHECKS_PER_TIMEOUT {
                let _ = writeln!(
                    io::stderr(),
                    "\nseed {seed} hangs on {} at {:.3} s of virtual time: its process has not waited \
                     for {timeout:?} of real time. Look for a loop without a timer or a socket, a \
                     deadlock of `std` locks, or a blocking call in a task. If it is only slow, raise \
                     `Simulation::hang_timeout`.",
                    state.names[machine],
                    at.as_secs_f64()
                );
            } else if idle_checks == CHECKS_PER_TIMEOUT * TIMEOUTS_UNTIL_EXIT {
                let _ = writeln!(io::stderr(), "seed {seed} still hangs, so the program ends");
                std::process::exit(EXIT_CODE);
            }
        }
    }
}

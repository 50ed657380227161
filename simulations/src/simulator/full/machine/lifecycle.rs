//! The scheduler: starts, runs, pauses and ends the processes of a world.

use std::sync::Arc;
use std::time::Duration;

use super::clock::MachineClock;
use super::process::{Abort, Process};
use super::{Machine, MachineParams, Role};
use crate::simulator::full::context::Panic;
use crate::simulator::full::diagnostics::failure::HANG;
use crate::simulator::full::diagnostics::timeline::{EntryKind, Lane, ProcessState};
use crate::simulator::full::machine;
use crate::simulator::full::simulation::PanicPolicy;
use crate::simulator::full::world::World;

/// How long after its `main` has returned a program starts again.
const MAIN_RESTART_DELAY: Duration = Duration::from_secs(1);

impl World {
    /// Adds a stopped machine, and returns its index.
    pub(crate) fn add_machine(&mut self, name: String, role: Role) -> usize {
        let index = self.machines.len();
        let is_client = matches!(role, Role::Client { .. });
        self.fabric
            .add_machine(machine::ip(index), self.simulation.latency, is_client);
        if let Some(bytes_per_second) = self.simulation.bandwidths.get(&name) {
            self.fabric.set_bandwidth(index, *bytes_per_second);
        }
        self.context.watchdog.add_machine(&name);
        let lane = Lane {
            name: name.clone(),
            states: Vec::new(),
        };
        self.context.timeline.borrow_mut().lanes.push(lane);
        self.machines.push(Machine::new(MachineParams {
            name,
            index,
            seed: self.simulation.shifted_seed(),
            role,
            fabric: Arc::clone(&self.fabric),
            clock: Arc::new(MachineClock::new(&self.time)),
        }));
        (self.context.machines.borrow_mut()).push(self.machines[index].downgrade());
        self.processes.push(None);
        index
    }

    /// Runs each process for one tick, in a random order.
    pub(crate) fn run_processes(&mut self) {
        let (from, tick) = (self.now(), self.simulation.tick);
        // The scenario has caught these itself.
        self.context.panics.take();
        self.fabric.share_bandwidth(from + tick);
        for index in self.order.shuffled(self.processes.len()) {
            if let Some(process) = &self.processes[index]
                && !self.fabric.is_paused(index)
                && !self.machines[index].is_starved()
            {
                let abort = process.run(from, from + tick).err();
                if abort == Some(Abort::HungJob) {
                    self.fail_with_hung_job(index);
                }
                self.check_process(index, abort == Some(Abort::Panic));
                if let Some(outcome) = self.machines[index].take_outcome() {
                    self.exit_and_restart(index, outcome);
                } else if self.machines[index].has_exited() {
                    self.end_process(index);
                }
            }
        }
        self.time.advance_to(from + tick);
        self.fabric.drop_excess_datagrams();
        self.update_gray_failures();
        self.restart_due_servers();
    }

    /// Ends the process of a program that has returned. Unless it was stopping, it is restarted later.
    fn exit_and_restart(&mut self, index: usize, outcome: Result<(), String>) {
        let (action, delay) = match outcome {
            Ok(()) => ("returns from `main`".to_owned(), Some(MAIN_RESTART_DELAY)),
            Err(error) => (
                format!("exits with an error: {error}"),
                self.simulation.restart_delay,
            ),
        };
        self.record_action_of(index, &action);
        if let Some(delay) = delay
            && self.machines[index].is_started()
        {
            self.restarts
                .insert(index, self.now().saturating_add(delay));
        }
        self.end_process(index);
    }

    fn restart_due_servers(&mut self) {
        let now = self.now();
        let due: Vec<_> = self.restarts.extract_if(.., |_, at| *at <= now).collect();
        for (index, _) in due {
            let servers = self.context.servers.borrow().clone();
            if servers.contains(&index) {
                // A deploy may have replaced its seed nodes.
                if !servers.iter().copied().eq(0..self.simulation.names.len()) {
                    let seeds = servers.into_iter().map(machine::node_address);
                    self.machines[index].set_seeds(seeds.collect());
                }
                self.boot_machine(index);
            }
        }
    }

    fn fail_with_hung_job(&mut self, index: usize) -> ! {
        let message = format!(
            "a `spawn_blocking` job on {} has not returned after {:?} of real time. Virtual time and \
             all tasks stop while a job runs, so it cannot wait for a channel, a timer or a reply. Make \
             a long-lived worker an async task, which spawns one job for each piece of work. If the job \
             is only slow, raise `Simulation::hang_timeout`",
            self.machines[index].name(),
            self.simulation.hang_timeout
        );
        self.fail(HANG, &message)
    }

    fn check_process(&mut self, index: usize, has_panicked: bool) {
        self.check_refusal();
        let machine = self.machines[index].clone();
        let (name, panics) = (machine.name(), self.context.panics.take());
        if let Some((cause, message)) = machine.take_failure() {
            match panics.last() {
                Some(Panic { location, .. }) => {
                    self.fail(location, &format!("{message} ({location})"))
                }
                None => self.fail(cause, &message),
            }
        }
        for Panic { message, location } in panics {
            let text = format!("{message} ({location})");
            self.context
                .record(EntryKind::Panic, Some(index), text.clone());
            if has_panicked || self.simulation.panic_policy == PanicPolicy::Fail {
                self.fail(&location, &format!("a task panicked on {name}: {text}"));
            }
            self.survived_panics += 1;
        }
        if has_panicked {
            self.fail("panic", &format!("a task panicked on {name}"));
        }
        let timeout = self.simulation.shutdown_timeout;
        if machine.count_shutdown_time(self.simulation.tick) > timeout {
            self.fail(
                "shutdown",
                &format!(
                    "the server of {name} has not returned {timeout:?} after its shutdown signal; \
                make it return, or raise `Simulation::shutdown_timeout`"
                ),
            );
        }
    }

    /// Starts a machine's process. Returns `false` if one was already running.
    pub(crate) fn boot_machine(&mut self, index: usize) -> bool {
        let machine = self.machines[index].clone();
        if machine.is_started() {
            return false;
        }
        if !machine.is_client() || machine.has_ever_started() {
            self.record_action_of(index, "starts");
        }
        self.restarts.remove(&index);
        self.kill_process(index);
        self.fabric.set_powered_off(index, false);
        let seed = machine.request_start();
        let process = Process::new(
            index,
            machine.clock(),
            seed,
            self.now(),
            self.simulation.hang_timeout,
            machine.clone().main(),
        );
        self.processes[index] = Some(process);
        self.record_state(index, ProcessState::Running);
        true
    }

    /// Begins a graceful stop. Returns `false` if no node was listening.
    pub(crate) fn start_leave(&mut self, index: usize) -> bool {
        let has_begun = self.machines[index].terminate();
        if has_begun && self.machines[index].has_exited() {
            self.record_action_of(
                index,
                "is killed by a shutdown signal that it does not handle",
            );
        } else if has_begun {
            self.record_action_of(index, "leaves");
        }
        has_begun
    }

    /// Kills a machine's process, which may be leaving. Returns `false` if there was none.
    pub(crate) fn crash_machine(&mut self, index: usize) -> bool {
        let has_process = self.has_process(index);
        if has_process {
            self.record_action_of(index, "crashes");
            self.end_process(index);
        }
        has_process
    }

    /// Powers off a machine. Returns `false`, and does nothing, if it has no process.
    pub(crate) fn power_off_machine(&mut self, index: usize) -> bool {
        let has_process = self.has_process(index);
        if has_process {
            self.record_action_of(index, "loses power");
            self.fabric.set_powered_off(index, true);
            self.end_process(index);
        }
        has_process
    }

    /// Pauses or resumes a process. Returns whether its state changed.
    pub(crate) fn set_paused(&mut self, index: usize, paused: bool) -> bool {
        let has_changed = self.fabric.set_paused(index, paused);
        if has_changed {
            let (action, state) = if paused {
                ("is paused", ProcessState::Paused)
            } else {
                ("resumes", ProcessState::Running)
            };
            self.record_action_of(index, action);
            self.record_state(index, state);
        }
        has_changed
    }

    /// Whether a process exists, which may be leaving.
    pub(crate) fn has_process(&self, index: usize) -> bool {
        self.processes[index].is_some()
    }

    /// Tears down whatever remains of a machine's process.
    pub(crate) fn end_process(&mut self, index: usize) {
        self.kill_process(index);
        self.machines[index].clear_process();
        self.machines[index].disk().crash();
        self.record_state(index, ProcessState::Stopped);
    }

    fn kill_process(&mut self, index: usize) {
        self.fabric.close_all(index);
        self.fabric.set_paused(index, false);
        if let Some(process) = self.processes[index].take() {
            process.kill(self.now());
            // A real process would not have run these destructors.
            self.context.panics.take();
        }
    }

    fn record_state(&self, index: usize, state: ProcessState) {
        self.context.timeline.borrow_mut().lanes[index]
            .states
            .push((self.now(), state));
    }

    pub(crate) fn record_action_of(&self, index: usize, action: &str) {
        let text = format!("{} {action}", self.machines[index].name());
        self.context.record(EntryKind::Fault, Some(index), text);
    }
}

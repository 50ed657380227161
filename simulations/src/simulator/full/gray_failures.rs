//! Gray failures: faults that come and go, so that a machine is sick but not dead.
//!
//! Each is active for the first part of every period, and belongs to the machine, so it outlasts a
//! restart. They use no random numbers, so a run without them is not affected.

use std::time::Duration;

use super::world::World;

/// The part of a machine that fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Component {
    Link,
    Disk,
    Processor,
}

/// When a gray failure is active.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cycle {
    start: Duration,
    outage: Duration,
    period: Duration,
}

impl Cycle {
    fn is_active(self, now: Duration) -> bool {
        let elapsed = now.saturating_sub(self.start);
        elapsed.as_nanos() % self.period.as_nanos() < self.outage.as_nanos()
    }
}

impl World {
    /// Takes a machine's network link down for `outage` in every `period`, beginning now. While it
    /// is down, streams to and from all other machines stall, and datagrams are lost. An `outage`
    /// of zero ends that, and so does [`heal`](Self::heal).
    ///
    /// Like [`stall_disk`](Self::stall_disk) and [`starve`](Self::starve), it outlasts a restart,
    /// and the outage and the rest of the period each last at least one tick.
    ///
    /// # Panics
    /// If `outage` is neither zero nor shorter than `period`.
    #[track_caller]
    pub fn flap_link(&mut self, name: &str, outage: Duration, period: Duration) {
        self.set_gray_failure(self.index(name), Component::Link, outage, period);
    }

    /// Blocks the writes and syncs of a machine's disk for `outage` in every `period`, beginning
    /// now. An `outage` of zero ends that.
    ///
    /// # Panics
    /// If `outage` is neither zero nor shorter than `period`.
    #[track_caller]
    pub fn stall_disk(&mut self, name: &str, outage: Duration, period: Duration) {
        self.set_gray_failure(self.index(name), Component::Disk, outage, period);
    }

    /// Keeps a machine's process from running for `outage` in every `period`, beginning now, as a
    /// CPU quota does. With a period well below `detection_time`, such as 380 ms in every 400, its
    /// node stays Up. An `outage` of zero ends that.
    ///
    /// Computing takes no virtual time, so the process completes all work that is due whenever it
    /// runs, which is for at least one tick in each period.
    ///
    /// # Panics
    /// If `outage` is neither zero nor shorter than `period`.
    #[track_caller]
    pub fn starve(&mut self, name: &str, outage: Duration, period: Duration) {
        self.set_gray_failure(self.index(name), Component::Processor, outage, period);
    }

    #[track_caller]
    pub(crate) fn set_gray_failure(
        &mut self,
        machine: usize,
        component: Component,
        outage: Duration,
        period: Duration,
    ) {
        if outage.is_zero() {
            return self.end_gray_failures(|it| it == (machine, component));
        }
        assert!(
            outage < period,
            "the outage {outage:?} must be shorter than its period {period:?}"
        );
        // A part that is shorter than a tick could fall between two ticks every time.
        let tick = self.simulation.tick;
        let outage = outage.max(tick);
        let period = period.max(outage.saturating_add(tick));
        let fault = match component {
            Component::Link => "has a link that is down",
            Component::Disk => "has a disk that stalls",
            Component::Processor => "is starved of processor time",
        };
        self.record_action_of(
            machine,
            &format!("{fault} for {outage:?} in every {period:?}"),
        );
        let cycle = Cycle {
            start: self.now(),
            outage,
            period,
        };
        self.gray_failures.insert((machine, component), cycle);
        self.update_gray_failures();
    }

    /// Ends the selected gray failures.
    pub(crate) fn end_gray_failures(&mut self, is_selected: impl Fn((usize, Component)) -> bool) {
        let ended = self.gray_failures.extract_if(.., |it, _| is_selected(*it));
        for ((machine, component), _) in ended.collect::<Vec<_>>() {
            self.set_failing(machine, component, false);
            let recovery = match component {
                Component::Link => "has a stable link again",
                Component::Disk => "has a disk that no longer stalls",
                Component::Processor => "is no longer starved",
            };
            self.record_action_of(machine, recovery);
        }
    }

    /// Begins and ends the outages that are due.
    pub(super) fn update_gray_failures(&self) {
        for (&(machine, component), cycle) in &self.gray_failures {
            self.set_failing(machine, component, cycle.is_active(self.now()));
        }
    }

    fn set_failing(&self, machine: usize, component: Component, is_failing: bool) {
        match component {
            Component::Link => self.fabric.set_link_down(machine, is_failing),
            Component::Disk => self.machines[machine].disk().set_stalled(is_failing),
            Component::Processor => self.machines[machine].set_starved(is_failing),
        }
    }
}

//! Plan execution in the full world.
//!
//! A plan's node numbers are machine indexes. Time advances in ticks, so a step runs at the first
//! tick at or after its time. Faults differ from real ones, or from those of the core world, as
//! follows:
//! - Loss delays stream segments by 200 ms, 400 ms and so on. There is no congestion control, so
//!   throughput does not fall.
//! - A bandwidth limit treats each direction as one queue, and drops datagrams that would wait more
//!   than a second.
//! - The fault that breaks a snapshot transfer resets the connection at the write that starts a
//!   snapshot frame. That write's bytes are lost.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use headcount_cluster::Origin;

use super::network::route::Route;
use super::world::World;
use crate::shared::plan::{Fault, FaultKind};
use crate::shared::stage::{NodeProbe, Received, Stage, Traffic};

impl Stage for World {
    fn now_ms(&self) -> u64 {
        self.now().as_millis() as u64
    }

    fn clock(&self) -> Rc<dyn Fn() -> u64> {
        let fabric = Arc::clone(&self.fabric);
        Rc::new(move || fabric.now().as_millis() as u64)
    }

    fn advance_to(&mut self, at_ms: u64) {
        let end = Duration::from_millis(at_ms);
        while self.now() < end {
            self.step();
        }
    }

    fn inject(&mut self, fault: &Fault) {
        let happened = match *fault {
            Fault::Start { node } => self.boot_machine(node),
            // A plan's node counts as stopped from the start of its leave.
            Fault::Crash { node } => self.machines[node].is_started() && self.crash_machine(node),
            Fault::PowerOff { node } => {
                self.machines[node].is_started() && self.power_off_machine(node)
            }
            Fault::Leave { node } => self.start_leave(node),
            Fault::Pause { node } => {
                self.machines[node].is_started() && self.set_paused(node, true)
            }
            Fault::Resume { node } => self.set_paused(node, false),
            Fault::SetClock { node, ahead_ms } => {
                self.machines[node].set_clock(ahead_ms);
                true
            }
            Fault::Mend { from, to } => self.fabric.set_cut(from, to, false),
            Fault::Widen { from, to } => self.fabric.remove_bandwidth_limit(from, to),
            Fault::Cut { .. }
            | Fault::Lose { .. }
            | Fault::Repeat { .. }
            | Fault::Delay { .. }
            | Fault::Clog { .. }
            | Fault::Narrow { .. }
            | Fault::BreakSnapshot { .. } => {
                self.apply_network_fault(fault);
                // These faults are counted when they affect traffic.
                false
            }
        };
        if happened {
            self.fabric.count_fault(fault.kind());
        }
    }

    fn heal(&mut self) {
        self.record_action("all faults end".to_owned());
        self.end_gray_failures(|_| true);
        self.context.call_faults.take();
        self.fabric.heal();
        for index in 0..self.machines.len() {
            self.set_paused(index, false);
            self.machines[index].set_clock(0);
        }
    }

    fn probe(&self, node: usize) -> Option<NodeProbe> {
        let paused = self.fabric.is_paused(node);
        let node = self.machines[node].node()?;
        let me = node.me();
        let mut members = node.members().current();
        members.retain(|(member, _)| *member != me);
        let mut linked = node.linked();
        linked.sort();
        let ready = node
            .ready()
            .now_or_never()
            .is_some_and(|ready| ready.is_ok());
        Some(NodeProbe {
            me,
            members,
            linked,
            ready,
            paused,
            // As in the core world, whose commands also reach a replica that is not ready.
            presence: node.presence().before_ready(),
        })
    }

    fn origin(&self, node: usize) -> Option<Origin> {
        self.machines[node].node().map(|node| node.me().origin())
    }

    fn run(&mut self, node: usize, job: LocalBoxFuture<'static, ()>) -> bool {
        self.machines[node].run(job)
    }

    fn occurred(&self) -> BTreeMap<FaultKind, u64> {
        self.fabric.fault_counts()
    }

    fn traffic(&self) -> Traffic {
        self.fabric.traffic()
    }

    fn received(&self, node: usize) -> Received {
        self.fabric.received(node)
    }

    fn trace_hash(&self) -> u64 {
        self.fabric.trace(|trace| trace.hash())
    }
}

impl World {
    /// Starts all stopped machines without waiting for them. Every plan begins this way.
    pub(super) fn boot_all(&mut self) {
        for index in 0..self.machines.len() {
            self.boot_machine(index);
        }
    }

    /// Applies a network fault to one direction.
    fn apply_network_fault(&mut self, fault: &Fault) {
        let ms = |ms: u32| Duration::from_millis(u64::from(ms));
        let now = self.now();
        let fabric = &self.fabric;
        match *fault {
            Fault::Cut { from, to } => drop(fabric.set_cut(from, to, true)),
            Fault::Lose { from, to, percent } => {
                fabric.update_route(from, to, |route| route.set_loss(percent));
            }
            Fault::Repeat { from, to, percent } => {
                fabric.update_route(from, to, |route| route.set_duplication(percent));
            }
            Fault::Delay {
                from,
                to,
                min_ms,
                max_ms,
            } => {
                fabric.update_route(from, to, |route| {
                    route.set_latency(Some((ms(min_ms), ms(max_ms))));
                });
            }
            Fault::Clog {
                from,
                to,
                ms: clog_ms,
            } => {
                fabric.update_route(from, to, |route| route.clog_until(now + ms(clog_ms)));
            }
            Fault::Narrow {
                from,
                to,
                bytes_per_second,
            } => {
                fabric.update_route(from, to, |route| {
                    route.set_bandwidth(Some(bytes_per_second))
                });
            }
            Fault::BreakSnapshot { from, to } => {
                fabric.update_route(from, to, Route::break_snapshot);
            }
            Fault::Start { .. }
            | Fault::Crash { .. }
            | Fault::PowerOff { .. }
            | Fault::Leave { .. }
            | Fault::Pause { .. }
            | Fault::Resume { .. }
            | Fault::SetClock { .. }
            | Fault::Mend { .. }
            | Fault::Widen { .. } => {}
        }
        if self.simulation.firewalls_reject
            && let Fault::Cut { from, to }
            | Fault::Narrow {
                from,
                to,
                bytes_per_second: 0,
            } = *fault
        {
            fabric.reject(from, to);
        }
    }
}

//! The core world: a discrete-event simulation of the nodes' state machines.
//!
//! There are no sockets, tasks or ticks. Time jumps from event to event, so hours pass in seconds
//! and hundreds of nodes are feasible. All decisions are made by the production cluster and
//! presence cores; this module only moves bytes and time between them. It omits chitchat, which
//! `gossip` models, and the bytes of frame headers. It is deterministic: one thread, one queue, two
//! random generators, and no map whose order the seed does not fix.
//!
//! # Layout
//! - `queue`, `event`: scheduled events; `net`: the network between machines
//! - `wire`: one direction and its faults; `connection`: ordering and data in flight
//! - `pacing`: the bandwidth of machines
//! - `gossip`: the model of chitchat
//! - `machine`, `process`: hosts and the nodes on them; `shell`: drives a process's presence state
//! - `idle`: a process's idle connections
//! - `jobs`: client futures; `clock`: wall time; `trace`: the record of deliveries
//! - `stage`: executes the steps of a plan

mod clock;
mod connection;
mod event;
mod gossip;
mod idle;
mod jobs;
mod machine;
mod net;
mod pacing;
mod process;
mod queue;
mod shell;
mod stage;
#[cfg(test)]
mod tests;
mod trace;
mod wire;

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use headcount::Config;
use headcount::config::Limits;
use headcount_cluster::primitives::knobs::KnobGuard;
use headcount_cluster::{ClusterConfig, Origin};

use self::connection::Endpoint;
use self::event::{Event, PORT_CLOSED, Segment, UNKNOWN_CONNECTION};
use self::jobs::Jobs;
use self::machine::{Input, Machine};
use self::net::{Net, wire_size};
use self::process::{Process, ProcessParams, addr_of};
use crate::shared::plan::SEED_NODES;
use crate::shared::plan::{Plan, Settings};
use crate::shared::{bandwidth, entropy, knobs};

/// The close reason for the connections of a dead process.
const PROCESS_DIED: &str = "the peer closed the connection";

/// A discrete-event simulation of node cores. It is driven as a [`Stage`](crate::shared::stage::Stage).
pub struct CoreWorld {
    seed: u64,
    /// Each node's configuration.
    configs: Vec<Rc<ClusterConfig>>,
    limits: Limits,
    net: Net,
    machines: Vec<Machine>,
    jobs: Jobs,
    last_process_id: u32,
    /// Declared last, so that the nodes are dropped with the limits that they ran with.
    _knobs: Option<KnobGuard>,
}

impl CoreWorld {
    /// Creates the world for a plan and starts all of its nodes. It does not run the plan's steps.
    pub fn of(plan: &Plan) -> Self {
        let knobs = KnobGuard::set(&knobs::for_plan(plan));
        let mut world = Self {
            _knobs: Some(knobs),
            ..Self::new(plan.seed, plan.nodes, &plan.settings)
        };
        world.net.firewalls_reject = knobs::firewalls_reject(plan);
        if let Some((node, bytes_per_second)) = bandwidth::of_plan(plan) {
            world.net.bandwidths.set(node, bytes_per_second);
        }
        world
    }

    /// Creates a world and starts `nodes` nodes simultaneously.
    ///
    /// # Panics
    /// If the settings are invalid.
    pub fn new(seed: u64, nodes: usize, settings: &Settings) -> Self {
        let net = Net::new(entropy::derive(seed, u64::MAX), settings.latency_ms);
        let machines = (0..nodes).map(|_| Machine::new(net.clock())).collect();
        let configs = (0..nodes as u32)
            .map(|node| Rc::new(node_config(node, nodes, settings.config())))
            .collect();
        let limits = settings.config().presence_limits();
        let mut world = Self {
            seed,
            configs,
            limits,
            net,
            machines,
            jobs: Jobs::new(),
            last_process_id: 0,
            _knobs: None,
        };
        for node in 0..nodes as u32 {
            world.start(node);
        }
        world
    }

    /// Starts recording a line of text for each delivery.
    pub fn keep_lines(&mut self) {
        self.net.trace.record_lines();
    }

    /// Returns the lines recorded so far.
    pub fn lines(&self) -> &str {
        self.net.trace.lines()
    }

    // ---- time

    /// Processes all events up to `end`, in microseconds.
    fn run_until(&mut self, end: u64) {
        loop {
            let next = self.net.queue.next_at().map_or(end, |at| at.min(end));
            if let Some(woken_at) = self.run_timers(next) {
                self.net.set_now(woken_at.max(self.net.now));
                self.poll_woken();
                continue;
            }
            let is_due = self.net.queue.next_at().is_some_and(|at| at <= end);
            self.net.set_now(next.max(self.net.now));
            if !is_due {
                return;
            }
            if let Some(event) = self.net.queue.pop() {
                self.handle_event(event);
                self.poll_woken();
            }
        }
    }

    /// Advances the jobs' timers to `until`. If one wakes a job first, returns that time.
    fn run_timers(&mut self, until: u64) -> Option<u64> {
        if self.jobs.is_empty() || until / 1000 == self.net.now / 1000 {
            return None;
        }
        let reached_ms = self.jobs.advance_clock(until / 1000);
        self.jobs.has_woken().then_some(reached_ms * 1000)
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Segment { to, segment } => self.receive_segment(to, segment),
            Event::Throttled(end) => {
                while let Some(segment) = self.net.take_throttled(end) {
                    self.receive_segment(end.peer(), segment);
                }
            }
            Event::Pace => {
                for (to, segment) in self.net.pace() {
                    self.deliver_segment(to, segment);
                }
            }
            Event::Retransmit(end) => self.net.retransmit(end),
            Event::Datagram { from, to, message } => {
                let machine = &mut self.machines[to as usize];
                if machine.process.is_none() {
                    return;
                }
                self.net.record_datagram(from, to, &message);
                if machine.is_paused {
                    machine.buffer_input(Input::Datagram { from, message });
                } else {
                    self.handle_input(to, Input::Datagram { from, message });
                }
            }
            Event::Timer {
                node,
                process_id,
                timer,
            } => {
                let machine = &mut self.machines[node as usize];
                if machine
                    .process
                    .as_ref()
                    .is_none_or(|process| process.id() != process_id)
                {
                    return;
                }
                if machine.is_paused {
                    machine.buffer_timer(timer);
                } else {
                    self.run_turn(node, |process, net| process.handle_timer(net, timer));
                }
            }
        }
    }

    fn receive_segment(&mut self, to: Endpoint, segment: Segment) {
        if let Some(segment) = self.net.queue_for_bandwidth(to, segment) {
            self.deliver_segment(to, segment);
        }
    }

    fn deliver_segment(&mut self, to: Endpoint, segment: Segment) {
        let Some(half) = self.net.connections.half(to) else {
            return;
        };
        let (node, process_id, is_open) = (half.node, half.process_id, half.is_open);
        let machine = &mut self.machines[node as usize];
        let is_end = matches!(segment, Segment::Close(_));
        if !machine.has_power {
            if is_end {
                self.net.close_silently(to);
            }
            return;
        }
        self.net.record_segment(to, &segment);
        let running_id = machine.process.as_ref().map(|process| process.id());
        let is_known =
            is_open && (process_id == running_id || process_id.is_none()) && running_id.is_some();
        match (is_known, is_end) {
            (false, true) => self.net.close_silently(to),
            (false, false) if running_id.is_none() && matches!(segment, Segment::Hello(_)) => {
                self.net.send_reset(to, PORT_CLOSED);
            }
            (false, false) => self.net.send_reset(to, UNKNOWN_CONNECTION),
            (true, _) if machine.is_paused => machine.buffer_input(Input::Segment { to, segment }),
            (true, _) => self.handle_input(node, Input::Segment { to, segment }),
        }
    }

    fn handle_input(&mut self, node: u32, input: Input) {
        match input {
            Input::Datagram { from, message } => {
                self.run_turn(node, |process, net| {
                    process.handle_datagram(net, from, &message);
                });
            }
            Input::Segment { to, segment } => {
                self.net.release_window(to, wire_size(&segment));
                self.run_turn(node, |process, net| {
                    process.handle_segment(net, to, segment);
                });
            }
        }
    }

    /// Runs one turn of a process, including its follow-up work.
    fn run_turn(&mut self, node: u32, act: impl FnOnce(&mut Process, &mut Net)) {
        let Some(process) = &mut self.machines[node as usize].process else {
            return;
        };
        act(process, &mut self.net);
        process.run_pending(&mut self.net);
        let (exits, has_ended) = (process.take_exits(), process.has_ended());
        for origin in exits {
            self.check_exit(node, origin);
        }
        if has_ended {
            self.end_process(node);
        }
    }

    /// Fails the run if a node has reported the exit of a process that is running or paused.
    fn check_exit(&self, reporter: u32, origin: Origin) {
        let mut processes = self.machines.iter().filter_map(|it| it.process.as_ref());
        if let Some(running) = processes.find(|process| process.has_been(origin)) {
            let node = &running.me().node;
            panic!("n{reporter} has reported the exit of {node}, which is running: {self:?}");
        }
    }

    /// Polls the woken jobs, except those of paused processes.
    fn poll_woken(&mut self) {
        while self.jobs.has_woken() {
            for number in self.jobs.take_woken() {
                let Some(node) = self.jobs.node_of(number) else {
                    continue;
                };
                if self.machines[node as usize].is_paused {
                    self.machines[node as usize].buffer_job(number);
                } else {
                    self.jobs.poll(number);
                    self.run_turn(node, |_, _| {});
                }
            }
        }
    }

    // ---- processes

    /// Starts a process. Returns `false` if one is already running. As in the full world, one that is
    /// still leaving is killed.
    fn start(&mut self, node: u32) -> bool {
        let process = self.machines[node as usize].process.as_ref();
        if process.is_some_and(|it| !it.is_leaving()) {
            return false;
        }
        self.end_process(node);
        let machine = &mut self.machines[node as usize];
        machine.has_power = true;
        machine.starts += 1;
        self.last_process_id += 1;
        let params = ProcessParams {
            node,
            process_id: self.last_process_id,
            config: Rc::clone(&self.configs[node as usize]),
            limits: self.limits.clone(),
            clock: Arc::clone(&machine.clock),
            seed: entropy::derive(entropy::derive(self.seed, u64::from(node)), machine.starts),
        };
        machine.process = Some(Box::new(Process::start(params, &self.net)));
        self.run_turn(node, |_, _| {});
        true
    }

    /// Ends a process. Its machine closes its connections.
    fn end_process(&mut self, node: u32) -> bool {
        self.remove_process(node, |net, end| net.close(end, PROCESS_DIED))
    }

    /// Powers off a machine, without notifying its peers.
    fn power_off(&mut self, node: u32) -> bool {
        let was_running = self.remove_process(node, Net::close_silently);
        if was_running {
            self.machines[node as usize].has_power = false;
        }
        was_running
    }

    fn remove_process(
        &mut self,
        node: u32,
        mut disconnect: impl FnMut(&mut Net, Endpoint),
    ) -> bool {
        let machine = &mut self.machines[node as usize];
        let Some(process) = machine.process.take() else {
            return false;
        };
        machine.is_paused = false;
        machine.take_inbox();
        for end in self.net.endpoints_of(node, process.id()) {
            disconnect(&mut self.net, end);
        }
        self.jobs.cancel_all(node);
        true
    }

    fn leave(&mut self, node: u32) -> bool {
        let machine = &mut self.machines[node as usize];
        let left = machine
            .process
            .as_mut()
            .is_some_and(|process| process.leave(&mut self.net));
        self.run_turn(node, |_, _| {});
        left
    }

    fn pause(&mut self, node: u32) -> bool {
        let machine = &mut self.machines[node as usize];
        machine.process.is_some() && !std::mem::replace(&mut machine.is_paused, true)
    }

    /// Resumes a process. It reads its buffered input, and then its timers fire.
    fn resume(&mut self, node: u32) -> bool {
        let machine = &mut self.machines[node as usize];
        if !std::mem::take(&mut machine.is_paused) {
            return false;
        }
        let Some(process) = &machine.process else {
            return false;
        };
        let process_id = process.id();
        let inbox = machine.take_inbox();
        for input in inbox.input {
            let is_open = match &input {
                Input::Segment { to, .. } => self
                    .net
                    .connections
                    .half(*to)
                    .is_some_and(|half| half.is_open),
                Input::Datagram { .. } => true,
            };
            if is_open {
                self.handle_input(node, input);
            }
        }
        for timer in inbox.timers {
            self.net
                .schedule_timer(self.net.now, node, process_id, timer);
        }
        self.jobs.requeue(&inbox.jobs);
        self.poll_woken();
        true
    }
}

fn node_config(node: u32, nodes: usize, mut config: Config) -> ClusterConfig {
    config.name = Some(format!("n{node}"));
    config.listen = addr_of(node).to_string();
    config.seeds = (0..nodes.min(SEED_NODES) as u32)
        .map(|seed| addr_of(seed).to_string())
        .collect();
    config
        .cluster_config()
        .unwrap_or_else(|error| panic!("the plan's settings are invalid: {error}"))
}

impl fmt::Debug for CoreWorld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {} at {:.3} s",
            self.seed,
            self.net.now as f64 / 1e6
        )?;
        for (node, machine) in self.machines.iter().enumerate() {
            let Some(process) = &machine.process else {
                write!(f, "\n  n{node}: not running")?;
                continue;
            };
            let members = process
                .members()
                .map(|(member, state)| format!("{}={state:?}", member.node));
            let linked = process
                .linked()
                .iter()
                .map(|peer| peer.node.to_string())
                .collect::<Vec<_>>();
            write!(f, "\n  n{node}: {}", members.collect::<Vec<_>>().join(" "))?;
            write!(f, "; linked with {}", linked.join(" "))?;
            if let Some(presence) = process.presence() {
                let (digest, ready) = presence
                    .shared()
                    .read(|state, _| (state.digest(), state.ready().cloned()));
                write!(f, "; digest {digest:016x}, ready {ready:?}")?;
            }
        }
        Ok(())
    }
}

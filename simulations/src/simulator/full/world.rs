//! A running simulation: its time, nodes and faults.
//!
//! The scenario drives everything. Time advances in steps, faults are injected between steps, and a
//! wait steps until its condition holds. Waits have timeouts in virtual time. These can be
//! generous, because a wait ends as soon as its condition holds.
//!
//! Peers observe two kinds of node failure. After a [`crash`](World::crash), the machine closes the
//! dead process's connections. After [`power_off`](World::power_off), peers receive nothing at all.
//! A [`pause`](World::pause) loses no state: the process stalls while time continues, as after
//! SIGSTOP or while it is swapped out.
//!
//! A call that names an unknown machine, or requests something impossible, panics at the calling
//! line of the scenario.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use headcount::membership::{Member, MemberState, NodeId};
use headcount::node::LeaveReport;
use headcount::{ClusterPresence, Node};

use super::context::Context;
use super::diagnostics::failure::{FailedRun, with_remedy};
use super::diagnostics::timeline::EntryKind;
use super::diagnostics::trace::Trace;
use super::gray_failures::{Component, Cycle};
use super::machine::clock::VirtualTime;
use super::machine::process::Process;
use super::machine::watchdog::Watchdog;
use super::machine::{Machine, Role};
use super::network::fabric::Fabric;
use super::network::seed_name::SEED_NAME;
use super::simulation::Simulation;
use crate::shared::generator::SeededRng;
use crate::simulator::isolation::panic_message;

/// The timeout for a node to become ready, and for a command to complete.
const TIMEOUT: Duration = Duration::from_mins(1);

/// A running simulation: machines, the network between them, and virtual time.
pub struct World {
    pub(crate) simulation: Simulation,
    pub(super) time: Arc<VirtualTime>,
    pub(crate) fabric: Arc<Fabric>,
    pub(crate) context: Rc<Context>,
    /// The first servers, then the clients, the services, and the servers that were added later.
    pub(crate) machines: Vec<Machine>,
    /// One for each machine.
    pub(super) processes: Vec<Option<Process>>,
    /// Decides the order of the processes in each tick.
    pub(super) order: SeededRng,
    pub(super) gray_failures: BTreeMap<(usize, Component), Cycle>,
    /// When the supervisor restarts each server that has exited with an error.
    pub(super) restarts: BTreeMap<usize, Duration>,
    /// How many panics an actor's supervisor or a handler has caught.
    pub(super) survived_panics: usize,
    /// The cause and the message of the failure that is unwinding.
    failure: Option<(String, String)>,
}

impl World {
    pub(super) fn new(simulation: Simulation, watchdog: Arc<Watchdog>) -> Self {
        let trace = if simulation.keeps_trace {
            Trace::default()
        } else {
            Trace::hash_only()
        };
        let time = Arc::default();
        let has_player_networks = simulation.player_networks == Some(true);
        let fabric = Arc::new(Fabric::new(
            &time,
            simulation.shifted_seed(),
            trace,
            has_player_networks,
        ));
        let mut world = Self {
            context: Context::install(&fabric, watchdog, &simulation),
            order: SeededRng::new(!simulation.shifted_seed()),
            simulation,
            time,
            fabric,
            machines: Vec::new(),
            processes: Vec::new(),
            gray_failures: BTreeMap::new(),
            restarts: BTreeMap::new(),
            survived_panics: 0,
            failure: None,
        };
        world.context.seed_name.set(world.simulation.seed_name);
        for name in world.simulation.names.clone() {
            let zone = world.simulation.zones.get(&name).cloned();
            world.add_server(name, zone);
        }
        for (number, program) in world.simulation.clients.clone().into_iter().enumerate() {
            world.add_machine(format!("c{number}"), Role::Client { number, program });
        }
        for (name, program) in world.simulation.services.clone() {
            world.add_machine(name, Role::Service(program));
        }
        world.context.services.replace(world.service_indexes());
        world
    }

    /// Adds a stopped server, and returns its index.
    pub(crate) fn add_server(&mut self, name: String, zone: Option<String>) -> usize {
        let mut config = self.simulation.config.clone();
        config.zone = zone.or(config.zone);
        if self.simulation.seed_name.is_some() {
            config.seeds = vec![SEED_NAME.to_owned()];
        }
        let role = Role::Server {
            config: Box::new(config.into()),
            program: self.simulation.server_fn.clone(),
            is_supervised: self.simulation.restart_delay.is_some(),
            is_main: self.simulation.is_main,
            may_fail_to_start: self.simulation.expects_start_errors,
        };
        let index = self.add_machine(name, role);
        self.machines[index].set_has_default_seeds(self.simulation.has_default_seeds());
        self.context.servers.borrow_mut().push(index);
        index
    }

    /// The virtual time since the world started.
    pub fn now(&self) -> Duration {
        self.time.now()
    }

    /// Advances time by one tick.
    ///
    /// # Panics
    /// If a node panics or cannot start, or a server fails.
    pub fn step(&mut self) {
        self.run_processes();
    }

    /// Advances time by `span`.
    pub fn run_for(&mut self, span: Duration) {
        let end = self.now() + span;
        while self.now() < end {
            self.step();
        }
    }

    /// Advances time until `condition` holds, and returns how long that took.
    ///
    /// # Panics
    /// If the condition does not hold within `deadline`. The message includes `what` and the state
    /// of all nodes.
    #[track_caller]
    pub fn until(
        &mut self,
        what: &str,
        deadline: Duration,
        mut condition: impl FnMut(&Self) -> bool,
    ) -> Duration {
        let begin = self.now();
        while !condition(self) {
            let waited = self.since(begin);
            assert!(
                waited < deadline,
                "timed out after {deadline:?} waiting for the condition: {what}\n{self:?}"
            );
            self.step();
        }
        self.since(begin)
    }

    /// Starts all stopped services, and a tick later all stopped nodes simultaneously, and waits until
    /// each node is ready. The first call then starts the clients.
    #[track_caller]
    pub fn start_all(&mut self) {
        let started = self.service_indexes().filter(|it| self.boot_machine(*it));
        if started.count() > 0 {
            self.step();
        }
        let names: Vec<String> = self
            .machines
            .iter()
            .filter(|machine| !machine.is_started() && machine.is_server())
            .map(|machine| machine.name().to_owned())
            .collect();
        for name in &names {
            self.boot(name);
        }
        self.until("all nodes are ready", TIMEOUT, |world| {
            names.iter().all(|name| world.is_ready(name))
        });
        for index in self.client_indexes() {
            if !self.machines[index].has_ever_started() {
                self.boot_machine(index);
            }
        }
    }

    /// Makes [`Client::is_running`](super::Client::is_running) false, and waits until all clients have
    /// returned.
    ///
    /// # Panics
    /// If that takes more than a minute.
    pub fn stop_clients(&mut self) {
        self.ask_clients_to_stop();
        let deadline = self.now() + TIMEOUT;
        while !self.running_clients().is_empty() && self.now() < deadline {
            self.step();
        }
        self.check_clients_stopped(TIMEOUT);
    }

    /// Starts or restarts a stopped node, and waits until it is ready.
    #[track_caller]
    pub fn start(&mut self, name: &str) {
        self.boot(name);
        self.until(&format!("{name} is ready"), TIMEOUT, |world| {
            world.is_ready(name) || !world.machine(name).is_server()
        });
    }

    /// Starts a node without waiting until it is ready. This also powers its machine back on.
    ///
    /// # Panics
    /// If the node is already running.
    #[track_caller]
    pub fn boot(&mut self, name: &str) {
        let index = self.index(name);
        assert!(self.boot_machine(index), "{name} is already running");
    }

    /// Kills a node's process without a graceful leave. Its machine closes the process's
    /// connections and refuses new ones. Your tasks are dropped at their current await points, so
    /// their destructors run, but nothing that they send arrives.
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn crash(&mut self, name: &str) {
        let index = self.index(name);
        assert!(self.crash_machine(index), "{name} is not running");
    }

    /// Kills a node's process, restarts it immediately, and waits until it is ready.
    #[track_caller]
    pub fn restart(&mut self, name: &str) {
        self.crash(name);
        self.start(name);
    }

    /// Powers off a node's machine. Peers receive nothing more from it, and their connection
    /// attempts hang.
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn power_off(&mut self, name: &str) {
        let index = self.index(name);
        assert!(self.power_off_machine(index), "{name} is not running");
    }

    /// Pauses a node's process, like SIGSTOP, until [`resume`](Self::resume). Its connections stay
    /// open, but the process reads and writes nothing, and its timers fire late.
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn pause(&mut self, name: &str) {
        let index = self.index(name);
        assert!(self.has_process(index), "{name} is not running");
        self.set_paused(index, true);
    }

    /// Resumes a paused process.
    #[track_caller]
    pub fn resume(&mut self, name: &str) {
        let index = self.index(name);
        self.set_paused(index, false);
    }

    /// Makes a node leave gracefully, as on SIGTERM: its server is dropped, the node leaves the
    /// cluster, and the process exits. Returns once the process has exited. A server that waits for its
    /// [shutdown signal](super::Server::shutdown_signal) gets that instead, and the report is then empty.
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn leave(&mut self, name: &str) -> LeaveReport {
        self.begin_leave(name);
        let index = self.index(name);
        let machine = self.machines[index].clone();
        let timeout = TIMEOUT.saturating_add(self.simulation.shutdown_timeout);
        self.until(&format!("{name}: it has left"), timeout, |_| {
            machine.has_exited() || machine.leave_report().is_some()
        });
        if self.has_process(index) {
            self.end_process(index);
        }
        machine.leave_report().unwrap_or_default()
    }

    /// Like [`leave`](Self::leave), but returns immediately, so that several nodes can leave at once.
    /// Wait for [`is_stopped`](Self::is_stopped).
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn begin_leave(&mut self, name: &str) {
        let index = self.index(name);
        assert!(self.start_leave(index), "{name} is not running");
    }

    /// Sets a machine's wall clock ahead of the true time by this many milliseconds, or behind it
    /// when negative. Each call makes the clock jump.
    #[track_caller]
    pub fn set_clock(&mut self, name: &str, ahead_ms: i64) {
        self.record_action(format!("{name}'s clock is offset by {ahead_ms:+} ms"));
        self.machine(name).set_clock(ahead_ms);
    }

    /// Sets the capacity of a machine's disk in bytes. The default is `usize::MAX`. A node uses its
    /// disk if `data_dir` is set, to any path. A crash may lose or tear data that the node had not
    /// synced.
    #[track_caller]
    pub fn set_disk_size(&mut self, name: &str, bytes: usize) {
        self.record_action(format!("{name}'s disk has room for {bytes} bytes"));
        self.machine(name).disk().set_capacity(bytes);
    }

    /// Makes each sync of a machine's disk take this much longer. Zero ends that.
    #[track_caller]
    pub fn slow_disk(&mut self, name: &str, delay: Duration) {
        self.record_action_of(
            self.index(name),
            &format!("has a disk whose syncs take {delay:?} longer"),
        );
        self.machine(name).set_sync_delay(delay);
    }

    /// Powers off a machine, and gives it an empty disk.
    #[track_caller]
    pub fn lose_disk(&mut self, name: &str) {
        let index = self.index(name);
        self.power_off_machine(index);
        self.record_action_of(index, "loses its disk");
        self.machines[index].replace_disk();
    }

    /// Runs commands on a node, as its game server would, and advances time until they complete.
    ///
    /// # Panics
    /// If they do not complete within a minute of virtual time.
    #[track_caller]
    pub fn on<T: 'static>(
        &mut self,
        name: &str,
        commands: impl AsyncFnOnce(ClusterPresence) -> T + 'static,
    ) -> T {
        let machine = self.machine(name).clone();
        let presence = self.presence(name);
        self.run_on(&machine, "its commands complete", async move {
            commands(presence).await
        })
    }

    /// Reads from a node without advancing time, even if the node is not ready.
    ///
    /// # Panics
    /// If the commands do not complete immediately, as reads always do.
    #[track_caller]
    pub fn read<T>(&self, name: &str, commands: impl AsyncFnOnce(ClusterPresence) -> T) -> T {
        let Some(result) = commands(self.presence(name).before_ready()).now_or_never() else {
            panic!(
                "the commands on {name} did not complete immediately: use `on` instead of `read`"
            );
        };
        result
    }

    /// Returns a handle to a node.
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn node(&self, name: &str) -> Node {
        let Some(node) = self.machine(name).node() else {
            panic!("{name} is not running")
        };
        node
    }

    /// Returns a handle to a node's presence. Once the node has stopped, the handle rejects
    /// commands or cannot reach other nodes.
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn presence(&self, name: &str) -> ClusterPresence {
        let Some(presence) = self.machine(name).presence() else {
            panic!("{name} is not running")
        };
        presence
    }

    /// Whether a node is running and ready.
    #[track_caller]
    pub fn is_ready(&self, name: &str) -> bool {
        self.machine(name)
            .node()
            .is_some_and(|node| node.ready().now_or_never().is_some())
    }

    /// Whether a machine has no node that is starting, running or still leaving.
    #[track_caller]
    pub fn is_stopped(&self, name: &str) -> bool {
        !self.has_process(self.index(name)) || self.machine(name).leave_report().is_some()
    }

    /// Why the node of a machine's last process did not start. See
    /// [`Simulation::expect_start_errors`].
    #[track_caller]
    pub fn start_error(&self, name: &str) -> Option<String> {
        self.machine(name).start_error()
    }

    /// The first sentence of each line that a machine's node has logged since its last start, as the
    /// timeline shows it.
    #[track_caller]
    pub fn log(&self, name: &str) -> Vec<String> {
        self.context.timeline.borrow().node_log(self.index(name))
    }

    /// The state of `other` as seen by the node `name`, or `None` if it is Gone or unknown there.
    #[track_caller]
    pub fn state_of(&self, other: &str, name: &str) -> Option<MemberState> {
        let other = NodeId::new(other).ok()?;
        let members = self.node(name).members().current();
        members
            .into_iter()
            .find(|(member, _)| member.node == other)
            .map(|(_, state)| state)
    }

    /// The names of the running nodes.
    pub fn running(&self) -> Vec<&str> {
        self.machines
            .iter()
            .filter(|machine| machine.node().is_some())
            .map(Machine::name)
            .collect()
    }

    /// Whether the faults let two machines talk: neither is paused, and no direction is cut, limited
    /// or held back. Unlike [`state_of`](Self::state_of), it does not depend on what a node believes.
    #[track_caller]
    pub fn is_connected(&self, one: &str, other: &str) -> bool {
        let (one, other, now) = (self.index(one), self.index(other), self.now());
        [(one, other), (other, one)].into_iter().all(|(from, to)| {
            !self.fabric.is_paused(from)
                && !self.fabric.update_route(from, to, |it| it.is_impaired(now))
        })
    }

    /// Whether the cluster is quiescent: the running nodes list exactly each other, all Up, are
    /// linked, have acknowledged each other's writes, and hold the same entries.
    pub fn is_settled(&self) -> bool {
        let running = self.running();
        let is_linked = running.iter().all(|name| {
            let node = self.node(name);
            let members = node.members().current();
            members.len() == running.len()
                && members
                    .iter()
                    .all(|(member, state)| self.is_present(member, *state))
                && node.stats().cluster.links_up == running.len() - 1
        });
        is_linked && self.agree() && self.check_acks()
    }

    /// Whether all writes are acknowledged. It requests the missing acknowledgements, because they
    /// otherwise wait for gossip, and nodes that write periodically might never have all at once.
    fn check_acks(&self) -> bool {
        let mut is_acked = true;
        for node in self.running().into_iter().map(|name| self.node(name)) {
            if node.stats().presence.unconfirmed_ops > 0 {
                node.presence().shared().request_acks();
                is_acked = false;
            }
        }
        is_acked
    }

    /// Whether all running nodes hold the same entries, including hidden ones.
    pub fn agree(&self) -> bool {
        let mut digests = self
            .running()
            .into_iter()
            .map(|name| self.node(name).digest());
        let first = digests.next();
        digests.all(|digest| Some(digest) == first)
    }

    /// Waits until [`is_settled`](Self::is_settled), and returns how long that took.
    #[track_caller]
    pub fn settle(&mut self) -> Duration {
        self.until(
            "all nodes are Up, linked and converged",
            TIMEOUT,
            Self::is_settled,
        )
    }

    /// Everything that was delivered so far.
    pub fn trace(&self) -> Trace {
        self.fabric.trace(|trace| trace.clone())
    }

    #[track_caller]
    fn run_on<T: 'static>(
        &mut self,
        machine: &Machine,
        what: &str,
        job: impl Future<Output = T> + 'static,
    ) -> T {
        let output = Rc::new(Cell::new(None));
        let slot = Rc::clone(&output);
        self.complete_on(
            machine,
            what,
            Box::pin(async move { slot.set(Some(job.await)) }),
        );
        output.take().expect("the job has completed")
    }

    /// This is not generic, so that a test does not compile it again for each call.
    #[track_caller]
    fn complete_on(&mut self, machine: &Machine, what: &str, job: LocalBoxFuture<'static, ()>) {
        let is_done = Rc::new(Cell::new(false));
        let slot = Rc::clone(&is_done);
        let is_taken = machine.run(job.map(move |()| slot.set(true)));
        assert!(is_taken, "{} is not running", machine.name());
        self.until(&format!("{}: {what}", machine.name()), TIMEOUT, |_| {
            is_done.get()
        });
    }

    /// Whether a member is Up and is the incarnation that is currently running.
    fn is_present(&self, member: &Member, state: MemberState) -> bool {
        state == MemberState::Up && self.is_running(member)
    }

    /// Whether this exact incarnation is running.
    fn is_running(&self, member: &Member) -> bool {
        let machine = self
            .machines
            .iter()
            .find(|machine| machine.ip() == member.addr.ip());
        machine
            .and_then(Machine::node)
            .is_some_and(|node| node.me() == *member)
    }

    fn since(&self, begin: Duration) -> Duration {
        self.now().saturating_sub(begin)
    }

    #[track_caller]
    pub(super) fn index(&self, name: &str) -> usize {
        let found = self
            .machines
            .iter()
            .position(|machine| machine.name() == name);
        let Some(index) = found else {
            let names: Vec<&str> = self.machines.iter().map(Machine::name).collect();
            panic!(
                "there is no machine {name:?} in this world; there are {}",
                names.join(", ")
            );
        };
        index
    }

    #[track_caller]
    pub(super) fn machine(&self, name: &str) -> &Machine {
        &self.machines[self.index(name)]
    }

    pub(crate) fn client_indexes(&self) -> Range<usize> {
        let first = self.simulation.names.len();
        first..first + self.simulation.clients.len()
    }

    pub(crate) fn service_indexes(&self) -> Range<usize> {
        let first = self.client_indexes().end;
        first..first + self.simulation.services.len()
    }

    pub(crate) fn running_clients(&self) -> Vec<&str> {
        let clients = self.machines[self.client_indexes()].iter();
        clients
            .filter(|it| it.is_started())
            .map(Machine::name)
            .collect()
    }

    pub(crate) fn ask_clients_to_stop(&self) {
        self.context.are_clients_stopping.set(true);
        self.record_action("the clients are asked to finish".to_owned());
    }

    pub(crate) fn check_clients_stopped(&mut self, waited: Duration) {
        let names = self.running_clients().join(", ");
        if !names.is_empty() {
            self.fail(
                "clients",
                &format!(
                    "these clients have not returned {waited:?} after `is_running` became false: \
            {names}. They are stuck, ignore `is_running`, or read without a timeout"
                ),
            );
        }
    }

    /// Records a scenario action for the failure report.
    pub(crate) fn record_action(&self, what: String) {
        self.context.record(EntryKind::Fault, None, what);
    }

    /// Ends the run. Failures with the same `cause` count as the same when a plan is shrunk.
    pub(crate) fn fail(&mut self, cause: &str, message: &str) -> ! {
        let message = with_remedy(message);
        self.failure = Some((cause.to_owned(), message.clone()));
        panic!("{message}\n{self:?}")
    }

    /// Ends the run if a program has tried to reach the real world, even if it has ignored the error.
    pub(super) fn check_refusal(&mut self) {
        if let Some(message) = self.context.refusal.take() {
            self.fail("refusal", &message);
        }
    }

    /// Runs a function that asserts a property.
    pub(crate) fn check_property(&mut self, name: &str, check: impl FnOnce(&mut Self)) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| check(self))) {
            let (cause, message) = self.explain(&*panic);
            self.fail(
                &cause,
                &format!("the property {name:?} does not hold: {message}"),
            );
        }
    }

    /// The cause and the message of a panic that has ended the scenario.
    pub(super) fn explain(&mut self, panic: &(dyn std::any::Any + Send)) -> (String, String) {
        self.failure.take().unwrap_or_else(|| {
            let location = self
                .context
                .panics
                .take()
                .pop()
                .map_or_default(|it| it.location);
            let message = format!("{} ({location})", panic_message(panic));
            (location, message)
        })
    }

    pub(crate) fn take_failed_run(&self, cause: String, message: String) -> FailedRun {
        FailedRun {
            seed: self.simulation.seed,
            at: self.now(),
            cause,
            message,
            timeline: self.context.timeline.take(),
        }
    }

    /// Writes one line that describes a machine and its node.
    fn describe(&self, f: &mut fmt::Formatter<'_>, index: usize) -> fmt::Result {
        let machine = &self.machines[index];
        write!(f, "\n  {}: ", machine.name())?;
        let Some(node) = machine.node() else {
            return f.write_str(if machine.is_started() {
                "starting"
            } else {
                "not running"
            });
        };
        if self.fabric.is_paused(index) {
            f.write_str("paused, ")?;
        }
        f.write_str(if self.is_ready(machine.name()) {
            "ready"
        } else {
            "not ready"
        })?;
        for (member, state) in node.members().current().iter().skip(1) {
            write!(f, ", {} {state:?}", member.node)?;
            if !self.is_running(member) {
                f.write_str(" (a process that has ended)")?;
            }
        }
        let stats = node.stats();
        write!(
            f,
            "; {} links, {} keys, {} entries, digest {:016x}, {} unconfirmed operations, {} open \
             calls, {} messages dropped",
            node.linked().len(),
            stats.presence.keys,
            stats.presence.rows,
            node.digest(),
            stats.presence.unconfirmed_ops,
            stats.presence.open_calls,
            stats.presence.messages_dropped
        )
    }
}

/// Prints the whole state, for diagnosing a failed wait.
impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {} at {:.3} s",
            self.simulation.seed,
            self.now().as_secs_f64()
        )?;
        for index in self.context.servers.borrow().iter() {
            self.describe(f, *index)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Peers know such a node by a shortened form of its name.
    #[test]
    fn machines_may_have_the_long_names_of_pods() {
        let names = [
            "game-server-eu-west-1-7d9f8b6c5d-x2x9k",
            "game-server-eu-west-1-7d9f8b6c5d-p7q4z",
        ];
        Simulation::of(names).seed(1).run(|world| {
            world.start_all();
            world.settle();
            assert_eq!(world.state_of(names[1], names[0]), Some(MemberState::Up));
            assert!(
                !format!("{world:?}").contains("a process that has ended"),
                "{world:?}"
            );
        });
    }
}

//! A simulated machine, and the node, client or service that may run on it.
//!
//! The machine's address, clock and disk outlive its processes. A process consists of a complete
//! node, started by the same builder as in production, and the user's server, if any. Its
//! randomness is derived from the seed, the machine and the start count. The scenario's commands
//! also run on the machine, as a game server's would, so they are subject to its clock and
//! scheduling.

mod blocking;
pub mod clock;
mod default_seeds;
mod disk;
mod lifecycle;
pub(super) mod process;
mod provisioning;
pub(super) mod watchdog;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use headcount::node::LeaveReport;
use headcount::{ClusterPresence, Config, Node, NodeBuilder, NodeError};
use headcount_cluster::World as Outside;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::client::Client;
use super::network::SimulatedNetwork;
use super::network::fabric::Fabric;
use super::network::seed_name::SEED_NAME;
use super::server::{Program, ProgramError, Server, Signal};
use super::service::Service;
use crate::shared::entropy;
use clock::MachineClock;
use disk::Disk;

/// The port of every node.
pub const PORT: u16 = 7946;

pub(crate) const NO_NODE_STARTED: &str = "the program has started no node, so the test checks nothing. \
    Call `AnyNode::from_env` or `NodeBuilder::start` in a task of the program, and not on a thread of \
    its own.";

/// A handle to a simulated machine. Clones refer to the same machine.
#[derive(Clone)]
pub struct Machine {
    inner: Rc<Inner>,
}

/// A handle that does not keep the machine alive.
pub(super) struct WeakMachine(Weak<Inner>);

struct Inner {
    params: MachineParams,
    disk: RefCell<Disk>,
    /// Whether a process should be running. `starts` counts the processes started so far.
    should_run: Cell<bool>,
    starts: Cell<u64>,
    /// Whether its process gets no processor time in this tick.
    is_starved: Cell<bool>,
    /// Whether its seeds are the default list, which the scenario has not changed.
    has_default_seeds: Cell<bool>,
    /// Whether it has started before most machines of that list.
    is_early_seed: Cell<bool>,
    process: RefCell<Option<RunningNode>>,
    /// The node, until the program asks to start one.
    unclaimed_node: RefCell<Option<Node>>,
    signal: RefCell<watch::Sender<Signal>>,
    ending: RefCell<Ending>,
}

/// How the current process ends.
#[derive(Default)]
struct Ending {
    /// The kind of a failure, and its message.
    failure: Option<(&'static str, String)>,
    /// How long it has run since its server received the shutdown signal.
    since_signal: Option<Duration>,
    leave_report: Option<LeaveReport>,
    /// Why the node did not start, if the simulation expects that.
    start_error: Option<String>,
    has_exited: bool,
    /// What a program has returned, if a supervisor then restarts it.
    outcome: Option<Result<(), String>>,
}

/// What a machine runs.
pub(crate) enum Role {
    Server {
        config: Box<RefCell<Config>>,
        program: Option<Program<Server>>,
        /// Whether an error of the program ends only its process.
        is_supervised: bool,
        /// See [`Simulation::main`](crate::Simulation::main).
        is_main: bool,
        /// See [`Simulation::expect_start_errors`](crate::Simulation::expect_start_errors).
        may_fail_to_start: bool,
    },
    Service(Program<Service>),
    Client {
        number: usize,
        program: Program<Client>,
    },
}

/// A node that has started.
struct RunningNode {
    node: Node,
    /// The user's server, while it runs.
    server: Option<AbortHandle>,
    jobs: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
}

/// The settings and shared resources that a world gives to a machine.
pub(crate) struct MachineParams {
    pub(crate) name: String,
    pub(crate) index: usize,
    pub(crate) seed: u64,
    pub(crate) role: Role,
    pub(crate) fabric: Arc<Fabric>,
    pub(crate) clock: Arc<MachineClock>,
}

/// The address of the machine with this index.
pub(crate) fn ip(index: usize) -> IpAddr {
    let [.., high, low] = (index as u32 + 1).to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 0, high, low))
}

/// The address of the node on the machine with this index.
pub(crate) fn node_address(index: usize) -> String {
    SocketAddr::new(ip(index), PORT).to_string()
}

impl MachineParams {
    fn empty_disk(&self) -> Disk {
        Disk::new(entropy::derive(!self.seed, self.index as u64))
    }
}

impl WeakMachine {
    pub(super) fn upgrade(&self) -> Option<Machine> {
        self.0.upgrade().map(|inner| Machine { inner })
    }
}

impl Machine {
    pub(crate) fn new(params: MachineParams) -> Self {
        let inner = Inner {
            disk: RefCell::new(params.empty_disk()),
            params,
            should_run: Cell::new(false),
            starts: Cell::new(0),
            is_starved: Cell::new(false),
            has_default_seeds: Cell::new(false),
            is_early_seed: Cell::new(false),
            process: RefCell::new(None),
            unclaimed_node: RefCell::new(None),
            signal: RefCell::new(watch::Sender::new(Signal::Unhandled)),
            ending: RefCell::default(),
        };
        Self {
            inner: Rc::new(inner),
        }
    }

    fn downgrade(&self) -> WeakMachine {
        WeakMachine(Rc::downgrade(&self.inner))
    }

    /// The name of the machine and its node.
    pub fn name(&self) -> &str {
        &self.inner.params.name
    }

    /// The machine's IP address.
    pub fn ip(&self) -> IpAddr {
        ip(self.inner.params.index)
    }

    /// Whether a process was started here, and has neither left nor been killed.
    pub fn is_started(&self) -> bool {
        self.inner.should_run.get()
    }

    /// The node, once it is listening.
    pub fn node(&self) -> Option<Node> {
        self.inner
            .process
            .borrow()
            .as_ref()
            .map(|process| process.node.clone())
    }

    /// A handle to the node's presence, once it is listening.
    pub(crate) fn presence(&self) -> Option<ClusterPresence> {
        self.inner
            .process
            .borrow()
            .as_ref()
            .map(|process| process.node.presence())
    }

    /// Gives the node to a program that asks to start one with these settings.
    pub(super) fn claim_node(&self, settings: &Config) -> Result<Node, String> {
        let name = self.name();
        let Role::Server { config, .. } = &self.inner.params.role else {
            return Err(format!(
                "{name} has tried to start a node, but clients and services have none. Reach a server \
                 through `headcount_simulations::net`"
            ));
        };
        let missing = headcount::simulation::missing_settings(settings, &config.borrow());
        if !missing.is_empty() {
            return Err(format!(
                "the program on {name} starts its node with settings that the simulated node does not \
                 have: {}. Set them with `Simulation::configure` too",
                missing.join(", ")
            ));
        }
        self.inner.unclaimed_node.take().ok_or_else(|| {
            format!(
                "the program on {name} has tried to start a second node, but a simulated process has \
                 one. Clone the first, or add machines with `Simulation::nodes`"
            )
        })
    }

    /// The shutdown signal of the current process.
    pub(crate) fn signal(&self) -> watch::Sender<Signal> {
        self.inner.signal.borrow().clone()
    }

    /// How many processes it has started.
    #[cfg(feature = "script")]
    pub(crate) fn starts(&self) -> u64 {
        self.inner.starts.get()
    }

    fn is_main(&self) -> bool {
        matches!(self.inner.params.role, Role::Server { is_main: true, .. })
    }

    pub(crate) fn is_client(&self) -> bool {
        matches!(self.inner.params.role, Role::Client { .. })
    }

    pub(crate) fn is_server(&self) -> bool {
        matches!(self.inner.params.role, Role::Server { .. })
    }

    pub(crate) fn has_ever_started(&self) -> bool {
        self.inner.starts.get() > 0
    }

    pub(crate) fn zone(&self) -> Option<String> {
        match &self.inner.params.role {
            Role::Server { config, .. } => config.borrow().zone.clone(),
            Role::Client { .. } | Role::Service(_) => None,
        }
    }

    /// Changes the seed nodes of later processes, unless they use the seed name, which follows deploys.
    pub(crate) fn set_seeds(&self, seeds: Vec<String>) {
        if let Role::Server { config, .. } = &self.inner.params.role
            && config.borrow().seeds != [SEED_NAME]
        {
            config.borrow_mut().seeds = seeds;
            self.set_has_default_seeds(false);
        }
    }

    pub(super) fn set_has_default_seeds(&self, is_default: bool) {
        self.inner.has_default_seeds.set(is_default);
    }

    pub(super) fn disk(&self) -> Disk {
        self.inner.disk.borrow().clone()
    }

    pub(super) fn replace_disk(&self) {
        self.inner.disk.replace(self.inner.params.empty_disk());
    }

    pub(crate) fn set_free_space(&self, bytes: usize) {
        let disk = self.disk();
        disk.set_capacity(disk.used_bytes().saturating_add(bytes));
    }

    pub(crate) fn set_sync_delay(&self, delay: Duration) {
        self.disk().set_sync_delay(delay);
    }

    pub(super) fn is_starved(&self) -> bool {
        self.inner.is_starved.get()
    }

    pub(super) fn set_starved(&self, is_starved: bool) {
        self.inner.is_starved.set(is_starved);
    }

    pub(super) fn clock(&self) -> &Arc<MachineClock> {
        &self.inner.params.clock
    }

    pub(crate) fn set_clock(&self, ahead_ms: i64) {
        self.inner.params.clock.set_skew_ms(ahead_ms);
    }

    /// Takes the kind and the message of a failure, if there has been one since the last call.
    pub(super) fn take_failure(&self) -> Option<(&'static str, String)> {
        self.inner.ending.borrow_mut().failure.take()
    }

    /// Takes the result with which a program has exited, if a supervisor restarts it.
    pub(super) fn take_outcome(&self) -> Option<Result<(), String>> {
        self.inner.ending.borrow_mut().outcome.take()
    }

    pub(super) fn leave_report(&self) -> Option<LeaveReport> {
        self.inner.ending.borrow().leave_report.clone()
    }

    pub(super) fn start_error(&self) -> Option<String> {
        self.inner.ending.borrow().start_error.clone()
    }

    pub(super) fn has_exited(&self) -> bool {
        self.inner.ending.borrow().has_exited
    }

    /// Adds to the time since the shutdown signal and returns it, or zero without a signal.
    pub(super) fn count_shutdown_time(&self, elapsed: Duration) -> Duration {
        let since_signal = &mut self.inner.ending.borrow_mut().since_signal;
        *since_signal = since_signal.map(|it| it + elapsed);
        since_signal.unwrap_or_default()
    }

    /// Prepares for a new process, and returns its random seed.
    pub(super) fn request_start(&self) -> u64 {
        self.inner.should_run.set(true);
        self.inner.starts.update(|count| count + 1);
        self.inner.ending.take();
        (self.inner.signal).replace(watch::Sender::new(Signal::Unhandled));
        self.process_seed()
    }

    fn process_seed(&self) -> u64 {
        let MachineParams { seed, index, .. } = self.inner.params;
        entropy::derive(entropy::derive(seed, index as u64), self.inner.starts.get())
    }

    /// Marks the process as stopped.
    pub(super) fn clear_process(&self) {
        self.inner.should_run.set(false);
        self.inner.process.take();
        self.inner.unclaimed_node.take();
    }

    /// Runs `job` in the process. Returns `false` if no node is listening.
    pub(crate) fn run(&self, job: impl Future<Output = ()> + 'static) -> bool {
        let process = self.inner.process.borrow();
        process
            .as_ref()
            .is_some_and(|process| process.jobs.send(Box::pin(job)).is_ok())
    }

    /// Sends the shutdown signal to a server that handles it. Any other is dropped, and its node leaves,
    /// unless it is a whole program, which is killed. The process accepts no more jobs. Returns `false` if no node is listening.
    pub(super) fn terminate(&self) -> bool {
        let Some(RunningNode { node, server, jobs }) = self.inner.process.take() else {
            return false;
        };
        self.inner.should_run.set(false);
        let is_awaited = self.signal().send_replace(Signal::Sent) == Signal::Awaited;
        if is_awaited && server.as_ref().is_some_and(|it| !it.is_finished()) {
            self.inner.ending.borrow_mut().since_signal = Some(Duration::ZERO);
            return true;
        }
        if self.is_main() {
            self.inner.ending.borrow_mut().has_exited = true;
            return true;
        }
        // The clients of a plan still expect the replies of the stopped node.
        let exits = server.inspect(AbortHandle::abort).is_some();
        let machine = self.clone();
        let leave = async move {
            let report = node.leave().await;
            let mut ending = machine.inner.ending.borrow_mut();
            (ending.leave_report, ending.has_exited) = (Some(report), exits);
        };
        jobs.send(Box::pin(leave)).is_ok()
    }

    /// The main task of a process.
    pub(super) async fn main(self) {
        match &self.inner.params.role {
            Role::Server {
                config, program, ..
            } => {
                let config = config.borrow().clone();
                self.serve(config, program.clone()).await;
            }
            Role::Service(program) => {
                let service = Service {
                    name: self.name().to_owned(),
                    start: self.inner.starts.get(),
                };
                if let Err(error) = program.run(service).await {
                    self.fail(
                        "service",
                        format!("the service {} failed: {error}", self.name()),
                    );
                }
            }
            Role::Client { number, program } => {
                let client = Client {
                    name: self.name().to_owned(),
                    index: *number,
                    start: self.inner.starts.get(),
                    seed: self.process_seed(),
                    picks: 0.into(),
                };
                if let Err(error) = program.run(client).await {
                    self.fail(
                        "client",
                        format!("the client {} failed: {error}", self.name()),
                    );
                }
                self.inner.ending.borrow_mut().has_exited = true;
            }
        }
    }

    async fn serve(&self, mut config: Config, program: Option<Program<Server>>) {
        let MachineParams {
            name,
            index,
            fabric,
            clock,
            ..
        } = &self.inner.params;
        config.name.get_or_insert_with(|| name.clone());
        config.listen = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)).to_string();
        config.advertise = Some(node_address(*index));
        if self.inner.has_default_seeds.get() {
            config.seeds = self.default_seeds(config.seeds.len());
        }
        let environment = Outside {
            network: Arc::new(SimulatedNetwork::new(*index, self.ip(), fabric)),
            clock: Arc::clone(clock) as _,
            rng_seed: self.process_seed(),
        };
        let node = match NodeBuilder::from(config)
            .start_with(environment, Some(Box::new(self.disk())))
            .await
        {
            Ok(node) => node,
            Err(error) => return self.fail_to_start(&error),
        };
        let (jobs, mut queued) = mpsc::unbounded_channel();
        let server = program.map(|program| {
            self.inner.unclaimed_node.replace(Some(node.clone()));
            let server = Server {
                name: name.clone(),
                start: self.inner.starts.get(),
                node: node.clone(),
                clock: Arc::clone(clock),
                fabric: Arc::clone(fabric),
                signal: self.signal(),
            };
            tokio::task::spawn_local(self.clone().run_server(program, server)).abort_handle()
        });
        *self.inner.process.borrow_mut() = Some(RunningNode { node, server, jobs });
        while let Some(job) = queued.recv().await {
            tokio::task::spawn_local(job);
        }
    }

    async fn run_server(self, program: Program<Server>, server: Server) {
        let node = server.node.clone();
        let is_supervised = matches!(
            self.inner.params.role,
            Role::Server {
                is_supervised: true,
                ..
            }
        );
        match program.run(server).await {
            Ok(()) => {}
            Err(ProgramError::Returned(error)) if is_supervised => {
                let mut ending = self.inner.ending.borrow_mut();
                (ending.outcome, ending.has_exited) = (Some(Err(error)), true);
                return;
            }
            Err(error) => {
                return self.fail(
                    "server",
                    format!("the server of {} failed: {error}", self.name()),
                );
            }
        }
        let is_exiting = self.inner.ending.borrow().since_signal.is_some();
        if is_exiting
            && timeout(Duration::from_millis(1), node.stopped())
                .await
                .is_err()
        {
            let message = format!(
                "the server of {} has returned after its shutdown signal, but its node has not left, so \
                 each deploy is a crash. Call `node.leave().await` first",
                self.name()
            );
            return self.fail("leave", message);
        }
        if self.is_main() && self.inner.unclaimed_node.borrow().is_some() {
            return self.fail("start", NO_NODE_STARTED.to_owned());
        }
        let mut ending = self.inner.ending.borrow_mut();
        ending.has_exited = ending.since_signal.take().is_some();
        if self.is_main() && !ending.has_exited {
            (ending.outcome, ending.has_exited) = (Some(Ok(())), true);
        }
    }

    fn fail_to_start(&self, error: &NodeError) {
        let Role::Server {
            may_fail_to_start: true,
            ..
        } = self.inner.params.role
        else {
            return self.fail("start", format!("{} did not start: {error}", self.name()));
        };
        let mut ending = self.inner.ending.borrow_mut();
        ending.start_error = Some(error.to_string());
        (ending.outcome, ending.has_exited) = (Some(Err(error.to_string())), true);
    }

    fn fail(&self, kind: &'static str, message: String) {
        self.inner.ending.borrow_mut().failure = Some((kind, message));
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine")
            .field("name", &self.name())
            .field("ip", &self.ip())
            .finish_non_exhaustive()
    }
}

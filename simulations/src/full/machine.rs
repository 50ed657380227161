//! A simulated machine, and the node that may run on it.
//!
//! The machine's address, clock and disk outlive its processes. A process consists of a complete
//! node, started by the same builder as in production, and the user's server, if any. Its
//! randomness is derived from the seed, the machine and the start count. The scenario's commands
//! also run on the machine, as a game server's would, so they are subject to its clock and
//! scheduling.
//!
//! A process's local tasks share a task set, which is not polled while the process is paused. Time
//! continues, so its timers fire late afterwards. Tasks from `tokio::spawn` are outside that set.
//! The only such task in headcount is gossip, which stalls during a pause anyway because its socket
//! does. Your own server should use `spawn_local`.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::{Future, poll_fn};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::ready;

use futures::future::LocalBoxFuture;
use headcount::{ClusterPresence, Config, Node};
use headcount_cluster::World as Outside;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, LocalSet};

use super::clock::MachineClock;
use super::disk::Disk;
use super::fabric::Fabric;
use super::network::SimulatedNetwork;
use super::server::{Server, ServerFn};
use crate::entropy;

/// The port of every node.
pub const PORT: u16 = 7946;

/// A handle to a simulated machine. Clones refer to the same machine.
#[derive(Clone)]
pub struct Machine {
    inner: Rc<Inner>,
}

struct Inner {
    params: MachineParams,
    disk: Disk,
    /// Whether a process should be running. `starts` counts the processes started so far.
    should_run: Cell<bool>,
    starts: Cell<u64>,
    process: RefCell<Option<Process>>,
    /// The error or panic of the user's server.
    failure: RefCell<Option<String>>,
}

/// A node that has started.
struct Process {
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
    pub(crate) config: Config,
    pub(crate) server_fn: Option<ServerFn>,
    pub(crate) fabric: Arc<Fabric>,
    pub(crate) clock: Arc<MachineClock>,
}

/// The address of the machine with this index.
pub(crate) fn ip(index: usize) -> IpAddr {
    let [.., high, low] = (index as u32 + 1).to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 0, high, low))
}

impl Machine {
    pub(crate) fn new(mut params: MachineParams) -> Self {
        params.config.name = Some(params.name.clone());
        params.config.listen = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)).to_string();
        params.config.advertise = Some(SocketAddr::new(ip(params.index), PORT).to_string());
        let inner = Inner {
            disk: Disk::new(entropy::derive(!params.seed, params.index as u64)),
            params,
            should_run: Cell::new(false),
            starts: Cell::new(0),
            process: RefCell::new(None),
            failure: RefCell::new(None),
        };
        Self {
            inner: Rc::new(inner),
        }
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

    pub(super) fn disk(&self) -> &Disk {
        &self.inner.disk
    }

    pub(crate) fn set_clock(&self, ahead_ms: i64) {
        self.inner.params.clock.set_skew_ms(ahead_ms);
    }

    /// Takes the server's failure, if there has been one since the last call.
    pub(crate) fn take_failure(&self) -> Option<String> {
        self.inner.failure.take()
    }

    /// Makes the machine's next boot start a process.
    pub(crate) fn request_start(&self) {
        self.inner.should_run.set(true);
        self.inner.starts.set(self.inner.starts.get() + 1);
    }

    /// Marks the process as stopped.
    pub(crate) fn clear_process(&self) {
        drop(self.take_node());
    }

    /// Runs `job` in the process. Returns `false` if no node is listening.
    pub(crate) fn run(&self, job: impl Future<Output = ()> + 'static) -> bool {
        let process = self.inner.process.borrow();
        process
            .as_ref()
            .is_some_and(|process| process.jobs.send(Box::pin(job)).is_ok())
    }

    /// Cancels the user's server, as `main` would on a shutdown signal. Its state is dropped and no
    /// result is reported.
    pub(crate) fn abort_server(&self) {
        if let Some(server) = self
            .inner
            .process
            .borrow()
            .as_ref()
            .and_then(|process| process.server.as_ref())
        {
            server.abort();
        }
    }

    /// Takes the node out of the process. The process accepts no more jobs, but its existing jobs
    /// continue.
    pub(crate) fn take_node(&self) -> Option<Node> {
        self.inner.should_run.set(false);
        self.inner.process.take().map(|process| process.node)
    }

    /// Runs the machine after a boot: either its process, or only a kernel that refuses
    /// connections.
    pub(crate) async fn boot(self) -> turmoil::Result {
        if !self.inner.should_run.get() {
            return std::future::pending().await;
        }
        let tasks = new_task_set();
        let mut process = pin!(tasks.run_until(async {
            self.serve().await?;
            std::future::pending().await
        }));
        let MachineParams { fabric, index, .. } = &self.inner.params;
        poll_fn(|context| {
            ready!(fabric.poll_unpaused(*index, context));
            process.as_mut().poll(context)
        })
        .await
    }

    async fn serve(&self) -> turmoil::Result {
        let MachineParams {
            name,
            index,
            seed,
            config,
            server_fn,
            fabric,
            clock,
        } = &self.inner.params;
        let start = self.inner.starts.get();
        let environment = Outside {
            network: Arc::new(SimulatedNetwork::new(*index, self.ip(), fabric)),
            clock: Arc::clone(clock) as _,
            rng_seed: entropy::derive(entropy::derive(*seed, *index as u64), start),
        };
        let node = Node::builder(name)
            .config(config.clone())
            .start_with(environment, Some(Box::new(self.disk().clone())))
            .await;
        let node = node.map_err(|error| format!("{name} did not start: {error}"))?;
        let (jobs, mut queued) = mpsc::unbounded_channel();
        let server = server_fn.clone().map(|server_fn| {
            let (fabric, clock) = (Arc::clone(fabric), Arc::clone(clock));
            let server = Server {
                name: name.clone(),
                start,
                node: node.clone(),
                clock,
                fabric,
            };
            let machine = self.clone();
            let running = tokio::task::spawn_local(async move {
                let failure = server_fn.run(server).await;
                machine.inner.failure.replace(failure);
            });
            running.abort_handle()
        });
        *self.inner.process.borrow_mut() = Some(Process { node, server, jobs });
        while let Some(job) = queued.recv().await {
            tokio::task::spawn_local(job);
        }
        Ok(())
    }
}

/// Creates the task set for one process, configured so that a task's panic is not ignored.
fn new_task_set() -> LocalSet {
    #[allow(unused_mut)]
    let mut tasks = LocalSet::new();
    #[cfg(tokio_unstable)]
    tasks.unhandled_panic(tokio::runtime::UnhandledPanic::ShutdownRuntime);
    tasks
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine")
            .field("name", &self.name())
            .field("ip", &self.ip())
            .finish_non_exhaustive()
    }
}

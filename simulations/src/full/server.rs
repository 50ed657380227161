//! Running your own game server in a simulation, through the [`Server`] handle.
//!
//! The server is a function that takes a [`Server`]. It runs in each new process on its machine,
//! once the node is listening, and ends with the process. It must depend only on its [`Server`] and
//! on virtual time, or the same seed produces different runs.
//! [`Simulation::run_twice`](super::Simulation::run_twice) detects that.

use std::error::Error;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use headcount::{ClusterPresence, Node};
use headcount_cluster::{WallClock, WallMs};

use super::clock::MachineClock;
use super::fabric::Fabric;

/// The result of a server. After `Ok` its node keeps running; an error fails the simulation.
pub type ServerResult = Result<(), Box<dyn Error>>;

/// A type-erased server function.
#[derive(Clone)]
pub(crate) struct ServerFn(
    Arc<dyn Fn(Server) -> LocalBoxFuture<'static, ServerResult> + Send + Sync>,
);

impl ServerFn {
    pub(crate) fn new<F>(server_fn: impl Fn(Server) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ServerResult> + 'static,
    {
        Self(Arc::new(move |server| server_fn(server).boxed_local()))
    }

    /// Runs the server, and returns its error or panic message, if any.
    pub(crate) async fn run(&self, server: Server) -> Option<String> {
        match AssertUnwindSafe((self.0)(server)).catch_unwind().await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(panic) => {
                let message = panic
                    .downcast_ref::<&str>()
                    .map(|message| (*message).to_owned());
                let message = message.or_else(|| panic.downcast_ref::<String>().cloned());
                Some(format!(
                    "it panicked: {}",
                    message.as_deref().unwrap_or("(no message)")
                ))
            }
        }
    }
}

impl fmt::Debug for ServerFn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Program")
    }
}

/// A simulated server's access to its node and clocks.
#[derive(Debug)]
pub struct Server {
    pub(crate) name: String,
    pub(crate) start: u64,
    pub(crate) node: Node,
    pub(crate) clock: Arc<MachineClock>,
    pub(crate) fabric: Arc<Fabric>,
}

impl Server {
    /// Connects to the node's Redis protocol server, as a client on the same machine would. Returns
    /// `None` if the node is leaving, or if its settings have neither `resp.listen` nor primary mode.
    #[cfg(feature = "resp")]
    pub fn redis_connection(&self) -> Option<tokio::io::DuplexStream> {
        self.node.connect_simulated_resp()
    }

    /// The name of the node and its machine.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How many times this machine has started a process, including this one.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The node. It is listening, but may not be ready yet.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// A handle to the node's presence.
    pub fn presence(&self) -> ClusterPresence {
        self.node.presence()
    }

    /// The virtual time since the world started. A server must measure time only with this and
    /// `tokio::time`.
    pub fn now(&self) -> Duration {
        self.fabric.now()
    }

    /// The machine's wall-clock time, which the scenario may have skewed.
    pub fn wall_time(&self) -> WallMs {
        self.clock.now()
    }
}

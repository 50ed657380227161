//! Running your own game server in a simulation, through the [`Server`] handle.
//!
//! The server is a function that takes a [`Server`]. It runs in each new process on its machine,
//! once the node is listening, and ends with the process. It must depend only on its [`Server`] and
//! on virtual time, or the same seed produces different runs.
//! [`Simulation::run_twice`](super::Simulation::run_twice) detects that.

use std::any::Any;
use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use headcount::{ClusterPresence, Node};
use headcount_cluster::{WallClock, WallMs};
use tokio::sync::watch;

use super::machine::clock::MachineClock;
use super::network::fabric::Fabric;
use crate::simulator::isolation::panic_message;

/// The result of a server. After `Ok` its node keeps running; an error fails the simulation, unless
/// it [restarts the server](super::Simulation::restart_on_error).
pub type ServerResult = Result<(), Box<dyn Error>>;

/// What a program's [`main`](super::Simulation::main) can return.
pub trait MainResult {
    /// An error if the program has failed.
    fn into_result(self) -> ServerResult;
}

impl MainResult for () {
    fn into_result(self) -> ServerResult {
        Ok(())
    }
}

impl MainResult for ExitCode {
    fn into_result(self) -> ServerResult {
        if self == Self::SUCCESS {
            return Ok(());
        }
        Err(format!("it returned {self:?}").into())
    }
}

/// The bound is that of a real `main`, because `Box<dyn Error + Send + Sync>` does not convert to
/// `Box<dyn Error>`.
impl<T: MainResult, E: fmt::Debug + 'static> MainResult for Result<T, E> {
    fn into_result(self) -> ServerResult {
        self.map_err(|error| message_of(&error))?.into_result()
    }
}

/// The `Display` form of the usual error types, and the `Debug` form of any other.
fn message_of(error: &(impl fmt::Debug + 'static)) -> String {
    fn display<T: fmt::Display + 'static>(error: &dyn Any) -> Option<String> {
        error.downcast_ref().map(T::to_string)
    }
    let forms = [
        display::<Box<dyn Error>>,
        display::<Box<dyn Error + Send + Sync>>,
        display::<String>,
        display::<&str>,
        display::<io::Error>,
        display::<headcount::Error>,
        display::<headcount::NodeError>,
    ];
    (forms.iter().find_map(|form| form(error))).unwrap_or_else(|| format!("{error:?}"))
}

/// The type-erased main function of a server, a client or a service, which takes a handle.
pub(crate) struct Program<H>(Arc<dyn Fn(H) -> LocalBoxFuture<'static, ServerResult> + Send + Sync>);

/// How a program has failed, with the message.
pub(crate) enum ProgramError {
    Returned(String),
    Panicked(String),
}

impl fmt::Display for ProgramError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Returned(message) => f.write_str(message),
            Self::Panicked(message) => write!(f, "it panicked: {message}"),
        }
    }
}

impl<H> Program<H> {
    pub(crate) fn new<F>(main: impl Fn(H) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ServerResult> + 'static,
    {
        Self(Arc::new(move |handle| main(handle).boxed_local()))
    }

    pub(crate) async fn run(&self, handle: H) -> Result<(), ProgramError> {
        match AssertUnwindSafe((self.0)(handle)).catch_unwind().await {
            Ok(outcome) => outcome.map_err(|error| ProgramError::Returned(error.to_string())),
            Err(panic) => Err(ProgramError::Panicked(panic_message(&*panic))),
        }
    }
}

impl<H> Clone for Program<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<H> fmt::Debug for Program<H> {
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
    pub(crate) signal: watch::Sender<Signal>,
}

/// The state of a process's shutdown signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signal {
    Unhandled,
    Awaited,
    Sent,
}

impl Signal {
    /// Marks the signal as handled at once, and returns the wait for it.
    pub(crate) fn handle(signal: &watch::Sender<Self>) -> impl Future<Output = ()> + Send + use<> {
        signal.send_modify(|state| *state = Self::Awaited.max(*state));
        let signal = signal.clone();
        async move { drop(signal.subscribe().wait_for(|it| *it == Self::Sent).await) }
    }
}

impl Server {
    /// Connects to the node's Redis protocol server, as a client on the same machine would. Returns
    /// `None` if the node is leaving, or if it is in local mode and has no `resp.listen`.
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

    /// Waits until the process is asked to stop, as by SIGTERM.
    ///
    /// Once this has been polled, a graceful stop no longer drops the server. It must then call
    /// [`Node::leave`] itself, and return within the [timeout](super::Simulation::shutdown_timeout), which
    /// ends its process.
    pub fn shutdown_signal(&self) -> impl Future<Output = ()> + Send + use<> {
        let signal = self.signal.clone();
        async move { Signal::handle(&signal).await }
    }

    /// The virtual time since the world started.
    pub fn now(&self) -> Duration {
        self.fabric.now()
    }

    /// The machine's wall-clock time, which the scenario may have skewed.
    pub fn wall_time(&self) -> WallMs {
        self.clock.now()
    }
}

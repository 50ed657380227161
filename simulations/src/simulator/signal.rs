//! Simulated shutdown signals, with the names and methods of `tokio::signal`.
//!
//! A graceful stop, as in a deploy, raises all of them. The program must then leave with its node, and
//! return within the [timeout](crate::Simulation::shutdown_timeout). One conditional import switches a
//! program over:
//!
//! ```
//! #[cfg(test)]
//! use headcount_simulations::signal;
//! #[cfg(not(test))]
//! use tokio::signal;
//!
//! async fn serve_until_stopped(node: headcount::AnyNode) -> Result<(), Box<dyn std::error::Error>> {
//!     signal::ctrl_c().await?;
//!     Ok(node.leave().await?)
//! }
//! ```

use std::io;

use crate::simulator::full::context;
use crate::simulator::full::server::Signal;

/// Waits until the process is asked to stop. In production, Kubernetes and systemd send
/// [SIGTERM](unix::SignalKind::terminate) instead, so handle that too.
///
/// # Errors
/// Outside a simulated server.
pub async fn ctrl_c() -> io::Result<()> {
    handle()?.await;
    Ok(())
}

fn handle() -> io::Result<impl Future<Output = ()> + Send> {
    let machine = context::current().and_then(|it| it.running_machine());
    let server = machine.filter(super::full::machine::Machine::is_server);
    let message =
        "simulated signals work only in a server of a simulation; elsewhere use tokio::signal";
    let server = server.ok_or_else(|| io::Error::other(message))?;
    Ok(Signal::handle(&server.signal()))
}

/// The signals of Unix. They exist on every platform.
pub mod unix {
    use std::{fmt, io};

    use futures::future::BoxFuture;

    /// A kind of signal.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
    pub struct SignalKind {
        asks_to_stop: bool,
    }

    impl SignalKind {
        /// SIGTERM.
        pub const fn terminate() -> Self {
            Self { asks_to_stop: true }
        }

        /// SIGINT.
        pub const fn interrupt() -> Self {
            Self::terminate()
        }

        /// SIGHUP, which a simulation never sends.
        pub const fn hangup() -> Self {
            Self {
                asks_to_stop: false,
            }
        }
    }

    /// The handler of a signal.
    pub struct Signal {
        /// `None` if the signal will not be sent, or not again.
        sent: Option<BoxFuture<'static, ()>>,
    }

    /// Handles a signal from now on.
    ///
    /// # Errors
    /// Outside a simulated server.
    pub fn signal(kind: SignalKind) -> io::Result<Signal> {
        let sent = kind.asks_to_stop.then(super::handle).transpose()?;
        Ok(Signal {
            sent: sent.map(futures::FutureExt::boxed),
        })
    }

    impl Signal {
        /// Waits for the signal, which a process gets at most once. Cancel safe.
        pub async fn recv(&mut self) -> Option<()> {
            match &mut self.sent {
                Some(sent) => sent.await,
                None => std::future::pending().await,
            }
            self.sent.take().map(drop)
        }
    }

    impl fmt::Debug for Signal {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.debug_struct("Signal").finish_non_exhaustive()
        }
    }
}

//! Signal handling: SIGINT (Ctrl-C) and SIGTERM request a graceful leave, and SIGHUP reloads the
//! TLS certificate and the users. On Windows, the console's events request the leave.
//!
//! Once a [`Signals`] exists, SIGINT and SIGTERM no longer terminate the process. The caller
//! decides how to handle both the first signal and a repeated one.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures::FutureExt as _;

/// Signals within this interval count as one request, because a supervisor may signal the process
/// and then its group.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// The signals that request a shutdown.
#[derive(Debug)]
pub(crate) struct Signals {
    #[cfg(unix)]
    interrupt: tokio::signal::unix::Signal,
    #[cfg(unix)]
    terminate: tokio::signal::unix::Signal,
    #[cfg(windows)]
    ctrl_c: tokio::signal::windows::CtrlC,
    #[cfg(windows)]
    ctrl_break: tokio::signal::windows::CtrlBreak,
    #[cfg(windows)]
    close: tokio::signal::windows::CtrlClose,
    #[cfg(windows)]
    shutdown: tokio::signal::windows::CtrlShutdown,
}

#[cfg(unix)]
impl Signals {
    /// Installs the signal handlers.
    pub(crate) fn new() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// Waits for the next signal and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// After a close or a shutdown, tokio's handler blocks, so that the node can leave until Windows ends
/// the process. A logoff is not handled, because a service receives that of every user. See
/// <https://learn.microsoft.com/en-us/windows/console/handlerroutine>.
#[cfg(windows)]
impl Signals {
    /// Installs the signal handlers.
    pub(crate) fn new() -> io::Result<Self> {
        use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};
        Ok(Self {
            ctrl_c: ctrl_c()?,
            ctrl_break: ctrl_break()?,
            close: ctrl_close()?,
            shutdown: ctrl_shutdown()?,
        })
    }

    /// Waits for the next signal and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = self.shutdown.recv() => "CTRL_SHUTDOWN_EVENT",
            _ = self.close.recv() => "CTRL_CLOSE_EVENT",
            _ = self.ctrl_break.recv() => "Ctrl-Break",
            _ = self.ctrl_c.recv() => "Ctrl-C",
        }
    }
}

impl Signals {
    /// Waits for a second shutdown request, ignoring duplicates of the first signal.
    pub(crate) async fn next_repeat(&mut self) -> &'static str {
        tokio::time::sleep(DEBOUNCE_INTERVAL).await;
        while self.next().now_or_never().is_some() {}
        self.next().await
    }
}

/// Requests to reload the TLS certificate and the users: SIGHUP, which no longer ends the process
/// once this exists.
#[derive(Debug)]
pub(crate) struct ReloadSignal {
    #[cfg(unix)]
    hangup: tokio::signal::unix::Signal,
}

impl ReloadSignal {
    /// Installs the signal handler.
    #[cfg_attr(not(unix), allow(clippy::unnecessary_wraps))]
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            #[cfg(unix)]
            hangup: tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup())?,
        })
    }

    /// Calls `reload` for each request. Systems without SIGHUP have none.
    #[cfg_attr(not(unix), allow(unused_variables))]
    pub(crate) async fn for_each(&mut self, reload: impl Fn()) -> Infallible {
        #[cfg(unix)]
        while self.hangup.recv().await.is_some() {
            reload();
        }
        std::future::pending().await
    }
}

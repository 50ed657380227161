//! An external program to compare with, run as a child process that is always stopped.
//!
//! A missing competitor does not fail the benchmark. It is reported with installation instructions,
//! and the rest is measured.

use std::io;
use std::process::{Child, Command, Stdio};

use crate::watchdog::Watched as _;

/// Why there is nothing to compare with.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unavailable {
    /// The program is not on the PATH.
    #[error("`{0}` is not on the PATH; install it, for example: apt-get install {1}")]
    Missing(&'static str, &'static str),
    /// The program is installed but failed.
    #[error("`{0}` failed: {1}")]
    Failed(&'static str, String),
}

impl Unavailable {
    /// Maps an error from starting `program`, which the system package `package` provides.
    pub(crate) fn on_spawn(
        program: &'static str,
        package: &'static str,
    ) -> impl FnOnce(io::Error) -> Self {
        move |error| match error.kind() {
            io::ErrorKind::NotFound => Self::Missing(program, package),
            _ => Self::Failed(program, error.to_string()),
        }
    }
}

/// A child process that is killed on drop, and if this process is killed.
#[derive(Debug)]
pub(crate) struct Competitor(pub(crate) Child);

impl Competitor {
    /// Starts `command`, with pipes to its input and output.
    pub(crate) fn start(command: &mut Command) -> io::Result<Self> {
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .ending_with_this_process()
            .spawn()
            .map(Self)
    }
}

impl Drop for Competitor {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

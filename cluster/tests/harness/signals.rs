//! Signals for child processes.

use std::process::{Child, Command};

/// Sends a signal, such as `"TERM"`.
///
/// # Panics
/// If the process does not exist.
pub fn send(child: &Child, signal: &str) {
    let kill = format!("kill -{signal} {}", child.id());
    let status = Command::new("sh").args(["-c", &kill]).status();
    assert!(status.is_ok_and(|it| it.success()), "{kill} has failed");
}

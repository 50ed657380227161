//! Child processes that end with this process, also if it is killed and so runs no destructor.
//!
//! They join the process group of a shell, which waits for the end of a pipe from this process and
//! then kills its group. That needs nothing from the child, so it works for Redis and for a paused node.

use std::process::Command;

/// Ties a command's process to this one.
pub trait Watched {
    /// Has the process and its descendants killed when this process ends. It does nothing on Windows.
    fn ending_with_this_process(&mut self) -> &mut Self;
}

impl Watched for Command {
    #[cfg(unix)]
    fn ending_with_this_process(&mut self) -> &mut Self {
        use std::os::unix::process::CommandExt as _;
        use std::process::{Child, Stdio};
        use std::sync::LazyLock;

        static WATCHDOG: LazyLock<Child> = LazyLock::new(|| {
            Command::new("/bin/sh")
                // A group with a paused member gets SIGHUP when its parent ends.
                .args(["-c", "trap '' HUP; read -r line; kill -KILL 0"])
                .process_group(0)
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap()
        });
        self.process_group(WATCHDOG.id().cast_signed())
    }

    #[cfg(not(unix))]
    fn ending_with_this_process(&mut self) -> &mut Self {
        self
    }
}

//! The CLI as a child process, for tests of what it logs.

use std::process::{Child, Command, Stdio};

use tempfile::NamedTempFile;

use crate::redis_server::until;

pub(crate) struct Cli {
    process: Child,
    stderr: NamedTempFile,
}

impl Cli {
    pub(crate) fn start(args: &[&str], variables: &[(&str, &str)]) -> Self {
        let stderr = NamedTempFile::new().unwrap();
        let process = Command::new(env!("CARGO_BIN_EXE_headcount"))
            .args(args)
            // It selects the tests' server, and the CLI refuses variables that it does not know.
            .env_remove("HEADCOUNT_REDIS_SERVER")
            .env("HEADCOUNT_REDIS_LEASE", "10m")
            .env("HEADCOUNT_REDIS_CONNECT_TIMEOUT", "1m")
            .env("HEADCOUNT_REDIS_COMMAND_TIMEOUT", "1m")
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(stderr.reopen().unwrap())
            .spawn()
            .unwrap();
        Self { process, stderr }
    }

    /// Waits until the log contains `text`, and returns the whole log.
    pub(crate) async fn logs(&self, text: &str) -> String {
        let log = || std::fs::read_to_string(self.stderr.path()).unwrap();
        until(text, || async { log().contains(text) }).await;
        log()
    }
}

impl Drop for Cli {
    fn drop(&mut self) {
        // It may have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

//! Colyseus' `LocalPresence`, in a Node process that runs a round on request.
//!
//! The process lives through the whole comparison, so that its rounds alternate with ours and its
//! engine stays warm. npm installs the pinned package below cargo's target directory, never into
//! the source tree.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command};
use std::time::Duration;

use crate::harness::competitor::{Competitor, Unavailable};

/// What npm needs, and the script.
const FILES: [&str; 3] = ["package.json", "package-lock.json", "bench.mjs"];

/// A `LocalPresence` to measure.
#[derive(Debug)]
pub(crate) struct Colyseus {
    /// Its name and versions.
    pub(crate) version: String,
    stdin: ChildStdin,
    stdout: Lines<BufReader<ChildStdout>>,
    _process: Competitor,
}

impl Colyseus {
    /// Installs and starts it.
    pub(crate) fn start() -> Result<Self, Unavailable> {
        let mut node = Command::new("node");
        // Check for `node` first, because npm would report a misleading error.
        node.arg("--version")
            .output()
            .map_err(Unavailable::on_spawn("node", "nodejs"))?;
        let directory = install()?;
        let started =
            Competitor::start(Command::new("node").arg("bench.mjs").current_dir(directory));
        let mut process = started.map_err(Unavailable::on_spawn("node", "nodejs"))?;
        let (stdin, stdout) = process
            .0
            .stdin
            .take()
            .zip(process.0.stdout.take())
            .expect("both are piped");
        let mut stdout = BufReader::new(stdout).lines();
        let Some(Ok(version)) = stdout.next() else {
            return Err(Unavailable::Failed(
                "node bench.mjs",
                "see its error above".to_owned(),
            ));
        };
        Ok(Self {
            version,
            stdin,
            stdout,
            _process: process,
        })
    }

    /// How long `count` awaited calls take.
    pub(crate) fn round(&mut self, operation: &str, count: u64) -> Duration {
        writeln!(self.stdin, "{operation} {count}").expect("the Node process reads");
        let line = self
            .stdout
            .next()
            .expect("the Node process answers")
            .expect("a line");
        Duration::from_secs_f64(line.parse().expect("seconds"))
    }
}

/// Installs the package, and returns where.
fn install() -> Result<PathBuf, Unavailable> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/benchmarks/compare/colyseus");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("colyseus");
    std::fs::create_dir_all(&target).expect("the target directory can be written to");
    for file in FILES {
        std::fs::copy(source.join(file), target.join(file))
            .expect("the script's files can be copied");
    }
    // Not `npm ci`: it wants an optional dependency's builds for every platform to be in the lock
    // file.
    let arguments = [
        "install",
        "--omit=optional",
        "--ignore-scripts",
        "--no-audit",
        "--no-fund",
        "--prefer-offline",
    ];
    let npm = Command::new("npm")
        .args(arguments)
        .current_dir(&target)
        .output();
    let output = npm.map_err(Unavailable::on_spawn("npm", "npm"))?;
    if output.status.success() {
        return Ok(target);
    }
    Err(Unavailable::Failed(
        "npm install",
        String::from_utf8_lossy(&output.stderr).into_owned(),
    ))
}

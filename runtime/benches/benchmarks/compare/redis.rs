//! A local Redis without persistence, which is filled through a pipeline and queried for its memory
//! use.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

use tempfile::TempDir;

use super::dataset::Dataset;
use crate::harness::competitor::{Competitor, Unavailable};
use crate::harness::measure::MILLION;
use crate::ports::free_port;
use crate::wait::blocking_poll;

/// Commands that are sent before their replies are read.
const PIPELINE_DEPTH: u64 = 10_000;

/// A running Redis and a connection to it.
#[derive(Debug)]
pub(crate) struct Redis {
    connection: BufReader<TcpStream>,
    _process: Competitor,
    _directory: TempDir,
}

impl Redis {
    /// Starts an empty one.
    pub(crate) fn start() -> Result<Self, Unavailable> {
        let failed = |error: io::Error| Unavailable::Failed("redis-server", error.to_string());
        let directory = tempfile::tempdir().map_err(failed)?;
        let port = free_port();
        let mut command = Command::new("redis-server");
        command.args([
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--appendonly",
            "no",
            "--daemonize",
            "no",
        ]);
        command
            .args(["--port", &port.to_string()])
            .arg("--dir")
            .arg(directory.path());
        // Redis 6.2 opens its log before it enters its directory.
        command.arg("--logfile").arg(directory.path().join("log"));
        let process = Competitor::start(&mut command)
            .map_err(Unavailable::on_spawn("redis-server", "redis-server"))?;
        let connection = BufReader::new(connect(port).map_err(failed)?);
        Ok(Self {
            connection,
            _process: process,
            _directory: directory,
        })
    }

    /// Bytes that it allocates for a million entries.
    pub(crate) fn memory_of(&mut self, dataset: Dataset) -> io::Result<u64> {
        let before = self.used_memory()?;
        let mut pipeline = Vec::new();
        for first in (0..MILLION).step_by(PIPELINE_DEPTH as usize) {
            pipeline.clear();
            (first..first + PIPELINE_DEPTH)
                .for_each(|n| push_command(&mut pipeline, &dataset.command(n)));
            self.connection.get_mut().write_all(&pipeline)?;
            for _ in 0..PIPELINE_DEPTH {
                self.read_line()?;
            }
        }
        Ok(self.used_memory()? - before)
    }

    fn used_memory(&mut self) -> io::Result<u64> {
        self.connection.get_mut().write_all(b"INFO memory\r\n")?;
        let mut used = None;
        // The reply is a bulk string of lines, the last of which is empty.
        loop {
            let line = self.read_line()?;
            match line.strip_prefix("used_memory:") {
                Some(bytes) => used = bytes.parse().ok(),
                None if line.is_empty() => return used.ok_or(io::ErrorKind::InvalidData.into()),
                None => {}
            }
        }
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.connection.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if line.starts_with('-') {
            return Err(io::Error::other(line));
        }
        Ok(line.trim_end().to_owned())
    }
}

fn push_command(pipeline: &mut Vec<u8>, args: &[String]) {
    let mut push = |part: String| pipeline.extend_from_slice(part.as_bytes());
    push(format!("*{}\r\n", args.len()));
    for arg in args {
        push(format!("${}\r\n{arg}\r\n", arg.len()));
    }
}

/// Connects as soon as it listens.
fn connect(port: u16) -> io::Result<TcpStream> {
    let address = (Ipv4Addr::LOCALHOST, port);
    if !blocking_poll(|| TcpStream::connect(address).is_ok()) {
        return Err(io::ErrorKind::TimedOut.into());
    }
    TcpStream::connect(address)
}

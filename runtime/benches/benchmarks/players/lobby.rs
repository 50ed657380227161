//! The processes of the example `lobby`, as a cluster or alone.

use std::fmt;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::harness::competitor::Competitor;
use crate::harness::process;
use crate::harness::servers::PROGRAM;
use crate::ports::free_port;
use crate::wait::blocking_until;

static BINARY: LazyLock<PathBuf> =
    LazyLock::new(|| std::env::var_os("LOBBY_BINARY").map_or_else(build, PathBuf::from));

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Layout {
    Cluster,
    SingleProcess,
}

pub(super) struct Lobby {
    servers: Vec<Competitor>,
    pub(super) ports: Vec<u16>,
}

impl Layout {
    pub(super) const ALL: [Self; 2] = [Self::Cluster, Self::SingleProcess];
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Cluster => "cluster",
            Self::SingleProcess => "single process",
        })
    }
}

impl Lobby {
    pub(super) fn start(layout: Layout) -> Self {
        let count = match layout {
            Layout::Cluster => 3,
            Layout::SingleProcess => 1,
        };
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let nodes: Vec<_> = (0..count)
            .map(|_| format!("127.0.0.1:{}", free_port()))
            .collect();
        let start = |(port, node): (&u16, &String)| {
            let mut command = Command::new(&*BINARY);
            command.args(["--port", &port.to_string(), "--listen", node]);
            command.args(["--seeds", &nodes.join(",")]);
            Competitor::start(&mut command).expect("the lobby runs")
        };
        let servers = ports.iter().zip(&nodes).map(start).collect();
        for port in &ports {
            blocking_until("a server serves its page", || serves_page(*port).is_ok());
        }
        Self { servers, ports }
    }

    /// The CPU time of all servers.
    pub(super) fn cpu_micros(&self) -> f64 {
        let servers = self.servers.iter().map(|it| process::cpu_micros(&it.0));
        servers.sum()
    }

    /// The wake-ups of all servers.
    pub(super) fn wake_ups(&self) -> f64 {
        let servers = self.servers.iter().map(|it| process::wake_ups(&it.0));
        servers.sum()
    }

    pub(super) fn resident_mb(&self) -> f64 {
        self.servers
            .iter()
            .map(|it| process::resident_mb(&it.0))
            .sum()
    }

    /// Sends `SIGKILL`, and does not wait for the process to end.
    pub(super) fn kill_last(&mut self) {
        let server = self.servers.last_mut().expect("a server");
        server.0.kill().expect("it is running");
    }
}

/// Builds the lobby with the profile of this benchmark.
fn build() -> PathBuf {
    let directory = Path::new(PROGRAM).parent().expect("a directory");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args([
        "build",
        "-p",
        "headcount-examples",
        "--example",
        "lobby",
        "--profile",
    ]);
    let status = cargo.args(directory.file_name()).status();
    assert!(status.is_ok_and(|it| it.success()), "the lobby is built");
    directory.join("examples/lobby")
}

fn serves_page(port: u16) -> std::io::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    stream.read_exact(&mut [0])
}

//! The processes of the example `lobby`, on one of its backends.

use std::fmt;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::harness::competitor::{Competitor, Unavailable};
use crate::harness::process;
use crate::harness::servers::{PROGRAM, Server};
use crate::ports::free_port;
use crate::wait::blocking_until;

static BINARY: LazyLock<PathBuf> =
    LazyLock::new(|| std::env::var_os("LOBBY_BINARY").map_or_else(build, PathBuf::from));

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Backend {
    Cluster,
    Valkey,
    SingleProcess,
}

pub(super) struct Lobby {
    servers: Vec<Competitor>,
    pub(super) ports: Vec<u16>,
    valkey: Option<Server>,
}

impl Backend {
    pub(super) const ALL: [Self; 3] = [Self::Cluster, Self::Valkey, Self::SingleProcess];
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Cluster => "cluster",
            Self::Valkey => "Valkey",
            Self::SingleProcess => "single process",
        })
    }
}

impl Lobby {
    pub(super) fn start(backend: Backend) -> Result<Self, Unavailable> {
        let valkey = (backend == Backend::Valkey).then(Server::replicated_valkey);
        let valkey = valkey.transpose()?;
        let count = if backend == Backend::SingleProcess {
            1
        } else {
            3
        };
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let nodes: Vec<_> = (0..count)
            .map(|_| format!("127.0.0.1:{}", free_port()))
            .collect();
        let start = |(port, node): (&u16, &String)| {
            let mut command = Command::new(&*BINARY);
            command.args(["--port", &port.to_string(), "--listen", node]);
            command.args(["--seeds", &nodes.join(",")]);
            if let Some(valkey) = &valkey {
                let url = format!("valkey://127.0.0.1:{}", valkey.ports[0]);
                command.env("HEADCOUNT_BACKEND", url);
            }
            Competitor::start(&mut command).expect("the lobby runs")
        };
        let servers = ports.iter().zip(&nodes).map(start).collect();
        for port in &ports {
            blocking_until("a server serves its page", || serves_page(*port).is_ok());
        }
        Ok(Self {
            servers,
            ports,
            valkey,
        })
    }

    /// The CPU time of the servers and of Valkey.
    pub(super) fn cpu_micros(&self) -> f64 {
        let servers = self.servers.iter().map(|it| process::cpu_micros(&it.0));
        servers
            .chain(self.valkey.as_ref().map(Server::cpu_micros))
            .sum()
    }

    /// The wake-ups of the servers and of Valkey.
    pub(super) fn wake_ups(&self) -> f64 {
        let servers = self.servers.iter().map(|it| process::wake_ups(&it.0));
        servers
            .chain(self.valkey.as_ref().map(Server::wake_ups))
            .sum()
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

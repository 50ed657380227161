//! The processes of the example `lobby`, as a cluster or alone, or those of its rival on Valkey.

use std::fmt;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::LazyLock;

use crate::harness::competitor::Competitor;
use crate::harness::process;
use crate::harness::servers::{PROGRAM, Server};
use crate::ports::free_port;
use crate::wait::blocking_until;

/// The directory of the lobbies' executables.
static EXAMPLES: LazyLock<PathBuf> =
    LazyLock::new(|| std::env::var_os("LOBBY_DIRECTORY").map_or_else(build, PathBuf::from));

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Layout {
    Cluster,
    /// Three servers that use the crate `redis`, and one Valkey.
    Valkey,
    SingleProcess,
}

pub(super) struct Lobby {
    servers: Vec<Competitor>,
    valkey: Option<Server>,
    pub(super) ports: Vec<u16>,
}

impl Layout {
    pub(super) const ALL: [Self; 3] = [Self::Cluster, Self::Valkey, Self::SingleProcess];
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Cluster => "cluster",
            Self::Valkey => "one Valkey",
            Self::SingleProcess => "single process",
        })
    }
}

impl Lobby {
    pub(super) fn start(layout: Layout) -> Self {
        let (count, program) = match layout {
            Layout::Cluster => (3, "lobby"),
            Layout::Valkey => (3, "redis_lobby"),
            Layout::SingleProcess => (1, "lobby"),
        };
        let valkey = (layout == Layout::Valkey).then(Server::valkey).transpose();
        let valkey = valkey.unwrap_or_else(|reason| panic!("{reason}"));
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let nodes: Vec<_> = (0..count)
            .map(|_| format!("127.0.0.1:{}", free_port()))
            .collect();
        let start = |(port, node): (&u16, &String)| {
            let mut command = Command::new(EXAMPLES.join(program));
            if let Some(valkey) = &valkey {
                let url = format!("redis://127.0.0.1:{}", valkey.ports[0]);
                command.env("REDIS_URL", url);
            }
            command.args(["--port", &port.to_string(), "--listen", node]);
            command.args(["--seeds", &nodes.join(",")]);
            Competitor::start(&mut command).expect("the lobby runs")
        };
        let servers = ports.iter().zip(&nodes).map(start).collect();
        for port in &ports {
            blocking_until("a server serves its page", || serves_page(*port).is_ok());
        }
        Self {
            servers,
            valkey,
            ports,
        }
    }

    /// The CPU time of all processes.
    pub(super) fn cpu_micros(&self) -> f64 {
        self.sum(process::cpu_micros)
    }

    /// The wake-ups of all processes.
    pub(super) fn wake_ups(&self) -> f64 {
        self.sum(process::wake_ups)
    }

    pub(super) fn resident_mb(&self) -> f64 {
        self.sum(process::resident_mb)
    }

    fn sum(&self, measure: fn(&Child) -> f64) -> f64 {
        let valkey = self.valkey.iter().flat_map(|it| &it.processes);
        let processes = self.servers.iter().chain(valkey);
        processes.map(|it| measure(&it.0)).sum()
    }

    /// Sends `SIGKILL`, and does not wait for the process to end.
    pub(super) fn kill_last(&mut self) {
        let server = self.servers.last_mut().expect("a server");
        server.0.kill().expect("it is running");
    }
}

/// Builds the lobbies with the profile of this benchmark.
fn build() -> PathBuf {
    let directory = Path::new(PROGRAM).parent().expect("a directory");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args([
        "build",
        "-p",
        "headcount-examples",
        "--example",
        "lobby",
        "--example",
        "redis_lobby",
        "--profile",
    ]);
    let status = cargo.args(directory.file_name()).status();
    assert!(status.is_ok_and(|it| it.success()), "the lobbies are built");
    directory.join("examples")
}

fn serves_page(port: u16) -> std::io::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    stream.read_exact(&mut [0])
}

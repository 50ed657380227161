//! Servers of the Redis protocol as child processes: nodes, Redis and Valkey.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::harness::competitor::{Competitor, Unavailable};
use crate::harness::process;
use crate::ports::free_port;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_headcount");

/// Processes that act as one server. Commands go to the first port, subscribers to the last.
pub(crate) struct Server {
    pub(crate) processes: Vec<Competitor>,
    pub(crate) ports: Vec<u16>,
    pub(crate) seeds: String,
    /// The working directories of Redis processes.
    folders: Vec<tempfile::TempDir>,
}

impl Server {
    pub(crate) fn redis() -> Result<Self, Unavailable> {
        Self::redis_with("redis-server", &[])
    }

    pub(crate) fn valkey() -> Result<Self, Unavailable> {
        Self::valkey_with(&[])
    }

    pub(crate) fn valkey_with(settings: &[&str]) -> Result<Self, Unavailable> {
        Self::redis_with("valkey-server", settings)
    }

    /// Redis with two replicas. Each process has these settings.
    pub(crate) fn replicated_redis(settings: &[&str]) -> Result<Self, Unavailable> {
        Self::replicated("redis-server", settings)
    }

    /// Valkey with two replicas.
    pub(crate) fn replicated_valkey() -> Result<Self, Unavailable> {
        Self::replicated("valkey-server", &[])
    }

    fn replicated(program: &'static str, settings: &[&str]) -> Result<Self, Unavailable> {
        let mut server = Self::redis_with(program, settings)?;
        let primary = server.ports[0].to_string();
        for _ in 0..2 {
            let replica = Self::redis_with(
                program,
                &[settings, &["--replicaof", "127.0.0.1", &primary]].concat(),
            )?;
            server.processes.extend(replica.processes);
            server.ports.extend(replica.ports);
            server.folders.extend(replica.folders);
        }
        wait_for_reply(server.ports[0], "WAIT 2 0", b':');
        Ok(server)
    }

    fn redis_with(program: &'static str, settings: &[&str]) -> Result<Self, Unavailable> {
        let (port, mut command) = (free_port(), Command::new(program));
        let folder = tempfile::tempdir().expect("a folder");
        command.current_dir(&folder).args(settings).args([
            "--repl-diskless-sync-delay",
            "0",
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--loglevel",
            "warning",
            "--port",
            &port.to_string(),
        ]);
        let process =
            Competitor::start(&mut command).map_err(Unavailable::on_spawn(program, program))?;
        Ok(Self {
            processes: vec![process],
            ports: vec![port],
            seeds: String::new(),
            folders: vec![folder],
        }
        .wait_until_ready())
    }

    /// Starts nodes with the given `--resp-mode`. The first is the oldest, and so the primary.
    pub(crate) fn nodes(count: usize, mode: &str) -> Self {
        Self::nodes_of(PROGRAM, count, mode, &[])
    }

    pub(crate) fn nodes_of(
        binary: &str,
        count: usize,
        mode: &str,
        variables: &[(&str, &str)],
    ) -> Self {
        let ports: Vec<_> = (0..count).map(|_| free_port()).map(|it| (it, it)).collect();
        Self::nodes_at(binary, &ports, mode, variables)
    }

    /// Starts nodes that each listen on one port and advertise another.
    pub(crate) fn nodes_at(
        binary: &str,
        peer_ports: &[(u16, u16)],
        mode: &str,
        variables: &[(&str, &str)],
    ) -> Self {
        let count = peer_ports.len();
        let address = |port: u16| format!("127.0.0.1:{port}");
        let advertised: Vec<String> = peer_ports.iter().map(|it| address(it.1)).collect();
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let start = |(n, port): (usize, &u16)| {
            let mut command = Command::new(binary);
            command.args([
                "node",
                "--log",
                "error",
                "--name",
                &format!("n{n}"),
                "--listen",
                &address(peer_ports[n].0),
                "--advertise",
                &advertised[n],
            ]);
            command.args([
                "--seeds",
                &advertised.join(","),
                "--cluster-size",
                &count.to_string(),
            ]);
            command
                .args(["--resp-mode", mode])
                .envs(variables.iter().copied());
            let process =
                Competitor::start(command.args(["--resp-listen", &format!("127.0.0.1:{port}")]))
                    .expect("the program runs");
            wait_for_reply(*port, "PING", b'+');
            process
        };
        Self {
            processes: ports.iter().enumerate().map(start).collect(),
            ports,
            seeds: advertised.join(","),
            folders: Vec::new(),
        }
        .wait_until_ready()
    }

    fn wait_until_ready(self) -> Self {
        for port in &self.ports {
            wait_for_reply(*port, "DBSIZE", b':');
        }
        self
    }

    /// The CPU time of all threads, in microseconds.
    pub(crate) fn cpu_micros(&self) -> f64 {
        let nodes = self.processes.iter();
        nodes.map(|node| process::cpu_micros(&node.0)).sum()
    }

    /// The resident size of the first process, in megabytes.
    pub(crate) fn resident_mb(&self) -> f64 {
        process::resident_mb(&self.processes[0].0)
    }
}

/// Repeats a command until its reply begins with the given byte.
pub(crate) fn wait_for_reply(port: u16, line: &str, expected: u8) {
    let is_ready = |_: &u32| {
        std::thread::sleep(Duration::from_millis(20));
        send_command(port, line).is_ok_and(|(_, first)| first == expected)
    };
    (0..3000).find(is_ready).expect("the server becomes ready");
}

/// A connection, and the first byte of the reply to its command.
pub(crate) fn send_command(port: u16, line: &str) -> io::Result<(TcpStream, u8)> {
    let (mut stream, mut first) = (TcpStream::connect((Ipv4Addr::LOCALHOST, port))?, [0]);
    stream.write_all(format!("{line}\r\n").as_bytes())?;
    stream.read_exact(&mut first)?;
    Ok((stream, first[0]))
}

/// Sends a command whose reply is one line, and returns how long that took.
pub(crate) fn call(client: &mut BufReader<TcpStream>, line: &str) -> Duration {
    let (start, mut reply) = (Instant::now(), String::new());
    let sent = client.get_mut().write_all(format!("{line}\r\n").as_bytes());
    sent.and_then(|()| client.read_line(&mut reply))
        .expect("a reply");
    assert!(reply.starts_with([':', '+']), "{reply}");
    start.elapsed()
}

pub(crate) fn connect(port: u16) -> BufReader<TcpStream> {
    BufReader::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a connection"))
}

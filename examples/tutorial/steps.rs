//! Follows the steps of `docs/tutorial/rust.md` with real processes. The programs and their
//! configuration are the page's, except for ports and timeouts. Step 5 is a test of its own.

#![allow(clippy::unwrap_used)] // all of this is a test

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};

use cluster_harness::wait::{blocking_poll, blocking_until};
use cluster_harness::{ports, signals};
use tempfile::TempDir;

const PAGE: &str = include_str!("../../docs/tutorial/rust.md");

#[test]
fn step_1_players_see_each_other_and_chat() {
    let project = Project::at_step(1);
    let mut server = project.server(0).ready();
    let (mut alice, mut bob) = (project.client("alice", [0]), project.client("bob", [0]));
    alice.asks("who", "online: alice, bob");
    alice.types("say hello");
    alice.prints("alice: hello");
    bob.prints("alice: hello");
    server.stop("INT");
}

#[test]
fn step_2_chat_and_sessions_span_two_servers() {
    let project = Project::at_step(2);
    let (mut servers, mut alice, mut bob) = project.two_servers_and_players();
    bob.types("say hi");
    alice.prints("bob: hi");

    servers[1].stop("INT");
    bob.prints("reconnecting");
    assert_eq!(node_in(&bob.prints("welcome, bob")), project.node(0));

    servers[1] = project.joining_server(1).ready();
    let _other_device = project.client("alice", [1]);
    alice.prints("logged in elsewhere");
    assert!(alice.exit().success());
}

#[test]
fn step_3_a_match_survives_a_kill_of_its_host() {
    let project = Project::at_step(3);
    let (mut servers, mut alice, mut bob) = project.two_servers_and_players();
    let board = begin_match(&mut alice, &mut bob);

    let host = usize::from(node_in(&board) == project.node(1));
    servers[host].child.kill().unwrap();
    let moved = if host == 0 { &mut alice } else { &mut bob };
    moved.prints("reconnecting");
    moved.prints("welcome, ");
    let board = moved.prints("4 sticks, bob to move");
    assert_eq!(node_in(&board), project.node(1 - host));
    finish_match(&mut alice, &mut bob);
}

#[test]
fn step_4_the_winner_of_a_ranked_match_leads_on_both_servers() {
    let project = Project::at_step(4);
    let (_servers, mut alice, mut bob) = project.two_servers_and_players();
    begin_match(&mut alice, &mut bob);
    finish_match(&mut alice, &mut bob);
    alice.asks("top", "top: 1. alice (1)");
    bob.asks("top", "top: 1. alice (1)");
}

#[test]
fn step_6_a_match_survives_a_deploy_and_the_leaderboard_a_full_shutdown() {
    let project = Project::at_step(6);
    let keygen = PAGE.lines().find(|line| line.contains("> cluster.key"));
    let mut shell = Command::new("sh");
    shell
        .args(["-c", keygen.unwrap()])
        .current_dir(&project.directory);
    assert!(shell.status().unwrap().success());

    let mut servers = project.three_servers();
    let mut alice = project.client("alice", [0, 1]);
    let mut bob = project.client("bob", [1, 0]);
    begin_match(&mut alice, &mut bob);
    for (index, server) in servers.iter_mut().enumerate() {
        server.stop("TERM");
        *server = project.joining_server(index).ready();
        // Alice follows the restarts from the first server to the second and back. Bob moves once.
        let moved = match index {
            0 => vec![&mut alice],
            1 => vec![&mut alice, &mut bob],
            _ => vec![],
        };
        for player in moved {
            player.prints("reconnecting");
            player.prints("welcome, ");
            player.prints("4 sticks, bob to move");
        }
    }
    finish_match(&mut alice, &mut bob);
    alice.asks("top", "top: 1. alice (1)");

    for server in &mut servers {
        server.stop("TERM");
    }
    let _servers = project.three_servers();
    project
        .client("carol", [2])
        .asks("top", "top: 1. alice (1)");
}

/// Plays up to alice's first move, and returns the board after it.
fn begin_match(alice: &mut Process, bob: &mut Process) -> String {
    for player in [&mut *alice, &mut *bob] {
        player.types("play");
        player.prints("searching");
    }
    alice.prints("7 sticks, alice to move");
    alice.types("take 3");
    bob.prints("4 sticks, bob to move");
    alice.prints("4 sticks, bob to move")
}

fn finish_match(alice: &mut Process, bob: &mut Process) {
    bob.types("take 1");
    alice.prints("3 sticks, alice to move");
    alice.types("take 3");
    for player in [alice, bob] {
        player.prints("alice wins");
        player.prints("the match is over");
    }
}

/// The name in a line that ends with `(on NAME)`.
fn node_in(line: &str) -> &str {
    line.split_once("(on ").unwrap().1.trim_end_matches(')')
}

/// The reader's directory. Each of the port numbers is the first of three.
struct Project {
    directory: TempDir,
    program: &'static str,
    node_port: u16,
    http_port: u16,
    player_port: u16,
}

impl Project {
    fn at_step(step: u8) -> Self {
        let project = Self {
            directory: tempfile::tempdir().unwrap(),
            program: match step {
                1 | 2 => env!("CARGO_BIN_EXE_tutorial-step1"),
                3 => env!("CARGO_BIN_EXE_tutorial-step3"),
                _ => env!("CARGO_BIN_EXE_tutorial-step4"),
            },
            node_port: ports::free_ports(3),
            http_port: ports::free_ports(3),
            player_port: ports::free_ports(3),
        };
        let range = |first: u16| format!("{first}-{}", first + 2);
        let config = fs::read_to_string(format!("{}/step{step}/headcount.toml", env!("OUT_DIR")))
            .unwrap()
            .replace("7946-7948", &range(project.node_port))
            .replace("8001-8003", &range(project.http_port));
        fs::write(project.directory.path().join("headcount.toml"), config).unwrap();
        project
    }

    fn node(&self, index: usize) -> String {
        format!("sticks:{}", usize::from(self.node_port) + index)
    }

    fn address(&self, index: usize) -> String {
        format!("127.0.0.1:{}", usize::from(self.player_port) + index)
    }

    fn server_command(&self, index: usize) -> Command {
        let mut command = Command::new(self.program);
        command
            .arg(self.address(index))
            .current_dir(&self.directory);
        // A process that stalls on a busy machine must not count as failed.
        command.env_clear().env("HEADCOUNT_DETECTION_TIME", "20s");
        command
    }

    fn server(&self, index: usize) -> Process {
        Process::spawn(&mut self.server_command(index))
    }

    /// Starts a server that does not continue alone, however slowly its seed responds.
    fn joining_server(&self, index: usize) -> Process {
        Process::spawn(
            self.server_command(index)
                .env("HEADCOUNT_JOIN_TIMEOUT", "2m"),
        )
    }

    /// Starts a client, and waits until it is logged in.
    fn client<const N: usize>(&self, name: &str, servers: [usize; N]) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tutorial-client"));
        command.arg(name).args(servers.map(|it| self.address(it)));
        let mut client = Process::spawn(&mut command);
        client.prints("welcome, ");
        client
    }

    fn two_servers_and_players(&self) -> ([Process; 2], Process, Process) {
        let servers = [self.server(0).ready(), self.joining_server(1).ready()];
        let mut alice = self.client("alice", [0, 1]);
        let mut bob = self.client("bob", [1, 0]);
        alice.asks("who", "online: alice, bob");
        bob.asks("who", "online: alice, bob");
        (servers, alice, bob)
    }

    /// Starts the servers in order, so that each takes the next port, although none is ready alone.
    fn three_servers(&self) -> [Process; 3] {
        let servers = [0, 1, 2].map(|index| {
            let server = self.server(index);
            blocking_until("it serves HTTP", || self.readiness(index).is_some());
            server
        });
        let servers = servers.map(Process::ready);
        blocking_until("/ready succeeds", || {
            self.readiness(0).is_some_and(|it| it.contains(" 200 "))
        });
        servers
    }

    fn readiness(&self, index: usize) -> Option<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.http_port + index as u16)).ok()?;
        let request = b"GET /ready HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n";
        stream.write_all(request).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        Some(response)
    }
}

/// A program in a terminal. It is killed when this is dropped.
struct Process {
    child: Child,
    lines: Receiver<String>,
    seen: Vec<String>,
}

impl Process {
    fn spawn(command: &mut Command) -> Self {
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.stderr(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        // The test harness shows this only if the test fails.
        std::thread::spawn(move || {
            stderr
                .lines()
                .map_while(Result::ok)
                .for_each(|line| eprintln!("{line}"));
        });
        Self {
            child,
            lines,
            seen: Vec::new(),
        }
    }

    fn ready(mut self) -> Self {
        self.prints(" is ready");
        self
    }

    fn types(&mut self, line: &str) {
        assert!(PAGE.contains(line), "the page does not have {line:?}");
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Waits for the next line that contains `text`, which the page must show too.
    #[track_caller]
    fn prints(&mut self, text: &str) -> String {
        assert!(PAGE.contains(text), "the page does not have {text:?}");
        let is_printed = blocking_poll(|| {
            self.lines.try_iter().any(|line| {
                let is_match = line.contains(text);
                self.seen.push(line);
                is_match
            })
        });
        assert!(is_printed, "no {text:?} after {:#?}", self.seen);
        self.seen.last().unwrap().clone()
    }

    /// Repeats a command until it has this reply, because replication takes a moment.
    #[track_caller]
    fn asks(&mut self, command: &str, reply: &str) {
        assert!(PAGE.contains(reply), "the page does not have {reply:?}");
        let (label, _) = reply.split_once(' ').unwrap();
        let has_reply = blocking_poll(|| {
            self.types(command);
            self.prints(label) == reply
        });
        assert!(has_reply, "{:?} instead of {reply:?}", self.seen.last());
    }

    fn stop(&mut self, signal: &str) {
        signals::send(&self.child, signal);
        assert!(self.exit().success());
    }

    fn exit(&mut self) -> ExitStatus {
        blocking_until("it exits", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

//! Commands at a steady rate and in pipelines, on three nodes, on one Valkey, and on Valkey with
//! two replicas, which also keeps three copies.
//!
//! At a steady rate, clients are spread over the nodes in local mode, and otherwise use the primary.
//! Pipelines go to one server.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use super::{Server, Unavailable, call, connect, median, wait_for_reply};
use crate::harness::process;

const ROUNDS: usize = 5;
const DURATION: Duration = Duration::from_secs(1);
const PIPELINED_COMMANDS: u32 = 80_000;
const CLIENTS: u32 = 24;
const KEYS: usize = 10_000;
const TOPICS: usize = 2_000;
const SUBSCRIBERS_PER_TOPIC: usize = 4;
const SUBSCRIBER_CONNECTIONS: usize = 30;
const MEMORY_TOPICS: usize = 100_000;

const SET: &str = "SET key:__rand_int__ 0123456789abcdef";
const GET: &str = "GET key:__rand_int__";
const INCR: &str = "INCR counter:__rand_int__";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Mode {
    Local,
    Primary,
}

/// Measures three nodes of the `headcount` binary `program`.
pub(super) fn compare(program: &str) -> Result<(), Unavailable> {
    let (valkey, replicated) = (Server::valkey()?, Server::replicated_valkey()?);
    println!("CPU us per command, summed over the processes; the ratio is to one Valkey");
    println!("{:36}{:^40}|{:^40}", "", "steady", "pipelines of 16");
    let columns = ["Valkey", "replicas", "nodes", "ratio"].map(|it| format!("{it:>10}"));
    let columns = columns.concat();
    println!("{:36}{columns}|{columns}", "");
    let publish = format!("PUBLISH r:__rand_int__ {}", "x".repeat(100));
    for (mode, commands) in [
        (Mode::Local, &[SET, GET, INCR, &publish][..]),
        (Mode::Primary, &[SET, GET, INCR]),
    ] {
        let nodes = start_nodes(program, mode);
        for command in commands {
            compare_command([&valkey, &replicated, &nodes], mode, command)?;
        }
    }
    let servers = [Server::valkey()?, start_nodes(program, Mode::Local)];
    let [valkey, nodes] = servers.each_ref().map(bytes_per_topic);
    println!("\nbytes for a topic with one subscriber: Valkey {valkey:.0}, nodes {nodes:.0}");
    Ok(())
}

fn start_nodes(program: &str, mode: Mode) -> Server {
    let nodes = match mode {
        Mode::Local => Server::nodes_of(program, 3, "local", &[]),
        Mode::Primary => Server::nodes_of(program, 3, "primary", &[]),
    };
    wait_for_reply(nodes.ports[0], "INCR up", b':');
    nodes
}

fn compare_command(servers: [&Server; 3], mode: Mode, command: &str) -> Result<(), Unavailable> {
    let name = command.split(' ').next().unwrap_or_default();
    let (rate, names, topics) = match name {
        "PUBLISH" => (2_000, TOPICS, TOPICS),
        _ => (4_000, KEYS, 0),
    };
    let [mut steady, mut piped] = [(); 2].map(|()| servers.map(|_| Vec::new()));
    for (side, server) in (0..ROUNDS).flat_map(|_| servers.into_iter().enumerate()) {
        let is_nodes = side == servers.len() - 1;
        let entries = if is_nodes && mode == Mode::Local {
            3
        } else {
            1
        };
        if name == "GET" {
            server.measure_count(SET, 0, 16, KEYS, PIPELINED_COMMANDS)?;
        }
        let subscribers = subscribe(server, topics, SUBSCRIBERS_PER_TOPIC);
        std::thread::scope(|scope| {
            for mut subscriber in &subscribers {
                scope.spawn(move || io::copy(&mut subscriber, &mut io::sink()));
            }
            steady[side].push(measure(server, entries, command, rate, names));
            let measured = server.measure_count(command, 0, 16, names, PIPELINED_COMMANDS);
            for subscriber in &subscribers {
                subscriber
                    .shutdown(Shutdown::Both)
                    .expect("it is connected");
            }
            measured.map(|[cpu, _]| piped[side].push(cpu))
        })?;
    }
    let [steady, piped] = [steady, piped].map(|samples| {
        let [valkey, replicated, nodes] = samples.map(median);
        format!(
            "{valkey:10.1}{replicated:10.1}{nodes:10.1}{:10.2}",
            nodes / valkey
        )
    });
    let title = format!("{name}, {mode:?}, {rate} a second");
    println!("{title:36}{steady}|{piped}");
    Ok(())
}

/// Sends evenly spaced commands to the first `entries` ports. Returns the CPU time of one, in us.
fn measure(server: &Server, entries: usize, command: &str, rate: u32, names: usize) -> f64 {
    let count = rate * DURATION.as_secs() as u32;
    let clients = (0..CLIENTS).map(|it| (it, connect(server.ports[it as usize % entries])));
    let clients: Vec<_> = clients.collect();
    let (before, start) = (server.cpu_micros(), Instant::now());
    std::thread::scope(|scope| {
        for (first, mut client) in clients {
            scope.spawn(move || {
                for number in (first..count).step_by(CLIENTS as usize) {
                    let name = format!("{:012}", number as usize * 7919 % names);
                    let due = start + Duration::from_secs(1) * number / rate;
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                    request(&mut client, &command.replace("__rand_int__", &name));
                }
            });
        }
    });
    (server.cpu_micros() - before) / f64::from(count)
}

/// Like [`call`], in the form that client libraries send, and for a reply that may be a string.
fn request(client: &mut BufReader<TcpStream>, line: &str) {
    let words = line
        .split(' ')
        .map(|it| format!("${}\r\n{it}\r\n", it.len()));
    let words: Vec<String> = words.collect();
    let encoded = format!("*{}\r\n{}", words.len(), words.concat());
    let mut reply = String::new();
    let sent = client.get_mut().write_all(encoded.as_bytes());
    sent.and_then(|()| client.read_line(&mut reply))
        .expect("a reply");
    assert!(!reply.starts_with('-'), "{reply}");
    if reply.starts_with('$') && !reply.starts_with("$-1") {
        client.read_line(&mut reply).expect("a value");
    }
}

/// Subscribes connections to all ports, with `fan` subscribers for each topic.
fn subscribe(server: &Server, topics: usize, fan: usize) -> Vec<TcpStream> {
    let subscriptions = topics * fan;
    let subscribe = |number: usize| {
        let mut client = connect(server.ports[number % server.ports.len()]);
        let mine = (number..subscriptions).step_by(SUBSCRIBER_CONNECTIONS);
        let names: Vec<_> = mine.map(|it| format!("r:{:012}", it / fan)).collect();
        for batch in names.chunks(100) {
            let line = format!("SUBSCRIBE {}\r\n", batch.join(" "));
            let sent = client.get_mut().write_all(line.as_bytes());
            // A confirmation has six lines.
            let confirmations = client.by_ref().lines().nth(6 * batch.len() - 1);
            assert!(sent.is_ok() && confirmations.is_some(), "it is subscribed");
        }
        client.into_inner()
    };
    (0..SUBSCRIBER_CONNECTIONS.min(subscriptions))
        .map(subscribe)
        .collect()
}

/// The growth of the processes' resident size.
fn bytes_per_topic(server: &Server) -> f64 {
    let resident_mb = || -> f64 {
        let processes = server.processes.iter();
        processes.map(|it| process::resident_mb(&it.0)).sum()
    };
    for port in &server.ports {
        call(&mut connect(*port), "PING");
    }
    let before = resident_mb();
    let _subscribers = subscribe(server, MEMORY_TOPICS, 1);
    (resident_mb() - before) * 1e6 / MEMORY_TOPICS as f64
}

//! Latency with `majority` between distant nodes, which advertise relays that delay their links.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use super::majority::MAJORITY;
use super::{Server, call, median};
use crate::ports::free_port;

const ONE_WAY: Duration = Duration::from_millis(10);

const SAMPLES: usize = 5;

type Client = BufReader<TcpStream>;

/// Measures three nodes of the `headcount` binary `program`, with commands sent to the leader.
pub(super) fn measure(program: &str) {
    let ports = [(); 3].map(|()| (free_port(), free_port()));
    start_relays(ports);
    let nodes = Server::nodes_at(program, &ports, "primary", &[MAJORITY]);
    let connect = |port: u16| {
        BufReader::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a connection"))
    };
    let single = |port: u16| median_ms(|| call(&mut connect(port), "INCR n"));
    let leader = nodes.ports.iter().min_by_key(|port| single(**port) as u64);
    let leader = *leader.expect("there are nodes");
    let row = |name: &str, ms: f64| println!("{name:<40}{ms:>8.0}");
    println!("\nms at the leader, with a round trip of {:?}", 2 * ONE_WAY);
    row("one INCR", single(leader));
    for (name, commands, reply_lines) in [
        (
            "50 transactions",
            "MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n",
            6,
        ),
        (
            "50 pairs of SET and PUBLISH",
            "SET c 1\r\nPUBLISH news 1\r\n",
            2,
        ),
    ] {
        let request = commands.repeat(50);
        row(
            name,
            median_ms(|| pipeline(connect(leader), &request, 50 * reply_lines)),
        );
    }
    let large = format!("SET large {}", "x".repeat(19_000_000));
    let words = large
        .split(' ')
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    let request = format!("*3\r\n{}", words.collect::<Vec<_>>().concat());
    let slowest_read = || {
        thread::scope(|scope| {
            let write = scope.spawn(|| pipeline(connect(leader), &request, 1));
            let (mut reader, mut slowest) = (connect(leader), Duration::ZERO);
            while !write.is_finished() {
                slowest = slowest.max(call(&mut reader, "EXISTS n"));
            }
            slowest
        })
    };
    row(
        "the slowest read beside a 19 MB write",
        median_ms(slowest_read),
    );
}

fn median_ms(sample: impl Fn() -> Duration) -> f64 {
    median((0..SAMPLES).map(|_| sample().as_secs_f64() * 1e3).collect())
}

fn pipeline(mut client: Client, request: &str, reply_lines: usize) -> Duration {
    let start = Instant::now();
    client
        .get_mut()
        .write_all(request.as_bytes())
        .expect("it is sent");
    for line in client.lines().take(reply_lines) {
        let line = line.expect("a reply");
        assert!(!line.starts_with('-'), "{line}");
    }
    start.elapsed()
}

/// Relays from the second port of each pair to the first, until the process ends.
fn start_relays(ports: [(u16, u16); 3]) {
    let bind = |(_, relay)| UdpSocket::bind((Ipv4Addr::LOCALHOST, relay)).expect("a free port");
    let sockets = Arc::new(ports.map(bind));
    for (index, (node, relay)) in ports.into_iter().enumerate() {
        let sockets = Arc::clone(&sockets);
        thread::spawn(move || {
            let mut datagram = vec![0; 1 << 16];
            while let Ok((length, from)) = sockets[index].recv_from(&mut datagram) {
                // Gossip is not delayed, and must come from its sender's advertised port.
                if let Some(sender) = ports.iter().position(|(port, _)| *port == from.port()) {
                    let _ =
                        sockets[sender].send_to(&datagram[..length], (Ipv4Addr::LOCALHOST, node));
                }
            }
        });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, relay)).expect("a free port");
        thread::spawn(move || {
            for incoming in listener.incoming().flatten() {
                if let Ok(outgoing) = TcpStream::connect((Ipv4Addr::LOCALHOST, node)) {
                    copy_with_delay(&incoming, &outgoing);
                    copy_with_delay(&outgoing, &incoming);
                }
            }
        });
    }
}

fn copy_with_delay(from: &TcpStream, to: &TcpStream) {
    let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a second handle"));
    to.set_nodelay(true).expect("a TCP option");
    let (sender, in_flight) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let _ = sender.send((Instant::now() + ONE_WAY, buffer[..length].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Both)
    });
}

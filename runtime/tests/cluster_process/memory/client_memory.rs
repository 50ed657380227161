//! The memory that many clients take of a node's process.

use std::net::SocketAddr;

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::monitoring::redis_port::spawn;
use crate::process::Node;
use crate::wire::{Client, encode_command};

const MIB: usize = 1 << 20;

/// A node with the limits of `examples/deploy/kubernetes.yaml`.
fn start() -> (Node, SocketAddr) {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    let (mut node, port) = spawn(&[
        ("HEADCOUNT_RESP_MODE", "primary"),
        ("HEADCOUNT_LIMITS_MAX_MEMORY_BYTES", "512MiB"),
    ]);
    node.ready();
    (node, port)
}

fn peak_resident_bytes(node: &Node) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.id())).unwrap();
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
    line.unwrap()
        .trim_end_matches("kB")
        .trim()
        .parse::<usize>()
        .unwrap()
        * 1024
}

/// The bytes in the send buffers of a port's sockets, which count towards a container's limit.
fn socket_bytes(port: SocketAddr) -> usize {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let suffix = format!(":{:04X}", port.port());
    table
        .lines()
        .map(|it| it.split_whitespace().collect::<Vec<_>>())
        .filter(|fields| fields[1].ends_with(&suffix))
        .map(|fields| usize::from_str_radix(&fields[4][..8], 16).unwrap())
        .sum()
}

#[test]
#[ignore = "takes over a gigabyte of memory"]
fn a_full_node_with_1000_stalled_subscribers_fits_its_pod() {
    // Each case sends more than its subscribers may leave unread.
    for (channels, bytes, messages) in [
        (1, 4000, 20_000),
        (20, 50_000, 20_000),
        (1000, 50_000, 50_000),
    ] {
        let (node, port) = start();
        let mut publisher = Client::connect(port);
        let fill = |key: usize| publisher.call(&format!("SETRANGE {key} {MIB} x"));
        assert!((0..600).map(fill).any(|reply| reply.starts_with("-OOM")));
        let mut stalled: Vec<_> = (0..1000).map(|_| Client::connect(port)).collect();
        for (number, client) in stalled.iter_mut().enumerate() {
            client.call(&format!("SUBSCRIBE {}", number % channels));
        }
        let payload = "x".repeat(bytes);
        let request = |channel: usize| encode_command(&["PUBLISH", &channel.to_string(), &payload]);
        let requests: Vec<_> = (0..channels).map(request).collect();
        let mut in_sockets = 0;
        for _ in 0..messages / 1000 {
            for request in requests.iter().cycle().take(1000) {
                publisher.send(request);
            }
            assert!((0..1000).all(|_| publisher.read_reply().starts_with(':')));
            in_sockets = in_sockets.max(socket_bytes(port));
        }
        node.logs(if channels == 1 {
            "resp.max_unread_bytes"
        } else {
            "limits.max_client_memory_bytes"
        });
        let resident = peak_resident_bytes(&node);
        println!(
            "{channels} channels: {} MiB resident, {} MiB in sockets",
            resident / MIB,
            in_sockets / MIB
        );
        assert!(resident + in_sockets < 2048 * MIB);
    }
}

#[test]
#[ignore = "delivers half a million diffs"]
fn a_lobby_of_1000_watchers_takes_30_mb() {
    assert!(lobby_bytes(1000, 1000) < 30_000_000);
}

#[test]
#[ignore = "sends ten gigabytes of snapshots"]
fn a_lobby_of_10000_watchers_takes_300_mb() {
    assert!(lobby_bytes(10_000, 20) < 300_000_000);
}

/// How much a node grows when each player joins a lobby and watches it, on its own connection. The
/// last `late` players join while the others watch.
fn lobby_bytes(players: usize, late: usize) -> usize {
    let (node, port) = start();
    let before = peak_resident_bytes(&node);
    let join = |number: usize| {
        let mut client = Client::connect(port);
        assert_eq!(
            client.call(&format!("TRACK lobby player-{number} online")),
            ":1"
        );
        client
    };
    let next_diff =
        |client: &mut Client| client.read_frame().unwrap().items().pop().unwrap().text();
    let watch = |client: &mut Client| {
        client.call("SUBSCRIBE headcount:presence:lobby");
        assert!(next_diff(client).ends_with(r#""snapshot":true}"#));
    };
    let mut clients: Vec<_> = (0..players - late).map(join).collect();
    clients.iter_mut().for_each(watch);
    for number in players - late..players {
        let mut client = join(number);
        watch(&mut client);
        let arrival = format!(r#"{{"arrived":["player-{number}"]"#);
        assert!(
            clients
                .iter_mut()
                .all(|it| next_diff(it).starts_with(&arrival))
        );
        clients.push(client);
    }
    let bytes = peak_resident_bytes(&node) - before;
    println!("{players} watchers: {} kB", bytes / 1000);
    bytes
}

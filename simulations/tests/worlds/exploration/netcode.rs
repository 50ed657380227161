//! Planted bugs in netcode are found, and their reports show the cause.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_simulations::net::{TcpListener, TcpStream, UdpSocket};
use headcount_simulations::{
    Client, Exploration, Server, ServerResult, Simulation, reached, with_state,
};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};

use super::assert_only_the_bug_fails;
use crate::inspect::secs;

fn simulation() -> Simulation {
    Simulation::new(0)
        .nodes(2)
        .tick(Duration::from_millis(20))
        .player_networks(true)
}

async fn read_commands(stream: TcpStream, has_bug: bool) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut command = Vec::new();
        if has_bug {
            stream.read_buf(&mut command).await?;
        } else {
            stream.read_until(b'\n', &mut command).await?;
            if !command.ends_with(b"\n") {
                command.clear(); // the connection has ended within a command
            }
        }
        if command.is_empty() {
            return Ok(());
        }
        let command = String::from_utf8_lossy(&command);
        assert!(
            matches!(&*command, "move\n" | "fire\n"),
            "unknown command {command:?}"
        );
        reached("a command");
    }
}

async fn send_commands(client: &Client) -> ServerResult {
    let mut stream = TcpStream::connect(client.any_server(4000)).await?;
    for command in ["move\n", "fire\n"].repeat(3) {
        stream.write_all(command.as_bytes()).await?;
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

fn commands(has_bug: bool) -> Exploration {
    let server = move |_| async move {
        let listener = TcpListener::bind("0.0.0.0:4000").await?;
        loop {
            tokio::spawn(read_commands(listener.accept().await?.0, has_bug));
        }
    };
    let simulation = simulation().node(server).clients(2, async |client| {
        while client.is_running() {
            drop(timeout(secs(2), send_commands(&client)).await);
            sleep(secs(1) / 2).await;
        }
        Ok(())
    });
    simulation
        .explore()
        .duration(secs(20))
        .sometimes("a command")
}

async fn fire_shots(server: Server, has_bug: bool) -> ServerResult {
    let socket = UdpSocket::bind("0.0.0.0:5000").await?;
    let (mut seen, mut buffer) = (BTreeSet::new(), [0; 32]);
    loop {
        let length = socket.recv(&mut buffer).await?;
        let shot = String::from_utf8(buffer[..length].to_vec())?;
        if seen.insert(shot.clone()) || has_bug {
            tracing::info!("fires {shot}");
            reached("a shot");
            // A match ends with its server's process.
            let shot = (server.name().to_owned(), server.start(), shot);
            let is_new = with_state(|fired: &mut BTreeSet<_>| fired.insert(shot));
            assert!(is_new, "a shot has fired twice");
        }
    }
}

fn shots(has_bug: bool) -> Exploration {
    let simulation = simulation().node(move |server| fire_shots(server, has_bug));
    let simulation = simulation.clients(2, async |client| {
        let socket = UdpSocket::bind("0.0.0.0:0").await?;
        for number in (0..).take_while(|_| client.is_running()) {
            let shot = format!("{}/{}/{number}", client.name(), client.start());
            socket
                .send_to(shot.as_bytes(), client.any_server(5000))
                .await?;
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    });
    simulation.explore().duration(secs(20)).sometimes("a shot")
}

/// The last line of a kind in a report's timeline.
fn last_line<'a>(report: &'a str, kind: &str) -> &'a str {
    let is_of_kind = |line: &&str| line.split_whitespace().nth(3) == Some(kind);
    report.lines().rfind(is_of_kind).unwrap()
}

#[test]
fn one_read_that_is_taken_for_one_message_is_found() {
    let report = assert_only_the_bug_fails(&commands(true), &commands(false), "unknown command");
    assert!(last_line(&report, "net").contains("a read of"));
}

#[test]
fn a_repeated_datagram_that_fires_twice_is_found() {
    let report = assert_only_the_bug_fails(&shots(true), &shots(false), "fired twice");
    assert!(last_line(&report, "net").contains("arrives a second time"));
}

#[test]
fn the_correct_netcode_passes() {
    commands(false).run(0..2);
    shots(false).run(0..2);
}

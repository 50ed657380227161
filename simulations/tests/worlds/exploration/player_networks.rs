//! What `player_networks` does to sockets and clients, and that nothing changes without it.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use headcount_simulations::net::{TcpListener, TcpStream, UdpSocket};
use headcount_simulations::plan::Disruption;
use headcount_simulations::{Simulation, with_state};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::inspect::secs;

fn simulation(is_realistic: bool) -> Simulation {
    Simulation::new(1).nodes(1).player_networks(is_realistic)
}

/// Runs the clients to their end, and returns the state.
fn outcome<S: Default + Send + 'static>(simulation: Simulation) -> S {
    simulation.run(|world| {
        world.start_all();
        world.stop_clients();
        world.run_for(secs(2));
        with_state(std::mem::take)
    })
}

/// The numbers that arrive, of bursts that a client sends 33 ms apart.
fn datagrams(is_realistic: bool, bursts: u32, size: u32, read_after: Duration) -> Vec<u32> {
    let simulation = simulation(is_realistic).node(move |_| async move {
        let (socket, mut buffer) = (UdpSocket::bind("0.0.0.0:7").await?, [0; 4]);
        sleep(read_after).await;
        loop {
            socket.recv(&mut buffer).await?;
            with_state(|numbers: &mut Vec<u32>| numbers.push(u32::from_be_bytes(buffer)));
        }
    });
    outcome(simulation.clients(1, move |_| async move {
        let socket = UdpSocket::bind("0.0.0.0:0").await?;
        for number in 0..bursts * size {
            if number % size == 0 {
                sleep(Duration::from_millis(33)).await;
            }
            socket.send_to(&number.to_be_bytes(), "n0:7").await?;
        }
        Ok(())
    }))
}

#[test]
fn datagrams_are_lost_repeated_and_reordered() {
    assert!(datagrams(false, 800, 1, secs(0)).into_iter().eq(0..800));
    let numbers = datagrams(true, 800, 1, secs(0));
    let distinct = numbers.iter().collect::<BTreeSet<_>>().len();
    assert!((760..800).contains(&distinct) && distinct < numbers.len() && !numbers.is_sorted());
}

#[test]
fn a_receive_buffer_counts_only_what_has_arrived() {
    assert!(datagrams(true, 2, 1000, secs(0)).len() > 1950);
    assert_eq!(datagrams(true, 2, 1000, secs(4)).len(), 256);
}

#[test]
fn reads_split_and_join_writes_and_lose_nothing() {
    let writes = || (0..200).map(|it| vec![it; if it == 199 { 20_000 } else { 10 }]);
    let reads = |is_realistic| -> Vec<Vec<u8>> {
        let simulation = simulation(is_realistic).node(async |_| {
            let (mut stream, _) = TcpListener::bind("0.0.0.0:7").await?.accept().await?;
            let mut buffer = vec![0; 65_536];
            while let length @ 1.. = stream.read(&mut buffer).await? {
                with_state(|reads: &mut Vec<Vec<u8>>| reads.push(buffer[..length].to_vec()));
            }
            Ok(())
        });
        outcome(simulation.clients(1, move |_| async move {
            let mut stream = TcpStream::connect("n0:7").await?;
            for bytes in writes() {
                stream.write_all(&bytes).await?;
                sleep(Duration::from_millis(10)).await;
            }
            Ok(())
        }))
    };
    assert!(reads(false).into_iter().eq(writes()));
    let reads = reads(true);
    assert!(reads.iter().flatten().copied().eq(writes().flatten()));
    assert!(reads.iter().any(|it| it.first() != it.last()));
    assert!(reads.iter().any(|it| it.len() % 10 != 0));
}

#[test]
fn closing_with_unread_data_resets_the_peer() {
    let error = |is_realistic, request: &'static [u8]| -> Option<ErrorKind> {
        let simulation = simulation(is_realistic).node(async |_| {
            let (mut stream, _) = TcpListener::bind("0.0.0.0:7").await?.accept().await?;
            stream.read_u8().await?;
            sleep(secs(2)).await;
            Ok(())
        });
        outcome(simulation.clients(1, move |_| async move {
            let mut stream = TcpStream::connect("n0:7").await?;
            stream.write_all(request).await?;
            let error = stream.read(&mut [0]).await.err().map(|it| it.kind());
            with_state(|it| *it = error);
            Ok(())
        }))
    };
    assert_eq!(error(true, b"ab"), Some(ErrorKind::ConnectionReset));
    assert_eq!([error(true, b"a"), error(false, b"ab")], [None, None]);
}

#[test]
fn a_client_freezes_and_vanishes_without_closing() {
    let simulation = simulation(true).tick(secs(1) / 20).node(async |_| {
        let listener = TcpListener::bind("0.0.0.0:7").await?;
        loop {
            let (mut stream, _) = listener.accept().await?;
            tokio::spawn(async move {
                let (start, mut is_silent) = (stream.read_u8().await.unwrap(), false);
                loop {
                    let heartbeat = timeout(secs(2), stream.read_u8()).await;
                    let event = match heartbeat {
                        Ok(Err(_)) => return,
                        Ok(Ok(_)) => "is back",
                        Err(_) => "is silent",
                    };
                    if std::mem::replace(&mut is_silent, heartbeat.is_err()) != is_silent {
                        with_state(|it: &mut Vec<String>| it.push(format!("{start} {event}")));
                    }
                }
            });
        }
    });
    let simulation = simulation.clients(1, async |client| {
        let mut stream = TcpStream::connect("n0:7").await?;
        while client.is_running() {
            stream.write_u8(client.start() as u8).await?;
            sleep(secs(1) / 4).await;
        }
        Ok(())
    });
    let exploration = simulation
        .explore()
        .at_end("the server has noticed", |world| {
            let events = with_state(|it: &mut Vec<String>| it.join(", "));
            assert_eq!(events, "1 is silent, 1 is back, 1 is silent");
            assert!(world.is_connected("c0", "n0"));
        });
    exploration.replay(
        r#"{"version": 2, "seed": 1, "storm_ms": 15000, "steps": [
        [5000, {"freeze_client": {"client": 0, "ms": 3000}}],
        [10000, {"crash_client": {"client": 0, "ms": 99000}}]]}"#,
    );
}

#[test]
fn the_faults_of_clients_are_defaults_only_with_player_networks() {
    let has_them = |simulation: Simulation| {
        let exploration = simulation.clients(2, async |_| Ok(())).explore();
        let mut steps = (0..50).flat_map(|seed| exploration.plan(seed).steps);
        steps.any(|(_, it)| {
            matches!(
                it,
                Disruption::DegradeClient { .. } | Disruption::CrashClient { .. }
            )
        })
    };
    assert!(has_them(simulation(true)) && !has_them(Simulation::new(0)));
    let plan = r#"{"version": 2, "seed": 1, "storm_ms": 9, "steps": [[5, {"freeze_client": {"client": 0, "ms": 1}}]]}"#;
    let failure = simulation(true).explore().try_replay(plan).unwrap_err();
    assert!(failure.to_string().contains("has no client"));
}

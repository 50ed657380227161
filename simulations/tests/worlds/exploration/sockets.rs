//! Simulated sockets obey the faults, and servers get their shutdown signal.

use std::io::ErrorKind;

use futures::FutureExt as _;
use headcount_simulations::net::{TcpListener, TcpStream, UdpSocket};
use headcount_simulations::{Client, Server, ServerResult, Simulation, World, with_state};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::time::{sleep, timeout};

use crate::inspect::secs;
use crate::simulator::servers::panic_message;

#[derive(Default, Clone, Copy)]
struct Echoes {
    tcp: u32,
    udp: u32,
    is_closed: bool,
}

async fn echo(_: Server) -> ServerResult {
    let listener = TcpListener::bind("127.0.0.1:7").await?;
    let socket = UdpSocket::bind(("0.0.0.0", 7)).await?;
    let mut buffer = [0; 16];
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (mut reader, mut writer) = accepted?.0.into_split();
                tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
            }
            received = socket.recv_from(&mut buffer) => {
                let (length, from) = received?;
                socket.send_to(&buffer[..length], from).await?;
            }
        }
    }
}

async fn tcp_client(_: Client) -> ServerResult {
    let mut stream = TcpStream::connect("n0:7").await?;
    while stream.write_u8(1).await.is_ok() && stream.read_u8().await.is_ok() {
        with_state(|it: &mut Echoes| it.tcp += 1);
    }
    with_state(|it: &mut Echoes| it.is_closed = true);
    Ok(())
}

async fn udp_client(client: Client) -> ServerResult {
    let socket = UdpSocket::bind("0.0.0.0:0").await?;
    socket.connect(client.any_server(7)).await?;
    while client.is_running() {
        socket.send(b"ping").await?;
        if let Ok(Ok(4)) = timeout(secs(1) / 4, socket.recv(&mut [0; 16])).await {
            with_state(|it: &mut Echoes| it.udp += 1);
        }
    }
    Ok(())
}

/// Whether TCP and UDP work, and whether the connection has closed.
fn observe(world: &mut World) -> [bool; 3] {
    let [before, after] = [(); 2].map(|()| {
        world.run_for(secs(1));
        with_state(|it: &mut Echoes| *it)
    });
    [
        after.tcp > before.tcp,
        after.udp > before.udp,
        after.is_closed,
    ]
}

#[test]
fn sockets_obey_partitions_pauses_crashes_and_power_losses() {
    for is_silent in [false, true] {
        let simulation = Simulation::new(1)
            .nodes(1)
            .node(echo)
            .clients(1, tcp_client)
            .clients(1, udp_client);
        simulation.run(|world| {
            world.start_all();
            assert_eq!(observe(world), [true, true, false]);
            world.partition(&["n0"], &["c0", "c1"]);
            assert_eq!(observe(world), [false; 3]);
            world.heal();
            assert_eq!(observe(world), [true, true, false]);
            world.pause("n0");
            assert_eq!(observe(world), [false; 3]);
            world.resume("n0");
            assert_eq!(observe(world), [true, true, false]);
            if is_silent {
                world.power_off("n0");
            } else {
                world.crash("n0");
            }
            assert_eq!(observe(world), [false, false, !is_silent]);
        });
    }
}

#[test]
fn sockets_close_and_fail_as_real_ones_do() {
    let simulation = Simulation::new(1)
        .nodes(1)
        .node(echo)
        .clients(1, async |_| {
            let (mut reader, mut writer) = TcpStream::connect("n0:7").await?.into_split();
            tokio::spawn(async move { writer.write_all(&vec![1; 3 << 20]).await });
            assert_eq!(reader.read_to_end(&mut Vec::new()).await?, 3 << 20);

            let listener = TcpListener::bind("[::]:0").await?;
            let address = listener.local_addr()?;
            let mut stream = TcpStream::connect(("localhost", address.port())).await?;
            assert_eq!(
                (listener.accept().await?.1, address),
                (stream.local_addr()?, stream.peer_addr()?)
            );
            while stream.write_all(&[0; 1000]).await.is_ok() {}

            let socket = UdpSocket::bind("0.0.0.0:0").await?;
            assert_eq!(socket.send_to(&vec![0; 65_507], "n0:7").await?, 65_507);
            for (error, kind) in [
                (TcpListener::bind(address).await.err(), ErrorKind::AddrInUse),
                (
                    TcpListener::bind("n0:8").await.err(),
                    ErrorKind::AddrNotAvailable,
                ),
                (
                    TcpStream::connect("n0:8").await.err(),
                    ErrorKind::ConnectionRefused,
                ),
                (
                    TcpStream::connect("n9:7").await.err(),
                    ErrorKind::InvalidInput,
                ),
                (socket.send(b"x").await.err(), ErrorKind::NotConnected),
                (
                    socket.send_to(&vec![0; 65_508], "n0:7").await.err(),
                    ErrorKind::InvalidInput,
                ),
            ] {
                assert_eq!(error.map(|it| it.kind()), Some(kind));
            }
            Ok(())
        });
    simulation.run(|world| {
        world.start_all();
        world.stop_clients();
    });
    let outside = TcpListener::bind("127.0.0.1:0")
        .now_or_never()
        .unwrap()
        .unwrap_err();
    assert!(outside.to_string().contains("use tokio::net"));
}

/// Runs one client of one server to its end.
fn run_client<S, C>(server: fn(Server) -> S, client: fn(Client) -> C)
where
    S: Future<Output = ServerResult> + 'static,
    C: Future<Output = ServerResult> + 'static,
{
    Simulation::new(1)
        .nodes(1)
        .node(server)
        .clients(1, client)
        .run(|world| {
            world.start_all();
            world.stop_clients();
        });
}

#[test]
fn a_stream_can_be_peeked_at_and_used_without_waiting() {
    run_client(echo, |_| async {
        let stream = TcpStream::connect("n0:7").await?;
        let mut buffer = [0; 8];
        assert_eq!(
            stream.try_read(&mut buffer).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
        assert_eq!(stream.try_write(b"ping")?, 4);
        assert_eq!(stream.peek(&mut buffer).await?, 4);
        assert_eq!(
            (stream.try_read(&mut buffer[..1])?, &buffer[..4]),
            (1, &b"ping"[..])
        );
        let mut received = Vec::new();
        stream.try_read_buf(&mut received)?;
        assert_eq!(received, b"ing");

        let (total, mut sent, mut echoed, mut was_full) = (1 << 20, 0, 0, false);
        let mut buffer = vec![0; total];
        while echoed < total {
            let interest = if sent < total {
                Interest::READABLE | Interest::WRITABLE
            } else {
                Interest::READABLE
            };
            let ready = stream.ready(interest).await?;
            if ready.is_readable() {
                echoed += stream.try_read(&mut buffer)?;
            }
            if ready.is_writable() {
                sent += stream.try_write(&buffer[sent..])?;
                was_full |= stream.writable().now_or_never().is_none();
            }
        }
        assert!(was_full);
        Ok(())
    });
}

#[test]
fn a_datagram_can_be_peeked_at_and_received_without_waiting() {
    run_client(echo, |client| async move {
        let socket = UdpSocket::bind("0.0.0.0:9").await?;
        let (server, mut buffer) = (client.any_server(7), [0; 8]);
        socket.connect(server).await?;
        socket.try_send_to(b"stranger", socket.local_addr()?)?;
        sleep(secs(1)).await;
        assert_eq!(
            socket.try_peek(&mut buffer).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
        socket.try_send(b"ping")?;
        socket.readable().await?;
        assert_eq!(socket.peek_from(&mut buffer).await?, (4, server));
        assert_eq!(socket.try_recv_from(&mut buffer)?, (4, server));
        assert_eq!(
            socket.try_recv(&mut buffer).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
        Ok(())
    });
}

#[test]
fn axum_knows_the_address_of_a_client() {
    use std::net::SocketAddr;

    use axum::extract::ConnectInfo;
    use axum::serve::ListenerExt as _;

    let server = |_: Server| async {
        let address = async |ConnectInfo(it): ConnectInfo<SocketAddr>| it.to_string();
        let app = axum::Router::new().route("/", axum::routing::get(address));
        let listener = TcpListener::bind("0.0.0.0:80").await?.tap_io(|_| ());
        axum::serve(
            listener,
            app.into_make_service_with_connect_info::<SocketAddr>(),
        )
        .await?;
        Ok(())
    };
    run_client(server, |_| async {
        let (mut stream, mut reply) = (TcpStream::connect("n0:80").await?, String::new());
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
        stream.read_to_string(&mut reply).await?;
        assert!(
            reply.ends_with(&stream.local_addr()?.to_string()),
            "{reply}"
        );
        Ok(())
    });
}

#[test]
fn a_server_runs_its_own_shutdown_code_within_the_deadline() {
    let leave_within = |deadline| {
        let simulation = Simulation::new(1).nodes(2).node(async |server| {
            server.shutdown_signal().await;
            sleep(secs(2)).await;
            server.node().clone().leave().await;
            Ok(())
        });
        simulation.shutdown_timeout(secs(deadline)).run(|world| {
            world.start_all();
            world.leave("n1");
            assert_eq!(world.state_of("n1", "n0"), None);
        });
    };
    leave_within(3);
    let message = panic_message(|| leave_within(2));
    assert!(
        message.contains("the server of n1 has not returned 2s after"),
        "{message}"
    );
}

#[test]
fn a_large_packet_is_lost_or_stalls_its_stream_until_the_network_heals() {
    async fn is_echoed(stream: &mut TcpStream, bytes: usize) -> bool {
        let mut buffer = vec![0; bytes];
        let reply = stream.read_exact(&mut buffer);
        matches!(timeout(secs(1), reply).await, Ok(Ok(_)))
    }

    Simulation::new(1).nodes(2).node(echo).run(|world| {
        world.start_all();
        world.drop_large_packets("n1", "n0");
        assert!(!world.is_connected("n0", "n1"));
        let mut stream = world.on("n1", async |_| {
            let mut stream = TcpStream::connect("n0:7").await.unwrap();
            let socket = UdpSocket::bind("0.0.0.0:0").await.unwrap();
            socket.connect("n0:7").await.unwrap();
            for (bytes, tcp, udp) in [(1350, true, true), (1351, false, false), (1, false, true)] {
                stream.write_all(&vec![0; bytes]).await.unwrap();
                assert_eq!(is_echoed(&mut stream, bytes).await, tcp, "{bytes}");
                socket.send(&vec![0; bytes]).await.unwrap();
                let reply = timeout(secs(1), socket.recv(&mut [0; 16])).await;
                assert_eq!(reply.is_ok(), udp, "{bytes}");
            }
            stream
        });
        world.heal();
        assert!(world.on("n1", async move |_| is_echoed(&mut stream, 1352).await));
    });
}

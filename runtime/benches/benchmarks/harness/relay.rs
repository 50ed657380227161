//! Relays on loopback, which add latency and can limit bandwidth. They run until the process ends.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// One direction of a relay. Its connections, and its clones, share the bandwidth.
#[derive(Clone)]
pub(crate) struct Path {
    delay: Duration,
    time_per_byte: Duration,
    busy_until: Arc<Mutex<Instant>>,
}

impl Path {
    pub(crate) fn new(delay: Duration) -> Self {
        Self {
            delay,
            time_per_byte: Duration::ZERO,
            busy_until: Arc::new(Mutex::new(Instant::now())),
        }
    }

    pub(crate) fn limited(delay: Duration, bytes_per_second: u32) -> Self {
        Self {
            time_per_byte: Duration::from_secs(1) / bytes_per_second,
            ..Self::new(delay)
        }
    }

    /// Whether it is still transmitting earlier bytes.
    pub(crate) fn is_busy(&self) -> bool {
        *self.busy_until.lock() > Instant::now()
    }

    /// Blocks while these bytes are transmitted, and returns when they will arrive.
    fn transmit(&self, bytes: usize) -> Instant {
        let sent_at = {
            let mut busy_until = self.busy_until.lock();
            *busy_until = Instant::now().max(*busy_until) + self.time_per_byte * bytes as u32;
            *busy_until
        };
        thread::sleep(sent_at.saturating_duration_since(Instant::now()));
        sent_at + self.delay
    }

    fn copy(&self, from: &TcpStream, to: &TcpStream) {
        let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a second handle"));
        to.set_nodelay(true).expect("a TCP option");
        let (sender, in_flight) = mpsc::channel();
        let path = self.clone();
        thread::spawn(move || {
            // Connections take turns on a limited path, in pieces of a few packets.
            let mut buffer = vec![
                0;
                if path.time_per_byte.is_zero() {
                    1 << 16
                } else {
                    1 << 12
                }
            ];
            while let Ok(length @ 1..) = from.read(&mut buffer)
                && sender
                    .send((path.transmit(length), buffer[..length].to_vec()))
                    .is_ok()
            {}
        });
        thread::spawn(move || {
            for (due, bytes) in in_flight {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                to.write_all(&bytes)?;
            }
            to.shutdown(Shutdown::Both)
        });
    }
}

/// Relays connections from the port `relay` to the port `server`.
pub(crate) fn relay_tcp(relay: u16, server: u16, to_server: Path, to_client: Path) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, relay)).expect("a free port");
    thread::spawn(move || {
        for incoming in listener.incoming().flatten() {
            if let Ok(outgoing) = TcpStream::connect((Ipv4Addr::LOCALHOST, server)) {
                to_server.copy(&incoming, &outgoing);
                to_client.copy(&outgoing, &incoming);
            }
        }
    });
}

/// Relays gossip from the second port of each pair to the first, without a delay.
pub(crate) fn relay_gossip(ports: [(u16, u16); 3]) {
    let bind = |(_, relay)| UdpSocket::bind((Ipv4Addr::LOCALHOST, relay)).expect("a free port");
    let sockets = Arc::new(ports.map(bind));
    for (index, (node, _)) in ports.into_iter().enumerate() {
        let sockets = Arc::clone(&sockets);
        thread::spawn(move || {
            let mut datagram = vec![0; 1 << 16];
            while let Ok((length, from)) = sockets[index].recv_from(&mut datagram) {
                // Gossip must come from its sender's advertised port.
                if let Some(sender) = ports.iter().position(|(port, _)| *port == from.port()) {
                    let _ =
                        sockets[sender].send_to(&datagram[..length], (Ipv4Addr::LOCALHOST, node));
                }
            }
        });
    }
}

//! A proxy that delays the traffic to and from Redis.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

const ONE_WAY_DELAY: Duration = Duration::from_millis(1);

/// Starts a proxy for a loopback port, and returns its own. It uses threads, because tokio's timers
/// are too coarse.
pub(super) fn start_proxy(upstream_port: u16) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(upstream) = TcpStream::connect((Ipv4Addr::LOCALHOST, upstream_port)) else {
                return;
            };
            forward(client.try_clone().unwrap(), upstream.try_clone().unwrap());
            forward(upstream, client);
        }
    });
    port
}

/// Delays each byte without limiting the bandwidth.
#[allow(clippy::disallowed_methods)] // it delays real sockets
fn forward(mut from: TcpStream, mut to: TcpStream) {
    to.set_nodelay(true).unwrap();
    let (queue, queued) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + ONE_WAY_DELAY;
            if queue.send((due, buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in queued {
            thread::sleep(due - Instant::now());
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // The other end may have closed first.
        let _ = to.shutdown(Shutdown::Both);
    });
}

//! Port allocation for tests.

use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicU16, Ordering};

/// An unused port of 127.0.0.1 that no other test in this process receives. Ports are below the
/// ephemeral range, and each test process starts at a different offset.
///
/// The port is probed by connecting, not by binding: a process that another test spawned at that
/// moment would inherit the socket and hold the port.
pub(crate) fn free_port() -> u16 {
    free_ports(1)
}

/// The first of `count` consecutive free ports.
pub(crate) fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = 10_000 + (std::process::id() % 200) as u16 * 100;
    loop {
        let port = first + NEXT.fetch_add(count, Ordering::Relaxed) % 2_000;
        if (port..port + count).all(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err())
        {
            return port;
        }
    }
}

//! TCP listeners for the HTTP port and the Redis port, as opposed to the port that peers connect
//! to.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

/// The length of the accept queue. A client that overflows it is delayed by a second.
const BACKLOG: u32 = 4096;

/// Listens on the first free address. If none is free, returns the error for the last one.
pub fn bind_first_free(addrs: &[SocketAddr]) -> io::Result<TcpListener> {
    let (last, others) = addrs.split_last().ok_or(io::ErrorKind::AddrNotAvailable)?;
    others
        .iter()
        .find_map(|addr| listen(*addr).ok())
        .map_or_else(|| listen(*last), Ok)
}

fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    // On Windows, `SO_REUSEADDR` would let two processes bind the same port.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

//! TCP ports on which a node listens for others than its peers.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

/// Connections that the system holds until this node takes them. A client beyond it would lose a second.
const BACKLOG: u32 = 4096;

/// Listens at the first address that is free. The error is that of the last.
pub(crate) fn listen_at_first(addrs: &[SocketAddr]) -> io::Result<TcpListener> {
    let (last, others) = addrs.split_last().ok_or(io::ErrorKind::AddrNotAvailable)?;
    others.iter().find_map(|addr| listen(*addr).ok()).map_or_else(|| listen(*last), Ok)
}

fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // On Windows this would let two processes have one port.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

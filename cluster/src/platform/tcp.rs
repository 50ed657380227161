//! TCP listeners for the HTTP port and the Redis port, as opposed to the port that peers connect
//! to.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpListener;

use crate::net::bind;

/// Listens on the first free address. If none is free, returns the error for the last one.
pub fn bind_first_free(addrs: &[SocketAddr]) -> io::Result<TcpListener> {
    let (last, others) = addrs.split_last().ok_or(io::ErrorKind::AddrNotAvailable)?;
    others
        .iter()
        .find_map(|addr| bind::tcp(*addr).ok())
        .map_or_else(|| bind::tcp(*last), Ok)
}

//! Binding sockets. One on `[::]` is dual-stack: it also serves IPv4, which is not the default on
//! Windows, or on Linux with `net.ipv6.bindv6only`.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, UdpSocket};

use crate::primitives::addr::canonical;

/// The length of the accept queue. A client that overflows it is delayed by a second.
const BACKLOG: i32 = 4096;

pub(crate) fn tcp(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = bound_socket(addr, Type::STREAM)?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

pub(super) fn udp(addr: SocketAddr) -> io::Result<UdpSocket> {
    UdpSocket::from_std(bound_socket(addr, Type::DGRAM)?.into())
}

fn bound_socket(addr: SocketAddr, kind: Type) -> io::Result<Socket> {
    let addr = canonical(addr);
    let socket = Socket::new(Domain::for_address(addr), kind, None)?;
    socket.set_nonblocking(true)?;
    // With UDP or on Windows, `SO_REUSEADDR` would let two processes bind the same port.
    if cfg!(unix) && kind == Type::STREAM {
        socket.set_reuse_address(true)?;
    }
    if addr.ip() == Ipv6Addr::UNSPECIFIED {
        // A system without dual-stack sockets can still serve IPv6.
        let _ = socket.set_only_v6(false);
    }
    socket.bind(&addr.into())?;
    Ok(socket)
}

//! Simulated TCP and UDP sockets, with the names and methods of `tokio::net`.
//!
//! They obey partitions, pauses and crashes, and work only in a simulated server, client or service. One
//! conditional import switches a server over:
//!
//! ```
//! #[cfg(test)]
//! use headcount_simulations::net;
//! #[cfg(not(test))]
//! use tokio::net;
//!
//! async fn listen() -> std::io::Result<net::TcpListener> {
//!     net::TcpListener::bind("0.0.0.0:4000").await
//! }
//! ```
//!
//! A machine has one address, for which loopback and unspecified addresses also stand. Its name is
//! its host name, as in `"n0:4000"`. With the feature `axum`, `axum::serve` accepts the listener.
//! For `ConnectInfo<SocketAddr>`, pass `listener.tap_io(|_| ())` from `axum::serve::ListenerExt`,
//! which works with both listeners; axum implements it directly only for tokio's.
//!
//! The sockets have tokio's common methods, including `peek`, `readable`, `writable` and those that
//! begin with `try_`, except `try_io`. The halves of a split stream implement only `AsyncRead` and
//! `AsyncWrite`.

pub mod tcp;
mod udp;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};

pub use self::tcp::{TcpListener, TcpStream};
pub use self::udp::UdpSocket;
use crate::simulator::full::network::SimulatedNetwork;
use crate::simulator::full::{context, machine};

/// An address, or a host name and a port.
pub trait ToSocketAddrs {
    /// Formats it as `host:port`.
    fn to_host_and_port(&self) -> String;
}

macro_rules! impl_to_socket_addrs {
    ($($type:ty),* => $format:expr) => {$(
        impl ToSocketAddrs for $type {
            fn to_host_and_port(&self) -> String {
                $format(self)
            }
        }
    )*};
}

impl_to_socket_addrs!(str, String, SocketAddr, SocketAddrV4, SocketAddrV6 => ToString::to_string);
impl_to_socket_addrs!((&str, u16), (String, u16), (IpAddr, u16), (Ipv4Addr, u16), (Ipv6Addr, u16) => join);

fn join((host, port): &(impl std::fmt::Display, u16)) -> String {
    format!("{host}:{port}")
}

impl<T: ToSocketAddrs + ?Sized> ToSocketAddrs for &T {
    fn to_host_and_port(&self) -> String {
        (**self).to_host_and_port()
    }
}

/// Resolves the name of a machine.
#[allow(clippy::unused_async)] // as in tokio
pub async fn lookup_host(host: impl ToSocketAddrs) -> io::Result<impl Iterator<Item = SocketAddr>> {
    resolve(&host).map(|(_, addr)| std::iter::once(addr))
}

/// The network of the running process, and the address as that process means it.
fn resolve(addr: &impl ToSocketAddrs) -> io::Result<(SimulatedNetwork, SocketAddr)> {
    let current = context::current().and_then(|it| Some((it.machine.get()?, it)));
    let (index, context) = current.ok_or_else(|| io::Error::other(
        "simulated sockets work only in a server or client of a simulation; elsewhere use tokio::net"))?;
    let text = addr.to_host_and_port();
    let invalid =
        |reason| io::Error::new(io::ErrorKind::InvalidInput, format!("{text:?} {reason}"));
    let parts = text
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| invalid("is not of the form host:port"))?;
    let own = machine::ip(index);
    let ip = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() || ip.is_unspecified() => own,
        Ok(ip) => ip,
        Err(_) if host == "localhost" => own,
        Err(_) => context
            .resolve(host)
            .ok_or_else(|| invalid("names no machine of this simulation"))?,
    };
    Ok((
        SimulatedNetwork::new(index, own, &context.fabric),
        SocketAddr::new(ip, port),
    ))
}

//! Where the seeds are, as seen from this machine. These functions block while they resolve names.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use headcount_cluster::primitives::addr::canonical;
use headcount_cluster::primitives::ports;

/// The way to one address of a seed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    pub(super) seed: IpAddr,
    /// The address of this machine from which packets to it are sent.
    pub(super) source: IpAddr,
}

/// The routes to those seeds that resolve and have one. No packet is sent to a seed.
pub(super) fn routes(seeds: &[String]) -> Vec<Route> {
    let addrs = seeds.iter().flat_map(|seed| resolve(seed));
    addrs.filter_map(|addr| route(addr).ok()).collect()
}

/// Whether a seed leads only to other machines. A name that does not resolve is not this machine's.
pub(crate) fn is_remote(seed: &str) -> bool {
    let is_local = |addr: SocketAddr| {
        addr.ip().is_loopback() || route(addr).is_ok_and(|it| it.source == it.seed)
    };
    !resolve(seed).any(is_local)
}

/// Like [`is_remote`], but never blocks, and so is false for a name.
pub(crate) fn is_remote_address(seed: &str) -> bool {
    ports::split(seed).is_some_and(|(first, _)| first.parse::<SocketAddr>().is_ok())
        && is_remote(seed)
}

fn resolve(seed: &str) -> impl Iterator<Item = SocketAddr> {
    let addrs = ports::split(seed).and_then(|(first, _)| first.to_socket_addrs().ok());
    addrs.into_iter().flatten().map(canonical)
}

fn route(seed: SocketAddr) -> io::Result<Route> {
    let any = match seed {
        SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(seed)?;
    Ok(Route {
        seed: seed.ip(),
        source: socket.local_addr()?.ip(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_with_a_port_range_has_a_route_and_a_malformed_one_has_none() {
        let found = routes(&["127.0.0.1:7946-7949".to_owned(), "no port".to_owned()]);
        let sources: Vec<_> = found.iter().map(|it| it.source).collect();
        assert_eq!(sources, [Ipv4Addr::LOCALHOST]);
    }
}

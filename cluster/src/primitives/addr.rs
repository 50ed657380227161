//! IPv4-mapped addresses.
//!
//! A socket on `[::]` reports an IPv4 peer as `::ffff:10.0.0.1`, which neither equals `10.0.0.1`
//! nor counts as loopback. Addresses are therefore made canonical where they enter the process: at
//! sockets, at the resolver and in settings.

use std::net::{IpAddr, SocketAddr};

/// Converts an IPv4-mapped address to IPv4. Any other is unchanged, including its scope.
pub fn canonical(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        IpAddr::V4(ip) => (ip, addr.port()).into(),
        IpAddr::V6(_) => addr,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mapped_address_changes() {
        for (given, expected) in [
            ("[::ffff:10.0.0.1]:7", "10.0.0.1:7"),
            ("10.0.0.1:7", "10.0.0.1:7"),
            ("[::1]:7", "[::1]:7"),
            ("[fe80::1%2]:7", "[fe80::1%2]:7"),
        ] {
            assert_eq!(canonical(given.parse().unwrap()).to_string(), expected);
        }
    }
}

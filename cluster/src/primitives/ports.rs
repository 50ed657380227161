//! Port ranges, such as `10.0.0.5:7946-7955`.
//!
//! Processes on one machine that share their settings each bind the first free port of the range. A
//! range is represented as its first address and the number of additional ports.

use std::net::SocketAddr;

use crate::primitives::limits::MAX_PORTS;

/// Splits an address with a port range into its first address and the number of additional ports.
/// An address without a range is returned unchanged and is not validated.
///
/// Returns `None` if a bound is not a port number, or if the range starts at port 0, is descending
/// or has more than [`MAX_PORTS`] ports.
pub fn split(text: &str) -> Option<(&str, u16)> {
    let Some((first, last)) = text
        .rsplit_once(':')
        .and_then(|(_, ports)| ports.split_once('-'))
    else {
        return Some((text, 0));
    };
    let address = &text[..text.len() - last.len() - 1];
    let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
    let spare = last.checked_sub(first)?;
    (first > 0 && usize::from(spare) < MAX_PORTS).then_some((address, spare))
}

/// Yields `first`, and then the same address with each of the next `spare` ports.
pub fn addrs(first: SocketAddr, spare: u16) -> impl Iterator<Item = SocketAddr> {
    (first.port()..=first.port().saturating_add(spare)).map(move |port| {
        let mut addr = first;
        addr.set_port(port);
        addr
    })
}

/// Expands a `host:port` with a port range into its addresses. Any other text is returned
/// unchanged.
pub fn expand(text: &str) -> Vec<String> {
    match split(text).and_then(|(first, spare)| Some((first.rsplit_once(':')?, spare))) {
        Some(((host, first), spare @ 1..)) => {
            let first: u16 = first.parse().unwrap_or_default();
            (first..=first.saturating_add(spare))
                .map(|port| format!("{host}:{port}"))
                .collect()
        }
        _ => vec![text.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_its_first_address_and_the_ports_after_it() {
        for (text, expected) in [
            ("10.0.0.5:7946-7955", ("10.0.0.5:7946", 9)),
            ("[fd00::1]:7946-7947", ("[fd00::1]:7946", 1)),
            (
                "game-1.eu-west.internal:7946-8009",
                ("game-1.eu-west.internal:7946", 63),
            ),
            ("a:65535-65535", ("a:65535", 0)),
            // These have no range. They are validated as addresses elsewhere.
            ("game-1.internal:7946", ("game-1.internal:7946", 0)),
            ("game-1", ("game-1", 0)),
            ("fd00::1", ("fd00::1", 0)),
            ("", ("", 0)),
        ] {
            assert_eq!(split(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn an_invalid_range_is_refused() {
        for text in [
            "a:7955-7946",
            "a:7946-",
            "a:-7955",
            "a:-",
            "a:0-9",
            "a:7946-8010",
            "a:65535-65536",
            "a:7946-7950-7955",
            "a:x-y",
            "a:7946 - 7955",
            "a:7946-ü",
        ] {
            assert_eq!(split(text), None, "{text}");
        }
    }

    #[test]
    fn a_name_with_a_range_expands_to_one_name_per_port() {
        assert_eq!(
            expand("game-1.internal:7946-7948"),
            [
                "game-1.internal:7946",
                "game-1.internal:7947",
                "game-1.internal:7948"
            ]
        );
        assert_eq!(
            expand("[fd00::1]:65534-65535"),
            ["[fd00::1]:65534", "[fd00::1]:65535"]
        );
        for alone in ["game-1:7946", "game-1", "a:9-1", ""] {
            assert_eq!(expand(alone), [alone]);
        }
    }

    #[test]
    fn each_port_of_a_range_has_an_address() {
        let ports = |first: &str, spare| {
            addrs(first.parse().unwrap(), spare)
                .map(|addr| addr.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(ports("127.0.0.1:7946", 0), ["127.0.0.1:7946"]);
        assert_eq!(ports("[::1]:65534", 1), ["[::1]:65534", "[::1]:65535"]);
    }
}

//! The choice of the address that a node advertises.
//!
//! `advertise` may describe an address instead of giving one, so that replicas can share their
//! settings. A description must match exactly one address, or one that leads to the seeds. A guess
//! would let the node start with an address that its peers cannot reach, and that could change at the
//! next start.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use ipnet::IpNet;

use super::ConfigError;
use super::seed_routes::{self, Route};

const AUTO: &str = "auto";

const FORMS: &str = "an IP address, `auto`, an interface, a subnet or a host name, with an optional \
                     port, such as 10.0.0.1:7946, eth0 or 10.0.0.0/24";

/// An address of this machine.
#[derive(Debug)]
struct LocalAddr {
    interface: String,
    ip: IpAddr,
    is_up: bool,
}

/// Finds the address that `text` describes, for a node that listens on `listen`. Port 0 stands for
/// the port that the node will bind.
pub(super) fn resolve(
    text: &str,
    listen: IpAddr,
    seeds: &[String],
) -> Result<SocketAddr, ConfigError> {
    let refuse =
        |why, allowed| ConfigError::bad_value("advertise", format!("{text:?}{why}"), allowed);
    let local = local_addrs().map_err(|error| {
        let why = format!(", while the interfaces cannot be listed ({error})");
        refuse(why, "an IP address".to_owned())
    })?;
    let routes = || {
        let routes = seed_routes::routes(seeds);
        if routes.is_empty() && !seeds.is_empty() {
            tracing::warn!(
                "`advertise` matches several addresses, and no seed resolves to an address with a \
                 route, so IPv4 is preferred; if the nodes use IPv6, set `advertise` to their subnet"
            );
        }
        routes
    };
    choose(text, listen, &local, look_up, routes).map_err(|error| match error {
        Mismatch::Malformed => refuse(String::new(), FORMS.to_owned()),
        Mismatch::NoAddress(why) => {
            let all = describe(local.iter().map(|it| it.ip), &local);
            let allowed =
                format!("an address at which other nodes reach this one; this machine has {all}");
            refuse(format!(", which {why}"), allowed)
        }
        Mismatch::Ambiguous(candidates) => refuse(
            format!(", which matches {}", describe(candidates, &local)),
            "an IP address, interface or subnet that selects one of them".to_owned(),
        ),
    })
}

/// Why a description selects no address.
#[derive(Debug, PartialEq, Eq)]
enum Mismatch {
    Malformed,
    NoAddress(String),
    Ambiguous(Vec<IpAddr>),
}

fn choose(
    text: &str,
    listen: IpAddr,
    local: &[LocalAddr],
    look_up: impl FnOnce(&str) -> io::Result<Vec<IpAddr>>,
    routes: impl FnOnce() -> Vec<Route>,
) -> Result<SocketAddr, Mismatch> {
    let is_interface = |name: &str| local.iter().any(|it| it.interface == name);
    // The name of an interface may itself end like a port, as in `eth0:1`.
    let (name, port) = split_port(text)
        .filter(|_| !is_interface(text))
        .unwrap_or((text, 0));
    let mut candidates = if name == AUTO && !listen.is_unspecified() {
        vec![listen]
    } else if name == AUTO {
        let mut ips = select_local(local, listen, |it| it.is_up && !it.ip.is_loopback())?;
        prefer(&mut ips, |ip| !is_on_loopback_interface(*ip, local));
        ips
    } else if let Ok(subnet) = name.trim_matches(['[', ']']).parse::<IpNet>() {
        select_local(local, listen, |it| subnet.contains(&it.ip))?
    } else if is_interface(name) {
        select_local(local, listen, |it| it.interface == name)?
    } else if is_host_name(name) {
        let found = look_up(name).map_err(|error| {
            Mismatch::NoAddress(format!(
                "is neither an interface nor a host name that resolves ({error})"
            ))
        })?;
        select_resolved(found, listen, local)?
    } else if name.contains(['/', ':', '.']) || name.is_empty() {
        return Err(Mismatch::Malformed);
    } else {
        return Err(Mismatch::NoAddress("is not an interface".to_owned()));
    };
    candidates.sort_unstable();
    candidates.dedup();
    if candidates.len() > 1 {
        let routes = routes();
        prefer(&mut candidates, |ip| {
            routes.iter().any(|it| it.source == *ip)
        });
        prefer(&mut candidates, IpAddr::is_ipv4);
        // Other nodes contact this one there, although it may send from a temporary address.
        prefer(&mut candidates, |ip| routes.iter().any(|it| it.seed == *ip));
    }
    match candidates[..] {
        [ip] => Ok(SocketAddr::new(ip, port)),
        _ => Err(Mismatch::Ambiguous(candidates)),
    }
}

/// The matching addresses on which the node listens.
fn select_local(
    local: &[LocalAddr],
    listen: IpAddr,
    is_match: impl Fn(&LocalAddr) -> bool,
) -> Result<Vec<IpAddr>, Mismatch> {
    let matches = local.iter().filter(|it| is_match(it));
    let ips: Vec<IpAddr> = matches.map(|it| it.ip).collect();
    if ips.is_empty() {
        Err(Mismatch::NoAddress("matches no usable address".to_owned()))
    } else if listen.is_unspecified() {
        Ok(ips)
    } else if ips.contains(&listen) {
        Ok(vec![listen])
    } else {
        Err(Mismatch::NoAddress(format!(
            "does not match {listen}, the only address of `listen`"
        )))
    }
}

/// The addresses of a host name. One of another machine is allowed, because it may be forwarded to
/// this one. A name that lists all replicas selects this one.
fn select_resolved(
    mut ips: Vec<IpAddr>,
    listen: IpAddr,
    local: &[LocalAddr],
) -> Result<Vec<IpAddr>, Mismatch> {
    // Debian resolves a machine's own name to 127.0.1.1.
    ips.retain(|ip| !is_link_local(*ip) && (!ip.is_loopback() || *ip == listen));
    if ips.is_empty() {
        let why = "resolves only to loopback or link-local addresses";
        return Err(Mismatch::NoAddress(why.to_owned()));
    }
    prefer(&mut ips, |ip| *ip == listen);
    prefer(&mut ips, |ip| local.iter().any(|it| it.ip == *ip));
    Ok(ips)
}

/// Load balancers and WSL put addresses there that do not identify this machine.
fn is_on_loopback_interface(ip: IpAddr, local: &[LocalAddr]) -> bool {
    // An alias such as `lo:1` belongs to `lo`.
    fn device(addr: &LocalAddr) -> Option<&str> {
        addr.interface.split(':').next()
    }
    let is_loopback = |name| (local.iter()).any(|it| device(it) == name && it.ip.is_loopback());
    (local.iter().filter(|it| it.ip == ip)).all(|it| is_loopback(device(it)))
}

/// Keeps only the preferred addresses, if there are any.
fn prefer(ips: &mut Vec<IpAddr>, is_preferred: impl Fn(&IpAddr) -> bool) {
    if ips.iter().any(&is_preferred) {
        ips.retain(is_preferred);
    }
}

fn split_port(text: &str) -> Option<(&str, u16)> {
    let (name, port) = text.rsplit_once(':')?;
    Some((name, port.parse().ok()?))
}

/// A name may not end in a number, because the resolver would read the mistyped `10.0.1` as an
/// IP address.
fn is_host_name(name: &str) -> bool {
    let last_label = name.trim_end_matches('.').rsplit('.').next();
    last_label.is_some_and(|label| !label.bytes().all(|it| it.is_ascii_digit()))
        && (name.bytes()).all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it))
}

/// Such an address is not routed, and most interfaces have one beside their real address.
fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Lists addresses with their interfaces.
fn describe(ips: impl IntoIterator<Item = IpAddr>, local: &[LocalAddr]) -> String {
    let describe = |ip| match local.iter().find(|it| it.ip == ip) {
        Some(addr) => format!("{ip} ({})", addr.interface),
        None => format!("{ip}"),
    };
    let list = ips.into_iter().map(describe);
    list.reduce(|all, next| format!("{all}, {next}"))
        .unwrap_or_else(|| "none".to_owned())
}

/// This machine's addresses, except link-local ones.
fn local_addrs() -> io::Result<Vec<LocalAddr>> {
    let interfaces = if_addrs::get_if_addrs()?.into_iter();
    let addrs = interfaces.map(|it| LocalAddr {
        ip: it.ip(),
        is_up: it.is_oper_up(),
        interface: it.name,
    });
    Ok(addrs.filter(|it| !is_link_local(it.ip)).collect())
}

fn look_up(name: &str) -> io::Result<Vec<IpAddr>> {
    let addrs = (name, 0).to_socket_addrs()?;
    Ok(addrs.map(|addr| addr.ip().to_canonical()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: &str = "0.0.0.0";
    const CONTAINER: &str = "lo=127.0.0.1 lo=::1 eth0=fd00::5 eth0=10.0.0.5 down0=172.17.0.1";
    const IPV6_POD: &str = "lo=127.0.0.1 eth0=fd00::5";
    const SERVER: &str = "lo=127.0.0.1 eth0=10.0.0.5 eth0:1=10.0.0.6 eth1=10.1.0.5 eth1=10.1.0.6";

    fn ips(list: &str) -> Vec<IpAddr> {
        list.split(' ').map(|ip| ip.parse().unwrap()).collect()
    }

    fn choose_on(machine: &str, listen: &str, text: &str) -> Result<String, Mismatch> {
        choose_with_routes(machine, listen, text, "")
    }

    /// Each route is written as `seed<source`.
    fn choose_with_routes(
        machine: &str,
        listen: &str,
        text: &str,
        routes: &str,
    ) -> Result<String, Mismatch> {
        let routes = routes.split(' ').filter_map(|it| it.split_once('<'));
        let routes = routes.map(|(seed, source)| Route {
            seed: seed.parse().unwrap(),
            source: source.parse().unwrap(),
        });
        let addrs = machine.split(' ').map(|it| it.split_once('=').unwrap());
        let local: Vec<LocalAddr> = addrs
            .map(|(interface, ip)| LocalAddr {
                interface: interface.to_owned(),
                ip: ip.parse().unwrap(),
                is_up: !interface.starts_with("down"),
            })
            .collect();
        let look_up = |name: &str| match name {
            "game-1" => Ok(ips("127.0.1.1 fd00::5 10.0.0.5 10.0.0.5")),
            "public.example" => Ok(ips("192.0.2.1")),
            "replicas" => Ok(ips("10.0.0.4 10.0.0.5")),
            "others" => Ok(ips("10.0.0.3 10.0.0.4")),
            "localhost" => Ok(ips("::1 127.0.0.1")),
            _ => Err(io::ErrorKind::NotFound.into()),
        };
        choose(text, listen.parse().unwrap(), &local, look_up, || {
            routes.collect()
        })
        .map(|addr| addr.to_string())
    }

    #[test]
    fn each_form_selects_its_address() {
        for (machine, listen, text, expected) in [
            (CONTAINER, ANY, "auto", "10.0.0.5:0"),
            (CONTAINER, "::", "auto:7", "10.0.0.5:7"),
            (IPV6_POD, ANY, "auto", "[fd00::5]:0"),
            (SERVER, "10.1.0.5", "auto", "10.1.0.5:0"),
            (CONTAINER, ANY, "eth0", "10.0.0.5:0"),
            (SERVER, ANY, "eth0:7", "10.0.0.5:7"),
            (SERVER, ANY, "eth0:1", "10.0.0.6:0"),
            (SERVER, ANY, "eth0:1:7", "10.0.0.6:7"),
            (SERVER, "10.1.0.6", "eth1", "10.1.0.6:0"),
            (CONTAINER, ANY, "10.0.0.0/8", "10.0.0.5:0"),
            (CONTAINER, ANY, "10.0.0.0/24:7", "10.0.0.5:7"),
            (CONTAINER, ANY, "fd00::/64", "[fd00::5]:0"),
            (CONTAINER, ANY, "fd00::/64:7", "[fd00::5]:7"),
            (CONTAINER, ANY, "[fd00::/64]:7", "[fd00::5]:7"),
            (CONTAINER, ANY, "game-1", "10.0.0.5:0"),
            (IPV6_POD, ANY, "game-1", "[fd00::5]:0"),
            (CONTAINER, ANY, "public.example:7", "192.0.2.1:7"),
            (CONTAINER, ANY, "replicas", "10.0.0.5:0"),
            (CONTAINER, "127.0.0.1", "localhost", "127.0.0.1:0"),
        ] {
            let chosen = choose_on(machine, listen, text);
            assert_eq!(chosen.as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn of_several_addresses_the_one_that_leads_to_the_seeds_is_selected() {
        const TEMPORARY: &str = "eth0=10.0.0.5 eth0=fd00::5 eth0=fd00::abc";
        for (machine, text, routes, expected) in [
            (CONTAINER, "auto", "fd00::1<fd00::5", "[fd00::5]:0"),
            (CONTAINER, "eth0", "fd00::1<fd00::5", "[fd00::5]:0"),
            (CONTAINER, "game-1", "fd00::1<fd00::5", "[fd00::5]:0"),
            (CONTAINER, "10.0.0.0/8", "fd00::1<fd00::5", "10.0.0.5:0"),
            (
                CONTAINER,
                "auto",
                "fd00::1<fd00::5 10.0.0.1<10.0.0.5",
                "10.0.0.5:0",
            ),
            (CONTAINER, "auto", "::1<::1", "10.0.0.5:0"),
            (SERVER, "auto", "10.1.0.1<10.1.0.5", "10.1.0.5:0"),
            (
                TEMPORARY,
                "auto",
                "fd00::1<fd00::abc fd00::5<fd00::5",
                "[fd00::5]:0",
            ),
        ] {
            let chosen = choose_with_routes(machine, ANY, text, routes);
            assert_eq!(chosen.as_deref(), Ok(expected), "{text} {routes}");
        }
        let routes = "10.0.0.1<10.0.0.5 10.1.0.1<10.1.0.5";
        let expected = Mismatch::Ambiguous(ips("10.0.0.5 10.1.0.5"));
        assert_eq!(
            choose_with_routes(SERVER, ANY, "auto", routes),
            Err(expected)
        );
    }

    #[test]
    fn an_address_of_the_loopback_interface_is_selected_only_if_there_is_no_other() {
        for (machine, expected) in [
            ("lo=127.0.0.1 lo=10.255.255.254 eth0=10.0.0.5", "10.0.0.5:0"),
            ("lo=127.0.0.1 lo:1=192.0.2.1 eth0=fd00::5", "[fd00::5]:0"),
            ("lo=127.0.0.1 lo=10.0.0.5", "10.0.0.5:0"),
        ] {
            assert_eq!(choose_on(machine, ANY, "auto").as_deref(), Ok(expected));
        }
    }

    #[test]
    fn an_ambiguous_choice_is_refused_with_its_candidates() {
        for (text, candidates) in [
            ("auto", "10.0.0.5 10.0.0.6 10.1.0.5 10.1.0.6"),
            ("eth1", "10.1.0.5 10.1.0.6"),
            ("10.0.0.0/24", "10.0.0.5 10.0.0.6"),
            ("others", "10.0.0.3 10.0.0.4"),
        ] {
            let expected = Mismatch::Ambiguous(ips(candidates));
            assert_eq!(choose_on(SERVER, ANY, text), Err(expected));
        }
    }

    #[test]
    fn a_choice_that_peers_could_not_reach_is_refused() {
        for (machine, listen, text) in [
            ("lo=127.0.0.1", ANY, "auto"),
            (CONTAINER, ANY, "eth9"),
            (CONTAINER, ANY, "Ethernet 2"),
            (CONTAINER, ANY, "192.168.0.0/16"),
            (CONTAINER, ANY, "localhost"),
            (CONTAINER, "127.0.0.1", "eth0"),
        ] {
            let chosen = choose_on(machine, listen, text);
            assert!(matches!(chosen, Err(Mismatch::NoAddress(_))), "{text}");
        }
    }

    #[test]
    fn a_mistyped_address_is_not_looked_up() {
        for text in [
            "",
            ":7",
            "10.0.1",
            "10.0.0.256",
            "10.0.0.0/33",
            "eth0:65536",
            "fd00:::1",
        ] {
            let chosen = choose_on(CONTAINER, ANY, text);
            assert_eq!(chosen, Err(Mismatch::Malformed), "{text}");
        }
    }

    #[test]
    fn a_refusal_lists_the_addresses_of_this_machine() {
        let error = resolve("0.0.0.0/32", ANY.parse().unwrap(), &[]).unwrap_err();
        assert!(error.to_string().contains("127.0.0.1 ("), "{error}");
    }
}

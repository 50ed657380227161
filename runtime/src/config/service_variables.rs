//! The environment variables that Kubernetes sets in a pod for each Service of its namespace.
//!
//! Those of a Service named `headcount` or `headcount-…` have the prefix of the settings. They are
//! recognized by name and value together, because a name is not enough: the Service
//! `headcount-redis` sets `HEADCOUNT_REDIS_PORT`, which is also a setting.

use std::net::IpAddr;

/// Whether Kubernetes could have set this variable for a Service.
pub(super) fn is_service_variable(name: &str, value: &str) -> bool {
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    let is_ip = value.parse::<IpAddr>().is_ok();
    let is_protocol = |text: &str| matches!(&*text.to_lowercase(), "tcp" | "udp" | "sctp");
    let is_url = (value.split_once("://")).is_some_and(|(scheme, _)| is_protocol(scheme));
    let words: Vec<&str> = name.split('_').collect();
    // The name of a port may follow.
    if words.windows(2).any(|pair| pair == ["SERVICE", "PORT"]) && is_port(value) {
        return true;
    }
    match words[..] {
        [.., "SERVICE", "HOST"] => is_ip,
        [.., "PORT", port, protocol, field] if is_port(port) && is_protocol(protocol) => {
            matches!(field, "PROTO" | "PORT" | "ADDR")
        }
        [.., "PORT", port, protocol] if is_port(port) && is_protocol(protocol) => is_url,
        [.., "PORT"] => is_url,
        _ => false,
    }
}

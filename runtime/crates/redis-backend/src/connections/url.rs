//! Redis URLs: parsing, and the refusal of every part that the parser would drop.
//!
//! Other clients accept options such as `?db=3`. Obeying them would move a program that has always
//! had one to other data, so each is refused with the form that works. Any part of a malformed URL
//! can be a password, so no message repeats anything from it.

use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo as _};

const MALFORMED: &str = "it is not a Redis URL";

/// What a URL leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerKind {
    Data,
    Sentinel,
}

pub(crate) struct RedisUrl {
    pub(crate) info: ConnectionInfo,
    /// Whether it is a Sentinel's, with the option `tls=false`.
    pub(crate) declines_tls: bool,
}

impl RedisUrl {
    /// The error says what is wrong, and what to write instead.
    pub(crate) fn parse(text: &str, kind: ServerKind) -> Result<Self, String> {
        let malformed = |reason: &str| format!("{reason}; the format is {}", kind.format());
        // In a .NET connection string, the text after a password's `@` would be shown as the host.
        let url = redis::parse_redis_url(text)
            .filter(|_| !text.to_ascii_lowercase().contains(",password="))
            .ok_or_else(|| malformed(MALFORMED))?;
        if url.fragment().is_some() {
            return Err(malformed(
                "nothing may follow a `#`, and certificates are always verified",
            ));
        }
        let info = url.clone().into_connection_info().map_err(|error| {
            // The rest of the message repeats a value.
            malformed(error.to_string().split(" - ").next().unwrap_or(MALFORMED))
        })?;
        let has_login = !url.username().is_empty() || url.password().is_some();
        let allowed: &[&str] = match info.addr() {
            ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. }
                if !is_host(host) =>
            {
                return Err(malformed("its host is not a valid host name or IP address"));
            }
            ConnectionAddr::Unix(_) if has_login => return Err(LOGIN_ADVICE.to_owned()),
            ConnectionAddr::Unix(_) => &["protocol", "db", "user", "pass"],
            _ => &["protocol"],
        };
        let may_decline_tls =
            kind == ServerKind::Sentinel && matches!(info.addr(), ConnectionAddr::Tcp(..));
        let options: Vec<_> = url.query_pairs().collect();
        let mut declines_tls = false;
        for (index, (name, value)) in options.iter().enumerate() {
            let number = index + 1;
            if options[..index].iter().any(|earlier| earlier.0 == *name) {
                return Err(format!(
                    "its option number {number} repeats an earlier one; remove one of them"
                ));
            } else if may_decline_tls && name == "tls" && value == "false" {
                declines_tls = true;
            } else if !allowed.contains(&&**name) {
                return Err(format!(
                    "its option number {number} is not supported; {}",
                    kind.advice(name)
                ));
            }
        }
        if kind == ServerKind::Sentinel && info.redis_settings().db() != 0 {
            return Err(kind.advice("db").to_owned());
        }
        Ok(Self { info, declines_tls })
    }
}

const LOGIN_ADVICE: &str = "write the login as redis://user:password@host:port, or as \
                            unix:///path?user=user&pass=password";

impl ServerKind {
    fn format(self) -> &'static str {
        match self {
            Self::Data => {
                "redis://user:password@host:port/database without quotation marks, and in a \
                 password `#` is %23, `/` %2F, `?` %3F, `@` %40 and `%` %25; or set the password \
                 separately (`password`)"
            }
            Self::Sentinel => {
                "host:port or redis://user:password@host:port, without quotation marks"
            }
        }
    }

    /// What to write instead of an option.
    fn advice(self, option: &str) -> &'static str {
        match (option, self) {
            ("db" | "database", Self::Data) => {
                "write the database as redis://host:port/NUMBER. If headcount has run with this \
                 option, it has ignored it, so remove it to keep the existing data"
            }
            ("db" | "database", Self::Sentinel) => {
                "a Sentinel has no databases, so choose the primary's with `database`"
            }
            ("ssl" | "tls", Self::Data) => {
                "write rediss://host:port for TLS, or redis://host:port for none"
            }
            ("ssl" | "tls", Self::Sentinel) => {
                "write rediss://host:port for TLS, or redis://host:port?tls=false for none"
            }
            ("user" | "username" | "pass" | "password", _) => LOGIN_ADVICE,
            _ => {
                "remove it. Certificates, timeouts, the key prefix and Sentinels have settings of \
                 their own, such as `root_certificates` and `command_timeout`, and in a password `?` \
                 is %3F and `&` %26"
            }
        }
    }
}

/// Whether `text` is a host name or an IP address. Only an address may contain colons.
pub(crate) fn is_host(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    (!text.is_empty() && text.bytes().all(is_allowed)) || text.parse::<std::net::IpAddr>().is_ok()
}

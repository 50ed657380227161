//! Redis URLs: parsing, and warnings of the options that have no effect.
//!
//! Other clients accept options such as `?db=3`. Obeying them would move a program that has always
//! had one to other data, so each is reported with the form that works. Any part of a malformed URL
//! can be a password, so no message repeats the URL or the text of a value.

use std::io::{self, Write as _};

use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo as _};
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, dispatcher};

/// Quotation marks that an environment file or a web page leaves in a value.
pub(crate) const QUOTES: [char; 5] = ['"', '\'', '`', '\u{2018}', '\u{201c}'];

const QUOTED: &str = "it has quotation marks as part of its value, so remove them";

pub(crate) struct RedisUrl {
    pub(crate) info: ConnectionInfo,
    /// The names and values of the query.
    options: Vec<(String, String)>,
    has_fragment: bool,
}

impl RedisUrl {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.trim_start().starts_with(QUOTES) {
            return Err(QUOTED.to_owned());
        }
        // With an unescaped `?` or `#` in a password, the text before it would be taken for the host.
        let is_truncated = (text.split_once(['?', '#'])).is_some_and(|it| it.1.contains('@'));
        // In a .NET connection string, the text after a password's `@` would be.
        let server = text.split('?').next().unwrap_or_default();
        let is_dotnet = server.to_ascii_lowercase().contains(",password=");
        let url = redis::parse_redis_url(text)
            .filter(|_| !is_truncated && !is_dotnet)
            .ok_or(if text.trim_end().ends_with(QUOTES) {
                QUOTED
            } else {
                "it is not a Redis URL"
            })?;
        let options = url.query_pairs().into_owned().collect();
        let has_fragment = url.fragment().is_some_and(|it| !it.is_empty());
        let info = url.into_connection_info().map_err(|error| {
            // The rest of the message repeats a value.
            let message = error.to_string();
            message.split(" - ").next().unwrap_or_default().to_owned()
        })?;
        if let ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } = info.addr()
            && !is_host(host)
        {
            return Err("its host is not a valid host name or IP address".to_owned());
        }
        Ok(Self {
            info,
            options,
            has_fragment,
        })
    }

    /// Whether it has the option `tls=false`.
    pub(crate) fn declines_tls(&self) -> bool {
        (self.options.iter()).any(|(name, value)| asks_for_tls(name, value) == Some(false))
    }

    /// Warns of everything in the URL that the connection settings `used` do not reflect. `what`
    /// names the URL.
    pub(crate) fn warn_of_ignored_options(&self, what: &str, used: &ConnectionInfo) {
        let ignored = |option: &str, advice: &str| {
            warn(&format!(
                "{what} has an option that is ignored, {option}: {advice}"
            ));
        };
        let mut follows_password = false;
        for ((name, value), number) in self.options.iter().zip(1..) {
            if let Some(advice) = self.advice(name, value, used) {
                // An unescaped `&` turns the rest of a password into a name.
                if follows_password || value.is_empty() || !is_name(name) {
                    ignored(&format!("number {number}"), &advice);
                } else {
                    ignored(&format!("`{name}`"), &advice);
                }
            }
            follows_password |= is_password(name);
        }
        let login = used.redis_settings();
        if self.info.redis_settings().username().is_some() && login.password().is_none() {
            ignored(
                "a user name without a password",
                "write redis://user:password@host:port, or redis://:password@host:port",
            );
        }
        if self.has_fragment {
            ignored("the text after `#`", "remove it");
        }
    }

    /// What to write instead of an option. `None` if it has its effect.
    fn advice(&self, name: &str, value: &str, used: &ConnectionInfo) -> Option<String> {
        let is_socket = matches!(self.info.addr(), ConnectionAddr::Unix(_));
        if name == "protocol" || (is_socket && matches!(name, "db" | "user" | "pass")) {
            return None;
        }
        let has_tls = matches!(used.addr(), ConnectionAddr::TcpTls { .. });
        let advice = match (&*name.to_ascii_lowercase(), asks_for_tls(name, value)) {
            (_, Some(asked)) if asked == has_tls => return None,
            (_, Some(true)) => "the connection is not encrypted; for TLS, write rediss://host:port",
            (_, Some(false)) => "the connection uses TLS; for none, write redis://host:port",
            ("db" | "database", _) => {
                let current = used.redis_settings().db();
                let asked = value.parse::<i64>().ok();
                let number = asked.map_or("NUMBER".to_owned(), |it| it.to_string());
                let form = if is_socket {
                    "unix:///path?db="
                } else {
                    "redis://host:port/"
                };
                return (asked != Some(current)).then(|| {
                    format!(
                        "database {current} is used; to switch, write the data server's URL as \
                         {form}{number}, which does not move existing data"
                    )
                });
            }
            (name, _) if is_password(name) || name.starts_with("user") => {
                "write redis://user:password@host:port or unix:///path?user=user&pass=password, \
                 or set `user` and `password`"
            }
            (name, _) if ["ssl", "tls", "cert"].iter().any(|it| name.contains(it)) => {
                "write rediss://host:port for TLS, and set `root_certificates`, \
                 `client_certificate` and `client_key`; certificates are always verified"
            }
            (name, _) if name.contains("timeout") => "set `connect_timeout` or `command_timeout`",
            (name, _) if name.contains("prefix") => "set `key_prefix`",
            (name, _) if name.contains("sentinel") || name.contains("master") => {
                "set `sentinels` and `primary_name`"
            }
            _ => "headcount has no such option, so remove it",
        };
        Some(advice.to_owned())
    }
}

fn asks_for_tls(name: &str, value: &str) -> Option<bool> {
    let is_switch = name.eq_ignore_ascii_case("tls") || name.eq_ignore_ascii_case("ssl");
    match &*value.to_ascii_lowercase() {
        "true" | "1" | "yes" if is_switch => Some(true),
        "false" | "0" | "no" if is_switch => Some(false),
        _ => None,
    }
}

fn is_password(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["pass", "pwd", "auth", "token", "secret"]
        .iter()
        .any(|it| name.contains(it))
}

/// Whether `text` is a host name or an IP address. Only an address may contain colons.
pub(crate) fn is_host(text: &str) -> bool {
    is_name(text) || text.parse::<std::net::IpAddr>().is_ok()
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Logs a warning about a setting, or prints it if the program has no log.
pub(crate) fn warn(message: &str) {
    if dispatcher::get_default(Dispatch::is::<NoSubscriber>) {
        let _ = writeln!(io::stderr(), "headcount: warning: {message}");
    } else {
        tracing::warn!("{message}");
    }
}

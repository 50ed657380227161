//! The address, login and TLS settings of a Redis, and the dialers that follow from them.
//!
//! A setting overrides its part of the URL. One that cannot take effect is an error, so that a password
//! is never sent without the TLS that was asked for.

use std::path::PathBuf;
use std::time::Duration;

use headcount_presence::Error;
use redis::{ConnectionAddr, ConnectionInfo, RedisConnectionInfo};

use super::connect::Dialer;
use super::sentinel::Sentinels;
use super::tls::TlsSettings;
use super::url::{RedisUrl, ServerKind, is_host};
use crate::error::backend_error;

const DEFAULT_URL: &str = "redis://127.0.0.1:6379/0";

const SENTINEL_PORT: u16 = 26379;

/// It has no `Debug`, because several fields can contain a password.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Endpoint {
    pub(crate) url: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) port: Option<u16>,
    pub(crate) unix_socket: Option<PathBuf>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) database: Option<i64>,
    pub(crate) tls: Option<bool>,
    pub(crate) tls_settings: TlsSettings,
    /// The primary's name, and the Sentinels' addresses.
    pub(crate) sentinel: Option<(String, Vec<String>)>,
}

impl Endpoint {
    pub(crate) fn dialer(&self, timeout: Duration) -> Result<Dialer, Error> {
        if self.host.as_deref().is_some_and(|host| !is_host(host)) {
            return Err(backend_error(
                "its `host` is not a valid host name or IP address; omit the port, user and \
                 password, which have their own settings",
            ));
        }
        let info = self
            .connection_info()
            .map_err(|error| backend_error(format!("its address cannot be used: {error}")))?;
        let sentinels = self.sentinels(info.addr(), timeout)?;
        let dialer = self.dialer_for(info, timeout)?;
        Ok(match sentinels {
            Some(sentinels) => dialer.with_sentinels(sentinels),
            None => dialer,
        })
    }

    /// The name of a setting that contradicts the URL, if that is valid.
    pub(crate) fn contradiction(&self) -> Option<&'static str> {
        let url = self.parse_url().ok()?.info;
        let in_url = url.redis_settings();
        let differs = |setting: &Option<String>, in_url| {
            (non_empty(setting.as_deref()).zip(non_empty(in_url))).is_some_and(|(a, b)| a != b)
        };
        if self.database.is_some_and(|it| it != in_url.db()) {
            Some("database")
        } else if differs(&self.user, in_url.username()) {
            Some("user")
        } else {
            differs(&self.password, in_url.password()).then_some("password")
        }
    }

    fn parse_url(&self) -> Result<RedisUrl, String> {
        RedisUrl::parse(self.url.as_deref().unwrap_or(DEFAULT_URL), ServerKind::Data)
    }

    fn dialer_for(&self, info: ConnectionInfo, timeout: Duration) -> Result<Dialer, Error> {
        Dialer::from_info(info, &self.tls_settings, timeout)
            .map_err(|error| backend_error(format!("its TLS settings cannot be used: {error}")))
    }

    /// Applies the settings to the URL.
    fn connection_info(&self) -> Result<ConnectionInfo, String> {
        let info = self.parse_url()?.info;
        let in_url = info.redis_settings();
        let login = with_login(in_url, self.user.as_deref(), self.password.as_deref())?
            .set_db(self.database.unwrap_or(in_url.db()));
        let address = self.address(info.addr())?;
        Ok(info.set_redis_settings(login).set_addr(address))
    }

    fn address(&self, in_url: &ConnectionAddr) -> Result<ConnectionAddr, &'static str> {
        let has_tls = self.tls == Some(true)
            || self.tls_settings != TlsSettings::default()
            || matches!(in_url, ConnectionAddr::TcpTls { .. });
        if has_tls && self.tls == Some(false) {
            return Err(
                "`tls` is false, but a rediss:// URL, a certificate or `tls_server_name` asks for TLS; remove one of them",
            );
        }
        let tcp = |host: &str, port| {
            let host = self.host.as_deref().unwrap_or(host);
            ConnectionAddr::Tcp(host.to_owned(), self.port.unwrap_or(port))
        };
        let address = match (&self.unix_socket, in_url) {
            (Some(path), _) => ConnectionAddr::Unix(path.clone()),
            (None, ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) => {
                tcp(host, *port)
            }
            // Keep a socket path unless a host or port overrides it.
            (None, socket) if self.host.is_none() && self.port.is_none() => socket.clone(),
            (None, _) => tcp("127.0.0.1", 6379),
        };
        if has_tls {
            with_tls(&address)
        } else {
            Ok(address)
        }
    }

    fn sentinels(
        &self,
        primary: &ConnectionAddr,
        timeout: Duration,
    ) -> Result<Option<Sentinels>, Error> {
        let Some((name, addresses)) = &self.sentinel else {
            return Ok(None);
        };
        let has_tls = match primary {
            ConnectionAddr::Tcp(..) if !addresses.is_empty() => false,
            ConnectionAddr::TcpTls { .. } if !addresses.is_empty() => true,
            _ => {
                return Err(backend_error(
                    "Sentinel needs at least one address, and no Unix socket",
                ));
            }
        };
        let dialers = addresses.iter().zip(1..).map(|(address, number)| {
            // The address is not shown, because it may contain a password.
            let info = sentinel_info(address.trim(), has_tls).map_err(|error| {
                backend_error(format!(
                    "the address of Sentinel number {number} cannot be used: {error}"
                ))
            })?;
            self.dialer_for(info, timeout)
        });
        let dialers = dialers.collect::<Result<_, _>>()?;
        Ok(Some(Sentinels::new(name.clone(), dialers, timeout)))
    }
}

fn sentinel_info(address: &str, primary_has_tls: bool) -> Result<ConnectionInfo, String> {
    let RedisUrl {
        mut info,
        declines_tls,
    } = RedisUrl::parse(&sentinel_url(address), ServerKind::Sentinel)?;
    if primary_has_tls && !declines_tls && matches!(info.addr(), ConnectionAddr::Tcp(..)) {
        let address = with_tls(info.addr())?;
        info = info.set_addr(address);
    }
    let login = with_login(info.redis_settings(), None, None)?;
    Ok(info.set_redis_settings(login))
}

/// Completes a Sentinel's address that has no scheme.
fn sentinel_url(address: &str) -> String {
    if address.contains("://") {
        return address.to_owned();
    }
    let (server, options) = address.split_at(address.find('?').unwrap_or(address.len()));
    let has_port = (server.rsplit_once(':')).is_some_and(|it| it.1.parse::<u16>().is_ok());
    if has_port {
        format!("redis://{address}")
    } else {
        format!("redis://{server}:{SENTINEL_PORT}{options}")
    }
}

fn with_tls(address: &ConnectionAddr) -> Result<ConnectionAddr, &'static str> {
    let ConnectionAddr::Tcp(host, port) = address else {
        return Err(
            "Redis has no TLS on a Unix socket; remove the TLS settings, or connect to a host",
        );
    };
    Ok(ConnectionAddr::TcpTls {
        host: host.clone(),
        port: *port,
        insecure: false,
        tls_params: None,
    })
}

/// A URL's protocol with this user and password, or else with its own. The database is 0.
fn with_login(
    in_url: &RedisConnectionInfo,
    user: Option<&str>,
    password: Option<&str>,
) -> Result<RedisConnectionInfo, &'static str> {
    let login = RedisConnectionInfo::default().set_protocol(in_url.protocol());
    let user = non_empty(user).or(non_empty(in_url.username()));
    match (user, non_empty(password).or(non_empty(in_url.password()))) {
        (Some(user), Some(password)) => Ok(login.set_username(user).set_password(password)),
        (None, Some(password)) => Ok(login.set_password(password)),
        // A connection that does not log in is that of the default user.
        (None | Some("default"), None) => Ok(login),
        (Some(_), None) => Err(
            "it has a user but no password; write redis://user:password@host:port, or \
             redis://:password@host:port for a password alone. A user with `nopass` accepts any \
             password",
        ),
    }
}

/// An empty user or password, as from a variable that is not set, means none.
fn non_empty(text: Option<&str>) -> Option<&str> {
    text.filter(|it| !it.is_empty())
}

//! Settings of the Redis backend.
//!
//! They exist even if the crate is built without Redis support, so that a configuration file means
//! the same in every build. The URL may contain a password, so [`Debug`] output and errors redact
//! it.

use std::fmt;
use std::time::Duration;

use super::passwords::{hide_passwords, redact_pem_path, redact_url};

/// Connection settings of the Redis backend.
#[derive(Clone, PartialEq)]
#[non_exhaustive]
pub struct RedisConfig {
    /// The URL, such as `redis://127.0.0.1:6379/0`, or `None` to form a cluster instead. The
    /// setting is called `backend`. The value [`DESCRIBED`] selects the server described by the
    /// other fields. Beside any other URL, `host`, `port`, `unix_socket` and `sentinels` are an error.
    pub url: Option<String>,
    /// The host. Default 127.0.0.1.
    pub host: Option<String>,
    /// The port. Default 6379.
    pub port: Option<u16>,
    /// The path of a Unix socket, used instead of the host and port.
    pub unix_socket: Option<String>,
    /// The database number. Default 0. Beside a URL, it must be that of the URL.
    pub database: Option<u16>,
    /// The user name, without URL escaping. A URL may lack it, but must not have another. An empty one
    /// is the same as none.
    pub user: Option<String>,
    /// The password, with the same rules as `user`.
    pub password: Option<String>,
    /// Whether to use TLS, also with a `redis://` URL. Default false, with which a `rediss://` URL or
    /// a certificate still turns it on.
    pub tls: bool,
    /// The prefix of all keys and topics in Redis. Default: empty.
    pub key_prefix: String,
    /// How long a node can be unresponsive before other nodes remove its ephemeral entries, 300 ms
    /// to 1 h. Default 10 s.
    pub lease: Duration,
    /// How long to wait for Redis at startup, at most 7 days. Default zero: fail immediately.
    pub wait_for_redis: Duration,
    /// The connection timeout, 10 ms to 10 min. Default 5 s.
    pub connect_timeout: Duration,
    /// The command timeout, 10 ms to 10 min. Default 2 s.
    pub command_timeout: Duration,
    /// A PEM file with root certificates for verifying the server, in addition to those of the
    /// system.
    pub root_certificates: Option<String>,
    /// The name that the server's certificate must list, if it differs from the host.
    pub tls_server_name: Option<String>,
    /// A PEM file with the certificate chain that this node presents. It needs `client_key`.
    pub client_certificate: Option<String>,
    /// A PEM file with the private key of that certificate.
    pub client_key: Option<String>,
    /// The Sentinels that name the primary's host and port, each as `host:port` or as a URL. They
    /// use TLS if the primary does, except for one whose URL ends with `?tls=false`.
    pub sentinels: Vec<String>,
    /// The name under which they monitor the primary. Default `mymaster`.
    pub primary_name: String,
}

impl Default for RedisConfig {
    fn default() -> Self {
        Self {
            url: None,
            host: None,
            port: None,
            unix_socket: None,
            database: None,
            user: None,
            password: None,
            tls: false,
            key_prefix: String::new(),
            lease: Duration::from_secs(10),
            wait_for_redis: Duration::ZERO,
            connect_timeout: Duration::from_secs(5),
            command_timeout: Duration::from_secs(2),
            root_certificates: None,
            tls_server_name: None,
            client_certificate: None,
            client_key: None,
            sentinels: Vec::new(),
            primary_name: "mymaster".to_owned(),
        }
    }
}

impl fmt::Debug for RedisConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = |it: &str| {
            if it == DESCRIBED {
                it.to_owned()
            } else {
                redact_url(it)
            }
        };
        let file = |it: &Option<String>| it.as_deref().map(redact_pem_path);
        f.debug_struct("RedisConfig")
            .field("url", &self.url.as_deref().map(url))
            .field("host", &self.host.as_deref().map(hide_passwords))
            .field("port", &self.port)
            .field(
                "unix_socket",
                &self.unix_socket.as_deref().map(hide_passwords),
            )
            .field("database", &self.database)
            .field("user", &self.user)
            .field("password", &self.password.as_ref().map(|_| ".."))
            .field("tls", &self.tls)
            .field("key_prefix", &self.key_prefix)
            .field("lease", &self.lease)
            .field("wait_for_redis", &self.wait_for_redis)
            .field("connect_timeout", &self.connect_timeout)
            .field("command_timeout", &self.command_timeout)
            .field("root_certificates", &file(&self.root_certificates))
            .field(
                "tls_server_name",
                &self.tls_server_name.as_deref().map(hide_passwords),
            )
            .field("client_certificate", &file(&self.client_certificate))
            .field("client_key", &file(&self.client_key))
            .field(
                "sentinels",
                &self
                    .sentinels
                    .iter()
                    .map(|it| redact_url(it))
                    .collect::<Vec<_>>(),
            )
            .field("primary_name", &self.primary_name)
            .finish()
    }
}

/// A placeholder URL that selects the Redis server described by the other settings.
pub const DESCRIBED: &str = "redis:";

/// Whether `text` begins with a Redis URL scheme.
pub(super) fn is_redis_url(text: &str) -> bool {
    [
        "redis://",
        "rediss://",
        "unix://",
        "redis+unix://",
        "valkey://",
        "valkeys://",
        "valkey+unix://",
    ]
    .iter()
    .any(|scheme| text.starts_with(scheme))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_password_is_shown() {
        let (url, password) = (
            Some("rediss://me:se@cret@host:1/0".into()),
            Some("secret".into()),
        );
        let config = RedisConfig {
            url,
            password,
            ..RedisConfig::default()
        };
        let shown = format!("{config:?}");
        assert!(
            shown.contains("rediss://..@host:1/0") && !shown.contains("secret"),
            "{shown}"
        );
        assert_eq!(redact_url("secret@host"), "..@host");
        assert_eq!(redact_url("redis://host"), "redis://host");
    }
}

//! The choice of backend: the connection options of Redis, and the settings that cannot take effect.

#[cfg(feature = "redis")]
use super::setting;
use super::{Config, ConfigError, DESCRIBED, RedisConfig, passwords};
#[cfg(feature = "redis")]
use crate::backend::redis::RedisBuilder;

impl Config {
    /// Rejects settings that a cluster node would have to ignore. It admits those of `[redis]` that name
    /// no server, so that one variable can switch the backend.
    pub(crate) fn check_in_cluster(&self) -> Result<(), ConfigError> {
        if let Some(url) = &self.redis.url {
            return Err(ConfigError::bad_value(
                "backend",
                passwords::redact_url(url),
                if cfg!(feature = "redis") {
                    "unset for a cluster node; use `NodeBuilder::redis` to start a node on the Redis \
                     backend"
                } else {
                    "unset without the cargo feature `redis`; build with `--features headcount/redis`"
                },
            ));
        }
        refuse_first(
            self.idle_of_redis(),
            "unset on a cluster node. To keep the data in that Redis, set `backend = \"redis\"`. To \
             protect or configure this node's own Redis port, set `resp.password` and the other \
             `resp.*` settings",
        )
    }

    /// Rejects settings that a node on the Redis of `options` would have to ignore. It admits those by
    /// which the nodes of a cluster find and trust each other, so that one variable can switch the
    /// backend.
    #[cfg(feature = "redis")]
    pub(crate) fn check_on_redis(&self, options: &RedisBuilder) -> Result<(), ConfigError> {
        let services = [
            ("http", self.http.is_some()),
            ("resp.listen", self.resp.listen.is_some()),
            ("resp.unix_socket", self.resp.unix_socket.is_some()),
            ("data_dir", self.data_dir.is_some()),
        ];
        refuse_first(
            keys_where(services),
            "unset on the Redis backend, where a node opens no port and stores no file; remove it, \
             or remove `backend`",
        )?;
        let repeated = RedisConfig {
            url: self.redis.url.clone().filter(|url| options.has_url(url)),
            ..RedisConfig::default()
        };
        if options.is_from_settings() || self.redis == repeated {
            return Ok(());
        }
        Err(ConfigError::bad_value(
            if self.redis.url == repeated.url {
                "redis.*"
            } else {
                "backend"
            },
            "set",
            "unset if `NodeBuilder::redis` gets a URL or options of its own; pass it the result of \
             `Config::redis_options`, or start the node with `AnyNode::start`",
        ))
    }

    /// Returns the keys of the settings that differ from their defaults but have no effect with a
    /// Redis backend.
    pub fn idle_over_redis(&self) -> Vec<&'static str> {
        let defaults = Self::default();
        let changed = [
            ("keys", self.keys != defaults.keys),
            ("keys_file", self.keys_file != defaults.keys_file),
            ("key_mode", self.key_mode != defaults.key_mode),
            ("require_key", self.require_key != defaults.require_key),
            ("listen", self.listen != defaults.listen),
            ("http", self.http != defaults.http),
            ("http_token", self.http_token != defaults.http_token),
            ("advertise", self.advertise != defaults.advertise),
            ("seeds", self.seeds != defaults.seeds),
            ("join_timeout", self.join_timeout != defaults.join_timeout),
            ("require_join", self.require_join != defaults.require_join),
            ("cluster_size", self.cluster_size != defaults.cluster_size),
            ("zone", self.zone != defaults.zone),
            ("data_dir", self.data_dir != defaults.data_dir),
            (
                "save_on_leave",
                self.save_on_leave != defaults.save_on_leave,
            ),
            (
                "gossip_interval",
                self.gossip_interval != defaults.gossip_interval,
            ),
            (
                "detection_time",
                self.detection_time != defaults.detection_time,
            ),
            ("grace", self.grace != defaults.grace),
            ("client_grace", self.client_grace != defaults.client_grace),
            (
                "home_requires",
                self.home_requires != defaults.home_requires,
            ),
            ("voters", self.voters != defaults.voters),
            ("resp.*", self.resp != defaults.resp),
        ];
        keys_where(changed)
    }

    /// Returns the connection options of the Redis backend, or `None` if no Redis backend is
    /// configured.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] for a setting that is invalid, or that another one contradicts.
    #[cfg(feature = "redis")]
    pub fn redis_options(&self) -> Result<Option<RedisBuilder>, ConfigError> {
        setting::check_ranges(self)?;
        let options = match self.redis.url.as_deref() {
            None => return Ok(None),
            Some(DESCRIBED) => self.described_redis_options()?,
            Some(url) => self.redis_options_at(url)?,
        };
        Ok(Some(options))
    }

    /// Returns the keys of the Redis address and login settings that are set but can have no effect
    /// with this `backend`. A node does not start with any of them.
    pub fn idle_of_redis(&self) -> Vec<&'static str> {
        let redis = &self.redis;
        match redis.url.as_deref() {
            None => [
                redis.address_keys(),
                redis.login_keys(),
                keys_where([
                    ("redis.database", redis.database.is_some()),
                    ("redis.tls", redis.tls),
                ]),
            ]
            .concat(),
            Some(DESCRIBED) => redis.overridden_keys(),
            Some(_) => redis.address_keys(),
        }
    }

    /// Returns connection options for the Redis at `url`, with the settings of `[redis]`.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] for a setting that is invalid, that names a server, or that
    /// contradicts `url`. A login is also refused if `backend` names another Redis.
    #[cfg(feature = "redis")]
    pub fn redis_options_at(&self, url: &str) -> Result<RedisBuilder, ConfigError> {
        setting::check_ranges(self)?;
        refuse_first(
            self.redis.address_keys(),
            "unset beside a Redis URL, which names the server. To describe the backend in `[redis]` \
             instead, set `backend = \"redis\"`",
        )?;
        if self
            .redis
            .url
            .as_ref()
            .is_some_and(|backend| backend != url)
        {
            refuse_first(
                self.redis.login_keys(),
                "unset, because it belongs to `backend`, and this URL may name another Redis. If it \
                 is meant for this one, unset `backend` instead",
            )?;
        }
        let options = self.redis_options_without_address()?.url(url);
        match options.contradiction() {
            None => Ok(options),
            Some(name) => Err(ConfigError::bad_value(
                &format!("redis.{name}"),
                format!("not the {name} of the Redis URL"),
                "the same or unset; give it in one place. In a URL, it is written as \
                 redis://user:password@host:port/database, and the default database is 0",
            )),
        }
    }

    #[cfg(feature = "redis")]
    fn described_redis_options(&self) -> Result<RedisBuilder, ConfigError> {
        let redis = &self.redis;
        refuse_first(
            redis.overridden_keys(),
            "unset; name the server in one way: with `redis.host` and `redis.port`, with \
             `redis.unix_socket`, or with `redis.sentinels` and `redis.primary_name`",
        )?;
        let options = self.redis_options_without_address()?;
        Ok(if !redis.sentinels.is_empty() {
            options.sentinel(&redis.primary_name, &redis.sentinels)
        } else if let Some(path) = &redis.unix_socket {
            options.unix_socket(path)
        } else {
            options.host_or_port(redis.host.as_deref(), redis.port)
        })
    }

    #[cfg(feature = "redis")]
    fn redis_options_without_address(&self) -> Result<RedisBuilder, ConfigError> {
        let redis = &self.redis;
        let mut options = crate::RedisPresence::builder()
            .mark_as_from_settings()
            .key_prefix(redis.key_prefix.as_str())
            .lease(redis.lease)
            .wait_for_redis(redis.wait_for_redis)
            .connect_timeout(redis.connect_timeout)
            .command_timeout(redis.command_timeout);
        options = redis.user.iter().fold(options, RedisBuilder::user);
        options = redis.password.iter().fold(options, RedisBuilder::password);
        options = (redis.tls_server_name.iter()).fold(options, RedisBuilder::tls_server_name);
        if let Some(database) = redis.database {
            options = options.database(i64::from(database));
        }
        if redis.tls {
            options = options.tls(true);
        }
        let read = |setting: &'static str, file: Option<&String>, contents: &str| {
            let outcome = file.map(|file| std::fs::read(file).map_err(|reason| (file, reason)));
            outcome.transpose().map_err(|(file, reason)| {
                let file = passwords::redact_pem_path(file);
                let given = format!("{file:?}, which cannot be read: {reason}");
                ConfigError::bad_value(
                    setting,
                    given,
                    format!("a file with {contents} in PEM format"),
                )
            })
        };
        if let Some(pem) = read(
            "redis.root_certificates",
            redis.root_certificates.as_ref(),
            "certificates",
        )? {
            options = options.root_certificates(pem);
        }
        let chain = read(
            "redis.client_certificate",
            redis.client_certificate.as_ref(),
            "certificates",
        )?;
        let key = read(
            "redis.client_key",
            redis.client_key.as_ref(),
            "a private key",
        )?;
        match (chain, key) {
            (Some(chain), Some(key)) => Ok(options.client_certificate(chain, key)),
            (None, None) => Ok(options),
            (Some(_), None) | (None, Some(_)) => Err(ConfigError::bad_value(
                "redis.client_key",
                "only one of it and `redis.client_certificate`".to_owned(),
                "both settings, or neither",
            )),
        }
    }
}

impl RedisConfig {
    /// The keys of the settings that name a server.
    fn address_keys(&self) -> Vec<&'static str> {
        keys_where([
            ("redis.host", self.host.is_some()),
            ("redis.port", self.port.is_some()),
            ("redis.unix_socket", self.unix_socket.is_some()),
            ("redis.sentinels", !self.sentinels.is_empty()),
            (
                "redis.primary_name",
                self.primary_name != Self::default().primary_name,
            ),
        ])
    }

    /// Those of them that belong to another way of naming it than the one that is used.
    fn overridden_keys(&self) -> Vec<&'static str> {
        let used: &[&str] = if !self.sentinels.is_empty() {
            &["redis.sentinels", "redis.primary_name"]
        } else if self.unix_socket.is_some() {
            &["redis.unix_socket"]
        } else {
            &["redis.host", "redis.port"]
        };
        let mut keys = self.address_keys();
        keys.retain(|key| !used.contains(key));
        keys
    }

    fn login_keys(&self) -> Vec<&'static str> {
        let is_given = |text: &Option<String>| text.as_ref().is_some_and(|it| !it.is_empty());
        keys_where([
            ("redis.user", is_given(&self.user)),
            ("redis.password", is_given(&self.password)),
        ])
    }
}

fn keys_where(rows: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<&'static str> {
    let rows = rows.into_iter();
    rows.filter_map(|(key, holds)| holds.then_some(key))
        .collect()
}

/// The value is not shown, because it may be a password.
fn refuse_first(keys: Vec<&'static str>, allowed: &str) -> Result<(), ConfigError> {
    match keys.into_iter().next() {
        Some(key) => Err(ConfigError::bad_value(key, "set", allowed)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_without_effect_on_the_redis_backend_are_listed() {
        let token = Some("0123456789abcdef".to_owned());
        let config = Config {
            http_token: token,
            name: Some("a".to_owned()),
            ..Config::default()
        };
        assert_eq!(config.idle_over_redis(), ["http_token"]);
    }
}

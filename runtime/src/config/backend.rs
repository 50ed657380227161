//! The choice of backend: the connection options of Redis, and the settings that it leaves unused.

#[cfg(feature = "redis")]
use super::setting;
use super::{Config, ConfigError, DESCRIBED, RedisConfig, passwords};
#[cfg(feature = "redis")]
use crate::backend::redis::RedisBuilder;

impl Config {
    /// Rejects settings that a cluster node would have to ignore.
    pub(crate) fn check_in_cluster(&self) -> Result<(), ConfigError> {
        match &self.redis.url {
            None => Ok(()),
            Some(url) => Err(ConfigError::bad_value(
                "backend",
                passwords::redact_url(url),
                if cfg!(feature = "redis") {
                    "unset for a cluster node; use `NodeBuilder::redis` to start a node on the Redis \
                     backend"
                } else {
                    "unset without the cargo feature `redis`; build with `--features headcount/redis`"
                },
            )),
        }
    }

    /// Returns the keys of the settings that differ from their defaults but have no effect with a
    /// Redis backend.
    pub fn idle_over_redis(&self) -> Vec<&'static str> {
        let defaults = Self::default();
        let changed = [
            ("cluster", self.cluster != defaults.cluster),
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
        changed
            .into_iter()
            .filter(|(_, changed)| *changed)
            .map(|(key, _)| key)
            .collect()
    }

    /// Returns the connection options of the Redis backend, or `None` if no Redis backend is
    /// configured. It logs a warning if the backend's URL overrides other settings.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] for an invalid setting.
    #[cfg(feature = "redis")]
    pub fn redis_options(&self) -> Result<Option<RedisBuilder>, ConfigError> {
        setting::check_ranges(self)?;
        let Some(url) = &self.redis.url else {
            return Ok(None);
        };
        let unused = self.idle_of_redis();
        if !unused.is_empty() {
            tracing::warn!(
                "these settings have no effect, because they apply only with `backend = \"redis\"`: \
                 {}",
                unused.join(", ")
            );
        }
        let RedisConfig {
            host,
            port,
            unix_socket,
            database,
            user,
            password,
            tls,
            ..
        } = &self.redis;
        let mut options = if url == DESCRIBED {
            let options = self
                .redis_options_at("redis://127.0.0.1:6379/0")?
                .host_or_port(host.as_deref(), *port);
            let options = options.database(i64::from(database.unwrap_or(0)));
            let options = if *tls { options.tls(true) } else { options };
            if let Some(path) = unix_socket {
                options.unix_socket(path)
            } else {
                options
            }
        } else {
            self.redis_options_at(url)?
        };
        if !url.contains('@') {
            options = user.iter().fold(options, RedisBuilder::user);
            options = password.iter().fold(options, RedisBuilder::password);
        }
        if !self.redis.sentinels.is_empty() {
            options = options.sentinel(&self.redis.primary_name, &self.redis.sentinels);
        }
        Ok(Some(options))
    }

    /// Returns the keys of the Redis address and login settings that are set but have no effect
    /// with this `backend`.
    pub fn idle_of_redis(&self) -> Vec<&'static str> {
        let RedisConfig {
            url,
            host,
            port,
            unix_socket,
            database,
            user,
            password,
            tls,
            ..
        } = &self.redis;
        let is_described = url.as_deref() == Some(DESCRIBED);
        let has_credentials = url.as_ref().is_none_or(|url| url.contains('@'));
        let set = [
            ("redis.host", host.is_some() && !is_described),
            ("redis.port", port.is_some() && !is_described),
            ("redis.unix_socket", unix_socket.is_some() && !is_described),
            ("redis.database", database.is_some() && !is_described),
            ("redis.tls", *tls && !is_described),
            (
                "redis.sentinels",
                !self.redis.sentinels.is_empty() && url.is_none(),
            ),
            ("redis.user", user.is_some() && has_credentials),
            ("redis.password", password.is_some() && has_credentials),
        ];
        set.into_iter()
            .filter(|(_, is_unused)| *is_unused)
            .map(|(key, _)| key)
            .collect()
    }

    /// Returns connection options for the Redis at `url`, regardless of `backend`. All Redis
    /// settings apply except the address and login settings.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] for an invalid setting.
    #[cfg(feature = "redis")]
    pub fn redis_options_at(&self, url: &str) -> Result<RedisBuilder, ConfigError> {
        setting::check_ranges(self)?;
        let options = crate::RedisPresence::builder()
            .url(url)
            .key_prefix(self.redis.key_prefix.as_str());
        let options = options
            .lease(self.redis.lease)
            .wait_for_redis(self.redis.wait_for_redis);
        let mut options = options
            .connect_timeout(self.redis.connect_timeout)
            .command_timeout(self.redis.command_timeout);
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
        let redis = &self.redis;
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

//! The checks of a cluster node's final settings: it has a key if it needs one, and no setting is
//! void because another is missing.
//!
//! They run at the start, and not in [`Layers::finish`](super::Layers::finish), because a program
//! can still add a key or a port with the builder. A simulated node opens no port, and skips them.

use headcount_cluster::ClusterConfig;

use super::setting::discarded_settings;
use super::{Config, ConfigError, Interface};

impl Config {
    /// `cluster` is the result of [`cluster_config`](Self::cluster_config).
    pub(crate) fn check_start(
        &self,
        cluster: &ClusterConfig,
        interface: Interface,
    ) -> Result<(), ConfigError> {
        let exposed = [cluster.listen, cluster.advertise]
            .into_iter()
            .find(|address| !address.ip().is_loopback());
        if let Some(address) = exposed
            && self.require_key
            && cluster.keyring.is_none()
        {
            return Err(ConfigError::NoKey {
                ip: address.ip(),
                interface,
            });
        }
        // Another loopback address may be that of a proxy.
        if self.listen == Self::default().listen && !cluster.advertise.ip().is_loopback() {
            let given = format!(
                "{}, but the node listens only on loopback",
                cluster.advertise
            );
            let allowed = "set together with `listen`, such as \"0.0.0.0:7946\"";
            return Err(ConfigError::bad_value("advertise", given, allowed));
        }
        let changed = discarded_settings(self, &Self::default());
        let void = (changed.into_iter()).find_map(|key| Some((key, self.missing_for(key)?)));
        void.map_or(Ok(()), |(key, missing)| {
            let given = "set alone, which has no effect";
            let allowed = format!("set together with {missing}, or removed");
            Err(ConfigError::bad_value(key, given, allowed))
        })
    }

    /// The setting without which `key` has no effect, unless it is set.
    fn missing_for(&self, key: &str) -> Option<&'static str> {
        const PORT: &str = "`resp.listen` or `resp.unix_socket`";
        let resp = &self.resp;
        let has_key = !self.keys.is_empty() || self.keys_file.is_some();
        // It then executes the commands of other nodes' clients, as their users.
        let can_be_primary = resp.is_primary_candidate();
        let (is_set, needed) = match key {
            "key_mode" => (has_key, "`keys` or `keys_file`"),
            "http_token" => (self.http.is_some(), "`http`"),
            "resp.advertise" | "resp.tls_certificate" | "resp.tls_key" => {
                (resp.listen.is_some(), "`resp.listen`")
            }
            "resp.password" | "resp.users" | "resp.acl_file" => {
                (resp.is_enabled() || can_be_primary, PORT)
            }
            "resp.max_connections" | "resp.max_unread_bytes" | "resp.idle_timeout" => {
                (resp.is_enabled(), PORT)
            }
            _ => return None,
        };
        (!is_set).then_some(needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Layers;

    const KEYS: &str = "keys = ['AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=']";

    fn check(settings: &str) -> Result<Config, ConfigError> {
        let layers = Layers::new().text("h.toml", settings)?;
        layers.finish_for_start(Interface::Cli)
    }

    #[test]
    fn a_node_that_other_machines_can_reach_needs_a_key_or_require_key_false() {
        for addresses in [
            "listen = '192.0.2.1:7946'",
            "listen = '[2001:db8::1]:7946-7955'",
            "listen = '0.0.0.0:7946'\nadvertise = '127.0.0.1'",
            "listen = '[::]:0'\nadvertise = '::1'",
            "listen = '127.0.0.1:7000'\nadvertise = '192.0.2.1'",
        ] {
            for further in ["", "require_key = true", "key_mode = 'accept'"] {
                let refused = check(&format!("{addresses}\n{further}"));
                let is_for_key = matches!(refused, Err(ConfigError::NoKey { .. }));
                assert!(is_for_key, "{addresses}, {further}: {refused:?}");
            }
            for further in [
                KEYS,
                &format!("{KEYS}\nkey_mode = 'accept'"),
                &format!("{KEYS}\nkey_mode = 'send'"),
                "require_key = false",
                "backend = 'redis://127.0.0.1'",
            ] {
                check(&format!("{addresses}\n{further}")).unwrap();
            }
        }
    }

    #[test]
    fn a_network_address_is_not_advertised_without_listen() {
        let error = check(&format!("advertise = '192.0.2.1'\n{KEYS}")).unwrap_err();
        assert!(
            error.to_string().contains("together with `listen`"),
            "{error}"
        );
    }

    #[test]
    fn a_node_on_loopback_needs_no_key() {
        for listen in ["127.0.0.2:0", "[::1]:7946", "[::ffff:127.0.0.1]:7946"] {
            check(&format!("listen = '{listen}'\nadvertise = 'auto'")).unwrap();
        }
    }

    #[test]
    #[cfg(all(feature = "http", feature = "resp"))]
    fn a_setting_is_refused_without_the_one_that_gives_it_an_effect() {
        const TCP: &str = "resp.listen = '127.0.0.1:0'";
        const UNIX: &str = "resp.unix_socket = 'redis.sock'";
        const TLS: &str = "resp.tls_certificate = 'a.pem'\nresp.tls_key = 'b.pem'";
        for (setting, needed) in [
            ("key_mode = 'send'", KEYS),
            ("http_token = '0123456789abcdef'", "http = '127.0.0.1:0'"),
            ("require_join = true", "seeds = ['127.0.0.1:1']"),
            ("resp.advertise = 'a.test'", TCP),
            (TLS, TCP),
            (&format!("{TLS}\n{UNIX}"), TCP),
            ("resp.password = 'secret'", UNIX),
            ("resp.users = ['web:secret']", "resp.mode = 'primary'"),
            ("resp.acl_file = 'users.acl'", TCP),
            ("resp.max_connections = 1", TCP),
            ("resp.max_unread_bytes = '1MiB'", TCP),
            ("resp.idle_timeout = '1s'", UNIX),
        ] {
            let key = setting.split(' ').next().unwrap();
            let message = check(setting).unwrap_err().to_string();
            let expected = format!("h.toml, line 1: setting `{key}` is ");
            assert!(message.starts_with(&expected), "{message}");
            check(&format!("{setting}\n{needed}")).unwrap();
        }
    }
}

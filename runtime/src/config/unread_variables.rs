//! The warning for a node that does not read the variables that protect and name its cluster.
//!
//! Such a node must not apply them either: it would leave the cluster that it has run in so far.

use std::ffi::OsString;

use super::Config;
use super::layers::Layers;

/// The variables that decide who may join. Ignoring any other one has a visible effect.
const VARIABLES: [&str; 5] = [
    "HEADCOUNT_CLUSTER",
    "HEADCOUNT_KEYS",
    "HEADCOUNT_KEYS_FILE",
    "HEADCOUNT_KEY_MODE",
    "HEADCOUNT_REQUIRE_KEY",
];

/// Whether a configuration has passed through [`Layers::environment`]. That is not a setting, so it
/// does not make two configurations differ.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct HasReadEnvironment(pub(super) bool);

impl PartialEq for HasReadEnvironment {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Config {
    /// The warning to log if `environment` has variables that this configuration ignores. A program
    /// that has copied a variable into its setting does not ignore it.
    #[doc(hidden)] // for the npm package, whose environment is `process.env`
    pub fn unread_variables_warning(
        &self,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Option<String> {
        if self.has_read_environment.0 {
            return None;
        }
        let is_ignored = |name: &&str| {
            environment(name).is_some_and(|value| {
                let applied = Layers::over(self.clone()).environment([(name.into(), value)]);
                !applied.is_ok_and(|layers| layers.config() == self)
            })
        };
        let ignored: Vec<_> = VARIABLES.into_iter().filter(is_ignored).collect();
        let has_key = !self.keys.is_empty() || self.keys_file.is_some();
        (!ignored.is_empty()).then(|| {
            format!(
                "this node does not read the environment, so it ignores {}: its cluster is {:?}, \
                 and it has {}",
                ignored.join(", "),
                self.cluster,
                if has_key { "its own key" } else { "no key" }
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=";

    fn warning(config: &Config, variables: &[(&str, &str)]) -> Option<String> {
        config.unread_variables_warning(|name| {
            let found = variables.iter().find(|(other, _)| *other == name);
            found.map(|(_, value)| value.into())
        })
    }

    #[test]
    fn each_ignored_variable_is_named_without_its_value() {
        for (name, value) in [
            ("HEADCOUNT_CLUSTER", "production"),
            ("HEADCOUNT_KEYS", KEY),
            ("HEADCOUNT_KEYS", "not a valid key"),
            ("HEADCOUNT_KEYS_FILE", "/run/secrets/keys"),
            ("HEADCOUNT_KEY_MODE", "accept"),
            ("HEADCOUNT_REQUIRE_KEY", "true"),
        ] {
            let expected = format!(
                "this node does not read the environment, so it ignores {name}: its cluster is \
                 \"headcount\", and it has no key"
            );
            let logged = warning(&Config::default(), &[(name, value)]);
            assert_eq!(logged, Some(expected));
        }
    }

    #[test]
    fn a_variable_that_the_program_has_copied_is_not_ignored() {
        let config = Config {
            keys: vec![KEY.parse().unwrap()],
            ..Config::default()
        };
        let variables = [("HEADCOUNT_KEYS", KEY), ("HEADCOUNT_CLUSTER", "production")];
        assert_eq!(warning(&config, &variables[..1]), None);
        let logged = warning(&config, &variables).unwrap();
        assert!(logged.contains("ignores HEADCOUNT_CLUSTER: "), "{logged}");
    }

    #[test]
    fn only_the_environment_layer_silences_the_warning_even_if_it_is_overridden() {
        let variables = [("HEADCOUNT_CLUSTER", "production")];
        let file = Layers::new().text("h.toml", "cluster = 'file'").unwrap();
        assert!(warning(&file.clone().finish().unwrap(), &variables).is_some());
        let overridden = file
            .environment(variables.map(|(name, value)| (name.into(), value.into())))
            .and_then(|layers| layers.flag("--cluster", Some("flag")))
            .and_then(Layers::finish);
        assert_eq!(warning(&overridden.unwrap(), &variables), None);
    }
}

//! Settings that never reach the [`Config`]: variables that the program does not read, and builder
//! calls that a later [`config`](crate::NodeBuilder::config) has replaced.
//!
//! Both stop the start. To apply them instead could move a deployed program to another cluster, key
//! or data directory without anyone having decided that.

use std::ffi::OsString;

use headcount_presence::simulation;

use super::layers::{Layers, is_blank};
use super::setting::discarded_settings;
use super::{Config, ConfigError, Interface};

/// How a configuration was put together. That is not a setting, so it does not make two
/// configurations differ.
#[derive(Debug, Clone, Default)]
pub(crate) struct Provenance {
    /// Whether the program has read the environment, or has said that it ignores it.
    pub(crate) covers_environment: bool,
    /// The keys of the settings that [`Config::replace`] has discarded.
    discarded: Vec<&'static str>,
}

impl PartialEq for Provenance {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Config {
    /// Replaces all settings, except for a name that `later` lacks, and records those that are lost.
    pub(crate) fn replace(&mut self, mut later: Self) {
        let name = self.name.take();
        let discarded = discarded_settings(self, &later);
        later.name = later.name.or(name);
        later.provenance.covers_environment |= self.provenance.covers_environment;
        (later.provenance.discarded).extend(self.provenance.discarded.iter().chain(&discarded));
        *self = later;
    }

    pub(crate) fn check_nothing_is_discarded(&self) -> Result<(), ConfigError> {
        let discarded = &self.provenance.discarded;
        if discarded.is_empty() {
            return Ok(());
        }
        let keys = discarded.iter().map(|&key| key.to_owned()).collect();
        Err(ConfigError::Discarded { keys })
    }

    /// Checks that all settings of this process have reached the configuration. A simulated process
    /// has no environment.
    pub(crate) fn check_nothing_is_lost(&self) -> Result<(), ConfigError> {
        self.check_nothing_is_discarded()?;
        if self.provenance.covers_environment || simulation::current().is_some() {
            return Ok(());
        }
        self.check_unread(std::env::vars_os(), Interface::Rust)
    }

    /// Refuses the variables that would change this configuration. One that the program has copied
    /// into its setting has taken effect, and one that names no setting may be the program's own.
    pub(super) fn check_unread(
        &self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        interface: Interface,
    ) -> Result<(), ConfigError> {
        let is_unread = |variable: &(OsString, OsString)| match Layers::over(self.clone())
            .environment([variable.clone()])
        {
            Ok(layers) => layers.config() != self,
            Err(error) => !matches!(error, ConfigError::UnknownVariable { .. }),
        };
        let mut variables: Vec<String> = (variables.into_iter())
            .filter(|variable| !is_blank(&variable.1) && is_unread(variable))
            .map(|(name, _)| name.to_string_lossy().into_owned())
            .collect();
        variables.sort();
        if variables.is_empty() {
            return Ok(());
        }
        Err(ConfigError::UnreadVariables {
            variables,
            interface,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=";

    fn unread(config: &Config, variables: &[(&str, &str)]) -> Vec<String> {
        let variables = variables.iter().map(|it| (it.0.into(), it.1.into()));
        match config.check_unread(variables, Interface::Rust) {
            Ok(()) => Vec::new(),
            Err(ConfigError::UnreadVariables { variables, .. }) => variables,
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn a_variable_with_an_invalid_value_is_unread_too() {
        for variable in [
            ("HEADCOUNT_KEYS", "not a valid key"),
            ("HEADCOUNT_CONFIG", "no-such-file.toml"),
        ] {
            assert_eq!(unread(&Config::default(), &[variable]), [variable.0]);
        }
    }

    #[test]
    fn a_variable_that_the_program_has_copied_is_not_unread() {
        let config = Config {
            keys: vec![KEY.parse().unwrap()],
            ..Config::default()
        };
        let variables = [("HEADCOUNT_KEYS", KEY), ("HEADCOUNT_CLUSTER", "production")];
        assert_eq!(unread(&config, &variables), ["HEADCOUNT_CLUSTER"]);
    }

    #[test]
    fn a_variable_without_a_setting_or_a_value_is_not_unread() {
        let variables = [
            ("HEADCOUNT_LOG", "debug"),
            ("HEADCOUNT_OF_THE_GAME", "7"),
            ("HEADCOUNT_SERVICE_HOST", "10.0.0.1"),
            ("HEADCOUNT_REDIS_PORT", "tcp://10.0.0.1:6379"),
            ("HEADCOUNT_KEYS", ""),
            ("HOME", "/root"),
        ];
        assert_eq!(unread(&Config::default(), &variables), [""; 0]);
    }
}

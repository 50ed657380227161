//! Layered configuration: a file, environment variables and flags.
//!
//! Each layer overrides those added before it, and the source of each setting's final value is
//! recorded. Unknown names are errors, so that a misspelt `require_join` is found at startup and
//! not during an outage.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use headcount_cluster::platform::text;
use toml::de::{DeTable, DeValue};

use super::Config;
use super::error::{Advice, ConfigError, Interface, Source};
use super::service_variables::is_service_variable;
use super::setting::{SETTINGS, Setting, VARIABLE_PREFIX, Value, discarded_settings, variable_for};

/// The variable that names a configuration file.
const FILE_VARIABLE: &str = "HEADCOUNT_CONFIG";

/// Variables with the `HEADCOUNT_` prefix that are not settings.
const OTHER_VARIABLES: [&str; 4] = [
    FILE_VARIABLE,
    "HEADCOUNT_LOG",
    "HEADCOUNT_IMPORT_FROM",
    "HEADCOUNT_EXPORT_TO",
];

/// Builds a configuration from layers, each of which overrides the previous ones.
///
/// ```
/// use headcount::config::Layers;
///
/// let environment = [("HEADCOUNT_NAME".into(), "game-1".into())];
/// let config = Layers::new()
///     .text("service.toml", "cluster = \"arena\"\nname = \"unnamed\"")?
///     .environment(environment)?
///     .finish()?;
/// assert_eq!((config.cluster.as_str(), config.name.as_deref()), ("arena", Some("game-1")));
/// # Ok::<(), headcount::config::ConfigError>(())
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
#[doc(alias = "ConfigLoader")]
pub struct Layers {
    config: Config,
    sources: BTreeMap<&'static str, Source>,
}

impl Layers {
    /// Starts with the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    pub(super) fn over(config: Config) -> Self {
        Self {
            config,
            sources: BTreeMap::new(),
        }
    }

    /// The settings so far, which have not been validated.
    pub(super) fn config(&self) -> &Config {
        &self.config
    }

    /// Applies a TOML file, encoded as UTF-8 or as UTF-16 with a byte-order mark.
    ///
    /// # Errors
    /// [`ConfigError::Unreadable`], and the errors of [`text`](Self::text).
    pub fn file(self, path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let path = path.as_ref();
        let text = text::read(path).map_err(|error| ConfigError::Unreadable {
            path: path.to_owned(),
            reason: error.to_string(),
        })?;
        self.text(path, &text)
    }

    /// Applies TOML text. `path` is used only in error messages.
    ///
    /// # Errors
    /// [`ConfigError::NotToml`], [`ConfigError::UnknownKey`], [`ConfigError::BadValue`].
    pub fn text(mut self, path: impl AsRef<Path>, text: &str) -> Result<Self, ConfigError> {
        let path = path.as_ref();
        let at = |offset: usize| Source::File {
            path: path.to_owned(),
            line: line_of(text, offset),
        };
        let table = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(text.len(), |span| span.start);
            // The line is not shown, because it may have a password. An editor shows plain ASCII.
            let found = text.get(offset..).and_then(|rest| rest.chars().next());
            let found = found.filter(|it| !it.is_ascii_graphic() && !it.is_ascii_whitespace());
            let found = found.map_or_else(String::new, |it| format!("; found {it:?}"));
            ConfigError::NotToml {
                at: at(offset),
                message: format!("{}{found}", error.message()),
            }
        })?;
        for entry in entries(table.get_ref()) {
            let source = at(entry.offset);
            let Some(setting) = Setting::find(|key| key == entry.key) else {
                return Err(unknown_key(entry.key, source));
            };
            self.apply(setting, &entry.value, source)?;
        }
        Ok(self)
    }

    /// Applies the file that `HEADCOUNT_CONFIG` names, if any, and then the other `HEADCOUNT_*`
    /// environment variables. It skips those that Kubernetes sets for a Service whose name begins
    /// with `headcount`.
    ///
    /// A node whose settings lack this layer does not start if a variable would change them, unless
    /// it [ignores the environment](crate::NodeBuilder::ignore_environment).
    ///
    /// # Errors
    /// [`ConfigError::UnknownVariable`], and the errors of [`file`](Self::file).
    /// [`ConfigError::BadValue`] also for an empty variable that would erase an earlier value.
    pub fn environment(
        mut self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, ConfigError> {
        self.config.provenance.covers_environment = true;
        let variables: Vec<_> = variables.into_iter().collect();
        if let Some((_, path)) = variables.iter().find(|(name, _)| name == FILE_VARIABLE) {
            if path.is_empty() {
                let source = Source::Variable(FILE_VARIABLE.to_owned());
                let error = ConfigError::bad_value("config", "empty", "a path, or unset");
                return Err(error.at_source(Some(&source)));
            }
            self = self.file(path)?;
        }
        for (name, value) in variables {
            let Some(name) = name
                .to_str()
                .filter(|name| name.starts_with(VARIABLE_PREFIX))
            else {
                continue;
            };
            if OTHER_VARIABLES.contains(&name)
                || is_service_variable(name, &value.to_string_lossy())
            {
                continue;
            }
            let Some(setting) = Setting::find(|key| variable_for(key) == name) else {
                let names = SETTINGS
                    .iter()
                    .map(Setting::variable)
                    .chain(OTHER_VARIABLES.map(str::to_owned));
                return Err(ConfigError::UnknownVariable {
                    variable: name.to_owned(),
                    advice: Advice::for_name(name, names),
                });
            };
            let source = Source::Variable(name.to_owned());
            // A deployment's template yields an empty variable if its own input is missing.
            if is_blank(&value)
                && discarded_settings(&self.config, &Config::default()).contains(&setting.key)
            {
                let given = "empty, which would erase the value from a file or the program";
                let error = ConfigError::bad_value(setting.key, given, "given a value, or unset");
                return Err(error.at_source(Some(&source)));
            }
            let value = match value.to_str() {
                Some(text) => Value::Untyped(text.to_owned()),
                None => Value::Other("not UTF-8".to_owned()),
            };
            self.apply(setting, &value, source)?;
        }
        Ok(self)
    }

    /// Takes the place of [`environment`](Self::environment) in a program that does not read
    /// `variables`.
    ///
    /// # Errors
    /// [`ConfigError::UnreadVariables`] if they would change the settings so far.
    #[doc(hidden)] // for the npm package, whose environment is `process.env`
    pub fn unread_environment(
        self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        interface: Interface,
    ) -> Result<Self, ConfigError> {
        self.config.check_unread(variables, interface)?;
        self.environment([])
    }

    /// Applies the value of a command-line flag, if it was given. `flag` is the flag's name
    /// including dashes, such as `--join-timeout`, and identifies the setting.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`].
    ///
    /// # Panics
    /// If `flag` matches no setting. That is a programming error, not an input error.
    pub fn flag(mut self, flag: &str, value: Option<&str>) -> Result<Self, ConfigError> {
        let name = flag.trim_start_matches('-').replace('-', "_");
        let Some(setting) = Setting::find(|key| key.replace('.', "_") == name) else {
            panic!("the flag {flag} does not match any setting");
        };
        if let Some(value) = value {
            self.apply(
                setting,
                &Value::Untyped(value.to_owned()),
                Source::Flag(flag.to_owned()),
            )?;
        }
        Ok(self)
    }

    /// Validates the combined configuration and returns it.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`] with the source of the value.
    pub fn finish(self) -> Result<Config, ConfigError> {
        let checked = self.config.cluster_config().map(drop);
        self.conclude(checked)
    }

    /// Like [`finish`](Self::finish), for settings with which a node starts unchanged. It also makes
    /// the checks of the start, so that their errors name the source and suit the interface.
    ///
    /// # Errors
    /// Also [`ConfigError::NoKey`].
    #[doc(hidden)] // for the CLI and the npm package
    pub fn finish_for_start(self, interface: Interface) -> Result<Config, ConfigError> {
        let config = &self.config;
        let checked = config
            .cluster_config()
            .and_then(|cluster| match config.redis.url {
                None => (config.check_in_cluster())
                    .and_then(|()| config.check_start(&cluster, interface)),
                #[cfg(feature = "redis")]
                Some(_) => {
                    (config.redis_options()?.iter()).try_for_each(|it| config.check_on_redis(it))
                }
                #[cfg(not(feature = "redis"))]
                Some(_) => Ok(()),
            });
        self.conclude(checked)
    }

    fn conclude(self, checked: Result<(), ConfigError>) -> Result<Config, ConfigError> {
        match checked {
            Ok(()) => Ok(self.config),
            Err(error) => {
                let source = error.key().and_then(|key| self.sources.get(key)).cloned();
                Err(error.at_source(source.as_ref()))
            }
        }
    }

    fn apply(
        &mut self,
        setting: &Setting,
        value: &Value,
        source: Source,
    ) -> Result<(), ConfigError> {
        setting
            .set(&mut self.config, value)
            .map_err(|error| error.at_source(Some(&source)))?;
        self.sources.insert(setting.key, source);
        Ok(())
    }
}

/// Whether a variable has nothing but spaces and the commas of a list.
pub(super) fn is_blank(value: &OsStr) -> bool {
    (value.to_str()).is_some_and(|text| text.chars().all(|it| it.is_whitespace() || it == ','))
}

fn unknown_key(key: String, at: Source) -> ConfigError {
    // Suggest only keys of the same table: `resp.port` is spelt like `redis.port`, which is
    // unrelated.
    let table = key
        .split_inclusive('.')
        .next()
        .filter(|table| table.strip_suffix('.').is_some_and(is_table));
    let near = SETTINGS
        .iter()
        .filter(|setting| setting.key.starts_with(table.unwrap_or_default()));
    let advice = Advice::for_name(&key, near.map(|setting| setting.key.to_owned()));
    ConfigError::UnknownKey { at, key, advice }
}

/// One entry of a file: its key (dotted if it is in a table), its value and the key's byte offset.
struct TomlEntry {
    key: String,
    value: Value,
    offset: usize,
}

/// The entries in file order, so that the first error in the file is the one reported.
fn entries(table: &DeTable<'_>) -> Vec<TomlEntry> {
    let mut found = Vec::new();
    collect(table, "", &mut found);
    found.sort_by_key(|entry| entry.offset);
    found
}

fn collect(table: &DeTable<'_>, prefix: &str, found: &mut Vec<TomlEntry>) {
    for (key, value) in table {
        let dotted = format!("{prefix}{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) if is_table(&dotted) => {
                collect(inner, &format!("{dotted}."), found);
            }
            other => found.push(TomlEntry {
                key: dotted,
                value: convert_value(other),
                offset: key.span().start,
            }),
        }
    }
}

/// Whether any setting is in a table with this name. Any other table is reported as a single
/// unknown key.
fn is_table(key: &str) -> bool {
    SETTINGS.iter().any(|setting| {
        setting
            .key
            .strip_prefix(key)
            .is_some_and(|rest| rest.starts_with('.'))
    })
}

fn convert_value(value: &DeValue<'_>) -> Value {
    match value {
        DeValue::String(text) => Value::Text(text.clone().into_owned()),
        DeValue::Integer(number) => match i64::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => Value::Integer(number),
            Err(_) => Value::Other(number.to_string()),
        },
        DeValue::Boolean(yes) => Value::Boolean(*yes),
        DeValue::Float(number) => Value::Other(number.to_string()),
        DeValue::Datetime(when) => Value::Other(when.to_string()),
        DeValue::Table(_) => Value::Other("a table".to_owned()),
        DeValue::Array(items) => items
            .iter()
            .map(|item| item.get_ref().as_str().map(str::to_owned))
            .collect::<Option<Vec<String>>>()
            .map_or_else(
                || Value::Other("a list with something other than strings".to_owned()),
                Value::Texts,
            ),
    }
}

/// The line, counted from 1, of a byte offset.
fn line_of(text: &str, offset: usize) -> usize {
    text.get(..offset).unwrap_or(text).matches('\n').count() + 1
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn from_text(text: &str) -> Result<Config, ConfigError> {
        Layers::new().text("h.toml", text)?.finish()
    }

    fn from_environment(variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let variables = variables
            .iter()
            .map(|(name, value)| (OsString::from(name), OsString::from(value)));
        Layers::new().environment(variables)?.finish()
    }

    #[test]
    fn every_setting_can_be_given_in_a_file() {
        let config = from_text(
            r#"
            name = "a"
            cluster = "demo"
            listen = "0.0.0.0:7000"
            advertise = "10.0.0.1:7000"
            seeds = ["10.0.0.2:7000", "game-3.internal:7000"]
            join_timeout = "5s"
            require_join = true
            gossip_interval = "100ms"
            detection_time = "2s"
            grace = "1m"

            [limits]
            max_key_bytes = 1024
            max_value_bytes = "64KiB"
            max_arguments = 100
            max_command_bytes = 0x1000
            max_topic_bytes = 100
            max_message_bytes = 1000
            max_subscriptions = 10
            subscriber_queue = 16
            peer_queue_bytes = "1MiB"
            oplog_bytes = "1GiB"
            snapshot_bytes = "1GiB"
            max_clock_skew = "1s"
            subscribe_wait = "1s"
            "#,
        )
        .unwrap();
        assert_eq!(config.seeds, ["10.0.0.2:7000", "game-3.internal:7000"]);
        assert_eq!(
            (config.require_join, config.join_timeout),
            (true, Duration::from_secs(5))
        );
        assert_eq!(
            (
                config.limits.max_value_bytes,
                config.limits.max_command_bytes
            ),
            (65_536, 4_096)
        );
        assert_eq!(config.limits.max_clock_skew, Duration::from_secs(1));
    }

    #[test]
    fn a_setting_has_the_same_name_in_each_layer() {
        let file = from_text("cluster_size = 3\nlimits.max_atomic_calls = 7");
        let environment = from_environment(&[
            ("HEADCOUNT_CLUSTER_SIZE", "3"),
            ("HEADCOUNT_LIMITS_MAX_ATOMIC_CALLS", "7"),
        ]);
        let flags = Layers::new()
            .flag("--cluster-size", Some("3"))
            .and_then(|it| it.flag("--limits-max-atomic-calls", Some("7")))
            .and_then(Layers::finish);
        for config in [file, environment, flags].map(Result::unwrap) {
            assert_eq!(
                (config.cluster_size, config.limits.max_atomic_calls),
                (3, 7)
            );
        }
    }

    #[test]
    fn an_unknown_key_is_reported_with_file_line_and_the_nearest_key() {
        let table = [
            (
                "name = \"a\"\nsedes = []",
                "h.toml, line 2: there is no setting `sedes`; did you mean `seeds`?",
            ),
            (
                "[limits]\n\nmax_key_byte = 1",
                "h.toml, line 3: there is no setting `limits.max_key_byte`; did you mean \
                 `limits.max_key_bytes`?",
            ),
            (
                "require-join = true",
                "h.toml, line 1: there is no setting `require-join`; did you mean `require_join`?",
            ),
            (
                "\n[limit]\nx = 1",
                "h.toml, line 2: there is no setting `limit`; ",
            ),
            (
                "colour = 1",
                "h.toml, line 1: there is no setting `colour`; expected one of name, cluster, \
                 listen, ",
            ),
        ];
        for (text, expected) in table {
            let message = from_text(text).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{message}");
        }
    }

    #[test]
    fn a_bad_value_is_reported_with_file_and_line() {
        let table = [
            (
                "join_timeout = 10",
                "h.toml, line 1: setting `join_timeout` is 10, but must be a duration with a \
                 unit, such as \"10s\", \"200ms\" or \"10m\"",
            ),
            (
                "home_requires = \"most\"",
                "h.toml, line 1: setting `home_requires` is \"most\", but must be \"any\" or \
                 \"majority\"",
            ),
            (
                "\ngrace = \"soon\"",
                "h.toml, line 2: setting `grace` is \"soon\", but must be a duration",
            ),
            (
                "seeds = \"a:1\"",
                "h.toml, line 1: setting `seeds` is \"a:1\", but must be a list of strings",
            ),
            (
                "require_join = \"yes\"",
                "h.toml, line 1: setting `require_join` is \"yes\", but must be true or false",
            ),
            ("limits = 3", "h.toml, line 1: there is no setting `limits`"),
            (
                "name = \"a b\"",
                "h.toml, line 1: setting `name` is \"a b\", but must be a node name: 1 to 63 \
                 bytes (this has 3), only letters, digits, ",
            ),
            (
                "seeds = [\"a:1\", 2]",
                "h.toml, line 1: setting `seeds` is a list with something other than strings",
            ),
            (
                "[limits]\nmax_arguments = 0",
                "h.toml, line 2: setting `limits.max_arguments` is 0, but must be 1 to 1000000",
            ),
            (
                "name = \"a\"\nname = \"b\"",
                "h.toml, line 2: duplicate key",
            ),
            ("name = \"a\"\nlisten = ", "h.toml, line 2: "),
        ];
        for (text, expected) in table {
            let message = from_text(text).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{text:?}: {message}");
        }
    }

    #[test]
    fn a_missing_file_is_reported_by_name() {
        let message = Layers::new()
            .file("no-such-file.toml")
            .unwrap_err()
            .to_string();
        assert!(
            message.starts_with("cannot read the configuration file no-such-file.toml: "),
            "{message}"
        );
    }

    #[test]
    fn a_utf_16_file_is_read_and_a_legacy_code_page_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("h.toml");
        let utf16 = "\u{feff}name = \"a\"\r\ncluster = \"arena\"\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes);
        std::fs::write(&file, utf16.collect::<Vec<u8>>()).unwrap();
        let config = Layers::new().file(&file).unwrap().finish().unwrap();
        assert_eq!(
            (config.name.as_deref(), config.cluster.as_str()),
            (Some("a"), "arena")
        );
        std::fs::write(&file, b"cluster = \"caf\xe9\"").unwrap();
        let message = Layers::new().file(&file).unwrap_err().to_string();
        let path = file.display();
        let expected = format!(
            "cannot read the configuration file {path}: its encoding is not UTF-8; save the file \
             as UTF-8"
        );
        assert_eq!(message, expected);
    }

    #[test]
    fn windows_refuses_a_path_whose_backslashes_happen_to_be_valid_escapes() {
        let read = |text| Layers::new().text("h.toml", text);
        assert_eq!(read(r#"data_dir = "C:\temp\new""#).is_err(), cfg!(windows));
        assert!(read(r"data_dir = 'C:\temp\new'").is_ok());
    }

    #[test]
    fn what_is_pasted_along_with_settings_is_refused_with_its_line() {
        for (text, line) in [
            ("```toml\nname = \"a\"\n```\n", 1),
            ("name = \"a\"\n```", 2),
            ("\nname\u{a0}= \"a\"", 2),
            ("name =\u{a0}\"a\"", 1),
            ("seeds = [\n\u{a0} \"a:1\",\n]", 2),
            ("name = \u{201c}a\u{201d}", 1),
            ("\u{200b}name = \"a\"", 1),
            (r#"data_dir = "C:\Users\me""#, 1),
            (r#"data_dir = "data\""#, 1),
        ] {
            let error = Layers::new().text("h.toml", text).unwrap_err().to_string();
            assert!(
                error.contains(&format!("line {line}:")),
                "{text:?}: {error}"
            );
        }
    }

    #[test]
    fn a_syntax_error_shows_a_character_that_an_editor_does_not() {
        for (text, found) in [
            ("name\u{a0}= \"a\"", r"'\u{a0}'"),
            ("name =\u{a0}\"a\"", r"'\u{a0}'"),
            ("\u{200b}name = \"a\"", r"'\u{200b}'"),
            ("name = \u{201c}a\u{201d}", "'\u{201c}'"),
        ] {
            let error = from_text(text).unwrap_err().to_string();
            assert!(error.contains(found), "{text:?}: {error}");
        }
    }

    #[test]
    fn variables_set_what_they_are_named_after() {
        let config = from_environment(&[
            ("HEADCOUNT_NAME", "a"),
            ("HEADCOUNT_SEEDS", "10.0.0.2:7946,10.0.0.3:7946"),
            ("HEADCOUNT_REQUIRE_JOIN", "1"),
            ("HEADCOUNT_JOIN_TIMEOUT", "3s"),
            ("HEADCOUNT_LIMITS_MAX_KEY_BYTES", "2KiB"),
            ("HEADCOUNT_LOG", "debug"),
            ("HOME", "/root"),
        ])
        .unwrap();
        assert_eq!(config.name.as_deref(), Some("a"));
        assert_eq!(config.seeds, ["10.0.0.2:7946", "10.0.0.3:7946"]);
        assert!(config.require_join);
        assert_eq!(config.limits.max_key_bytes, 2048);
    }

    #[test]
    fn an_unknown_variable_is_reported_with_the_nearest_name() {
        let message = from_environment(&[("HEADCOUNT_SEED", "a:1")])
            .unwrap_err()
            .to_string();
        assert_eq!(
            message,
            "environment: there is no variable `HEADCOUNT_SEED`; did you mean `HEADCOUNT_SEEDS`?"
        );
    }

    #[test]
    fn the_variables_of_a_kubernetes_service_change_nothing() {
        for service in ["", "_METRICS", "_REDIS", "_HTTP", "_SERVICE", "_EU_1"] {
            for (protocol, ip, host) in [
                ("tcp", "10.0.0.1", "10.0.0.1"),
                ("udp", "fd00::1", "[fd00::1]"),
                ("sctp", "10.0.0.1", "10.0.0.1"),
            ] {
                let url = format!("{protocol}://{host}:6379");
                let port = format!("PORT_6379_{}", protocol.to_uppercase());
                for (suffix, value) in [
                    ("SERVICE_HOST", ip),
                    ("SERVICE_PORT", "6379"),
                    ("SERVICE_PORT_REDIS_TLS", "6379"),
                    ("PORT", &url),
                    (&port, &url),
                    (&format!("{port}_PROTO"), protocol),
                    (&format!("{port}_PORT"), "6379"),
                    (&format!("{port}_ADDR"), ip),
                ] {
                    let name = format!("HEADCOUNT{service}_{suffix}");
                    let config = from_environment(&[(&name, value)]);
                    assert_eq!(config, Ok(Config::default()), "{name}");
                }
            }
        }
    }

    #[test]
    fn a_setting_or_a_mistake_is_not_taken_for_the_variable_of_a_service() {
        let config = from_environment(&[("HEADCOUNT_REDIS_PORT", "6380")]);
        assert_eq!(config.unwrap().redis.port, Some(6380));
        for variable in [
            ("HEADCOUNT_PORT", "7946"),
            ("HEADCOUNT_RESP_PORT", "6379"),
            ("HEADCOUNT_REDIS_PORT", "redis://10.0.0.1:6379"),
            ("HEADCOUNT_SERVICE_HOST", "game-1"),
            ("HEADCOUNT_SERVICE_NAME", "game"),
            ("HEADCOUNT_LISEN", "tcp://10.0.0.1:7946"),
        ] {
            assert!(from_environment(&[variable]).is_err(), "{variable:?}");
        }
    }

    #[test]
    fn an_empty_keys_variable_is_an_error() {
        for keys in ["", " "] {
            let message = from_environment(&[("HEADCOUNT_KEYS", keys)])
                .unwrap_err()
                .to_string();
            assert!(
                message.starts_with("HEADCOUNT_KEYS: setting `keys` is empty"),
                "{message}"
            );
        }
    }

    #[test]
    fn an_empty_variable_never_erases_an_earlier_value() {
        for blank in ["", " ", ","] {
            let variables = || [("HEADCOUNT_SEEDS".into(), blank.into())];
            let file = Layers::new().text("h.toml", "seeds = ['a:1']").unwrap();
            let message = file.environment(variables()).unwrap_err().to_string();
            let expected = "HEADCOUNT_SEEDS: setting `seeds` is empty, which would erase";
            assert!(message.starts_with(expected), "{message}");
            let alone = Layers::new().environment(variables()).unwrap();
            assert_eq!(alone.finish(), Ok(Config::default()));
        }
    }

    #[test]
    fn the_file_of_the_environment_is_above_earlier_layers_and_below_its_variables() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "name = 'file'\ncluster = 'file'").unwrap();
        let variables = [
            ("HEADCOUNT_NAME".into(), "variable".into()),
            ("HEADCOUNT_CONFIG".into(), file.path().into()),
        ];
        let program = Layers::new()
            .text("options", "cluster = 'program'")
            .unwrap();
        let config = program.environment(variables).unwrap().finish().unwrap();
        assert_eq!(config.name.as_deref(), Some("variable"));
        assert_eq!(config.cluster, "file");
        for missing in ["", "no-such-file.toml"] {
            assert!(from_environment(&[("HEADCOUNT_CONFIG", missing)]).is_err());
        }
    }

    #[test]
    fn an_error_in_final_validation_names_the_source_of_the_value() {
        let message = from_environment(&[("HEADCOUNT_DETECTION_TIME", "1ms")])
            .unwrap_err()
            .to_string();
        assert!(message.starts_with(
            "HEADCOUNT_DETECTION_TIME: setting `detection_time` is 1ms, but must be 400ms to 20s"
        ));
        let message = Layers::new()
            .flag("--listen", Some("nonsense"))
            .unwrap()
            .finish()
            .unwrap_err()
            .to_string();
        assert!(message.starts_with(
            "--listen: setting `listen` is \"nonsense\", but must be an IP address with a port"
        ));
    }

    #[test]
    fn flags_override_the_environment_which_overrides_the_file() {
        let layers = || {
            Layers::new()
                .text(
                    "h.toml",
                    "name = \"file\"\ncluster = \"file\"\nlisten = \"127.0.0.1:1\"",
                )
                .unwrap()
                .environment(
                    [
                        ("HEADCOUNT_NAME", "environment"),
                        ("HEADCOUNT_CLUSTER", "environment"),
                    ]
                    .map(|(n, v)| (n.into(), v.into())),
                )
                .unwrap()
        };
        let config = layers()
            .flag("--name", Some("flag"))
            .unwrap()
            .flag("--cluster", None)
            .unwrap()
            .finish()
            .unwrap();
        assert_eq!(config.name.as_deref(), Some("flag"));
        assert_eq!(config.cluster, "environment");
        assert_eq!(config.listen, "127.0.0.1:1");
    }

    #[test]
    #[cfg(unix)]
    fn a_variable_that_is_not_utf_8_is_an_error() {
        use std::os::unix::ffi::OsStringExt as _;
        let value = OsString::from_vec(vec![0xff]);
        let message = Layers::new()
            .environment([("HEADCOUNT_NAME".into(), value)])
            .unwrap_err()
            .to_string();
        assert_eq!(
            message,
            "HEADCOUNT_NAME: setting `name` is not UTF-8, but must be a string"
        );
    }
}

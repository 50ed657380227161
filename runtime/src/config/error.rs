//! Configuration errors.
//!
//! Each message gives the location (file and line, variable or flag), the value and what is
//! allowed. For an unknown name, it suggests the closest valid name, or lists all valid names if
//! none is close.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use headcount_cluster::primitives::id::MAX_NODE_ID_BYTES;

use super::passwords::hide_passwords;

/// Why a configuration cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {}: {reason}", path.display())]
    Unreadable {
        /// The file's path, as given.
        path: PathBuf,
        /// Why it cannot be read.
        reason: String,
    },
    /// The file is not valid TOML.
    #[error("{at}: {message}")]
    NotToml {
        /// The file and line of the error.
        at: Source,
        /// A description of the syntax error.
        message: String,
    },
    /// There is no such setting.
    #[error("{at}: there is no setting `{key}`{advice}")]
    UnknownKey {
        /// The file and line of the key.
        at: Source,
        /// The key, dotted if it is in a table.
        key: String,
        /// Suggested names.
        advice: Advice,
    },
    /// There is no such variable.
    #[error("environment: there is no variable `{variable}`{advice}")]
    UnknownVariable {
        /// Its name.
        variable: String,
        /// Suggested names.
        advice: Advice,
    },
    /// A setting has an invalid value.
    #[error("{}setting `{key}` is {given}, but must be {allowed}", location_prefix(.at.as_ref()))]
    BadValue {
        /// Where the value came from; `None` when it was set in code.
        at: Option<Source>,
        /// The setting's key, dotted if it is in a table.
        key: String,
        /// A description of the given value.
        given: String,
        /// A description of the allowed values.
        allowed: String,
    },
    /// Other machines could reach the node, but it has no cluster key.
    #[error(
        "there is no cluster key, so any process that reaches this node at {ip} could read and \
         delete all data. {}",
        interface.key_advice()
    )]
    #[non_exhaustive]
    NoKey {
        /// The address in `listen` or `advertise` that is not a loopback address.
        ip: IpAddr,
        #[doc(hidden)]
        interface: Interface,
    },
    /// The environment has settings, but the program neither reads it nor says that it ignores it.
    #[error(
        "this program does not read the environment, so it would ignore {}. {}",
        variables.join(", "),
        interface.environment_advice()
    )]
    #[non_exhaustive]
    UnreadVariables {
        /// The names of the variables.
        variables: Vec<String>,
        #[doc(hidden)]
        interface: Interface,
    },
    /// [`NodeBuilder::config`](crate::NodeBuilder::config) has replaced earlier settings.
    #[error(
        "`NodeBuilder::config` would discard these earlier settings: {}. Call it before the \
         builder's other methods",
        keys.join(", ")
    )]
    #[non_exhaustive]
    Discarded {
        /// The keys of the settings.
        keys: Vec<String>,
    },
}

/// The interface through which a node is started, in whose words an error gives advice.
#[doc(hidden)] // for the CLI and the npm package
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interface {
    Rust,
    Cli,
    NodeJs,
}

impl Interface {
    fn key_advice(self) -> &'static str {
        match self {
            Self::Rust => {
                "Generate one with `headcount keygen` or `openssl rand -base64 32`, and give it to \
                 every node: with `NodeBuilder::keys`, or in HEADCOUNT_KEYS if the program reads the \
                 environment. To run without a key on a trusted network, call \
                 `NodeBuilder::require_key(false)` or set HEADCOUNT_REQUIRE_KEY=false"
            }
            Self::Cli => {
                "Generate one with `headcount keygen`, and give it to every node: in HEADCOUNT_KEYS, \
                 or in a file that `keys_file` names. To run without a key on a trusted network, \
                 pass --require-key=false or set `require_key = false`"
            }
            Self::NodeJs => {
                "Generate one with `npx headcount keygen`, and give it to every node: as \
                 `keys: [key]`, or in HEADCOUNT_KEYS with `fromEnv: true`. To run without a key on \
                 a trusted network, pass `requireKey: false`"
            }
        }
    }

    fn environment_advice(self) -> &'static str {
        match self {
            // The CLI always reads the environment.
            Self::Rust | Self::Cli => {
                "To use the variables, start the node with `AnyNode::from_env`, or with settings \
                 from `Layers::environment`. To ignore them, call `NodeBuilder::ignore_environment`"
            }
            Self::NodeJs => {
                "Pass `fromEnv: true` to use the variables, or `fromEnv: false` to ignore them"
            }
        }
    }
}

impl ConfigError {
    pub(super) fn bad_value(
        key: &str,
        given: impl Into<String>,
        allowed: impl Into<String>,
    ) -> Self {
        Self::BadValue {
            at: None,
            key: key.to_owned(),
            given: hide_passwords(&given.into()),
            allowed: allowed.into(),
        }
    }

    pub(super) fn bad_name(name: &str) -> Self {
        let shown: String = name.chars().take(MAX_NODE_ID_BYTES + 1).collect();
        let allowed = format!(
            "a node name: 1 to {MAX_NODE_ID_BYTES} bytes (this has {}), only letters, digits, \
             '.', '_', ':' and '-'",
            name.len()
        );
        Self::bad_value("name", format!("{shown:?}"), allowed)
    }

    /// The setting a [`ConfigError::BadValue`] is about.
    pub(super) fn key(&self) -> Option<&str> {
        match self {
            Self::BadValue { key, .. } => Some(key),
            Self::Unreadable { .. }
            | Self::NotToml { .. }
            | Self::UnknownKey { .. }
            | Self::UnknownVariable { .. }
            | Self::NoKey { .. }
            | Self::UnreadVariables { .. }
            | Self::Discarded { .. } => None,
        }
    }

    /// Attaches the source of the value to the error.
    pub(super) fn at_source(mut self, source: Option<&Source>) -> Self {
        if let Self::BadValue { at, .. } = &mut self {
            *at = source.cloned();
        }
        self
    }
}

impl From<headcount_cluster::ConfigError> for ConfigError {
    /// The cluster layer's fields have the same names as the settings, apart from those mapped
    /// here.
    fn from(error: headcount_cluster::ConfigError) -> Self {
        let key = match error.field {
            "node" => "name",
            "phi_threshold" | "max_heartbeat_interval" => "detection_time",
            other => other,
        };
        Self::bad_value(key, error.given, error.allowed)
    }
}

/// The location prefix of an error message.
fn location_prefix(at: Option<&Source>) -> String {
    at.map_or_default(|source| format!("{source}: "))
}

/// A suggestion for an unknown name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Advice {
    /// The closest valid name.
    Nearest(String),
    /// All valid names, because none is close.
    OneOf(Vec<String>),
}

impl Advice {
    /// Suggests the closest of `names` if it is within a plausible edit distance, and otherwise all
    /// of them.
    pub(super) fn for_name(given: &str, names: impl IntoIterator<Item = String>) -> Self {
        let names: Vec<String> = names.into_iter().collect();
        let distance = |name: &String| strsim::damerau_levenshtein(given, name);
        // The name of a section is easy to get right, and must not make its settings look alike.
        let tolerance = |name: &str| name.rsplit('.').next().unwrap_or(name).len().max(3) / 3;
        match names.iter().min_by_key(|name| distance(name)) {
            Some(name) if distance(name) <= tolerance(name) => Self::Nearest(name.clone()),
            _ => Self::OneOf(names),
        }
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nearest(name) => write!(f, "; did you mean `{name}`?"),
            Self::OneOf(names) => write!(f, "; expected one of {}", names.join(", ")),
        }
    }
}

/// Where a setting's value came from.
//
// Sources are tracked while the layers are read and are not stored in the finished configuration.
// Otherwise a value set later in code would be reported with the source of the value that it
// replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// A line of a file.
    File {
        /// The file's path, as given.
        path: PathBuf,
        /// The line, counted from 1.
        line: usize,
    },
    /// An environment variable.
    Variable(String),
    /// A command-line flag, with its dashes.
    Flag(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line } => write!(f, "{}, line {line}", path.display()),
            Self::Variable(name) | Self::Flag(name) => f.write_str(name),
        }
    }
}

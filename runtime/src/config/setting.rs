//! The settings table: each setting's key, value type, field in [`Config`] and range.
//!
//! Configuration files use the keys as written here. A dot separates the name of a TOML table from
//! a key inside it. A key's environment variable is `HEADCOUNT_` followed by the key in upper case,
//! with `_` for the dot. Ranges that the cluster layer validates are not repeated.
//! `ARCHITECTURE.md` lists the other places that a new setting needs.

use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use headcount_cluster::primitives::limits::MAX_INCARNATIONS;
use headcount_cluster::{ClusterKey, KeyMode};
use headcount_presence::HomeRequires;
use headcount_presence::types::limits::{
    MAX_CONFIGURABLE_COMMAND_BYTES, MAX_CONFIGURABLE_MESSAGE_BYTES, MAX_CONFIGURABLE_VALUE_BYTES,
};

use super::error::ConfigError;
use super::passwords::{hide_passwords, redact_url};
use super::redis::{DESCRIBED, is_redis_url};
use super::{Config, RespMode};

/// The prefix of every environment variable.
pub(super) const VARIABLE_PREFIX: &str = "HEADCOUNT_";

/// Opening quotation marks. Docker's `--env-file` and Windows' `set` keep them in a value.
const QUOTES: [char; 5] = ['"', '\'', '`', '\u{2018}', '\u{201c}'];

/// The allowed values of `backend`, for error messages.
const BACKENDS: &str = "\"cluster\", a Redis URL such as \"redis://127.0.0.1:6379/0\" (rediss:// \
                        for TLS, unix:///path for a Unix socket), or \"redis\" for the server \
                        configured in `[redis]`";

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;
const GIB: usize = 1024 * MIB;

pub(super) const SETTINGS: &[Setting] = &[
    Setting {
        key: "name",
        field: Field::OptionalText(|c| &mut c.name),
    },
    Setting {
        key: "cluster",
        field: Field::Text(|c| &mut c.cluster),
    },
    Setting {
        key: "listen",
        field: Field::Text(|c| &mut c.listen),
    },
    Setting {
        key: "advertise",
        field: Field::OptionalText(|c| &mut c.advertise),
    },
    Setting {
        key: "http",
        field: Field::OptionalText(|c| &mut c.http),
    },
    Setting {
        key: "http_token",
        field: Field::Secret(|c| &mut c.http_token),
    },
    Setting {
        key: "keys",
        field: Field::Keys(|c| &mut c.keys),
    },
    Setting {
        key: "keys_file",
        field: Field::OptionalText(|c| &mut c.keys_file),
    },
    Setting {
        key: "key_mode",
        field: Field::KeyMode(|c| &mut c.key_mode),
    },
    Setting {
        key: "require_key",
        field: Field::Bool(|c| &mut c.require_key),
    },
    Setting {
        key: "seeds",
        field: Field::Texts(|c| &mut c.seeds),
    },
    Setting {
        key: "join_timeout",
        field: Field::Duration(|c| &mut c.join_timeout, None),
    },
    Setting {
        key: "require_join",
        field: Field::Bool(|c| &mut c.require_join),
    },
    Setting {
        key: "cluster_size",
        field: Field::Count(|c| &mut c.cluster_size, (0, MAX_INCARNATIONS)),
    },
    Setting {
        key: "zone",
        field: Field::OptionalText(|c| &mut c.zone),
    },
    Setting {
        key: "data_dir",
        field: Field::Path(|c| &mut c.data_dir),
    },
    Setting {
        key: "save_on_leave",
        field: Field::Bool(|c| &mut c.save_on_leave),
    },
    Setting {
        key: "gossip_interval",
        field: Field::Duration(|c| &mut c.gossip_interval, None),
    },
    Setting {
        key: "detection_time",
        field: Field::Duration(|c| &mut c.detection_time, None),
    },
    Setting {
        key: "grace",
        field: Field::Duration(|c| &mut c.grace, None),
    },
    Setting {
        key: "client_grace",
        field: Field::Duration(|c| &mut c.client_grace, Some((0, 600_000))),
    },
    Setting {
        key: "home_requires",
        field: Field::HomeRequires(|c| &mut c.home_requires),
    },
    Setting {
        key: "voters",
        field: Field::Texts(|c| &mut c.voters),
    },
    Setting {
        key: "resp.mode",
        field: Field::RespMode(|c| &mut c.resp.mode),
    },
    Setting {
        key: "resp.listen",
        field: Field::OptionalText(|c| &mut c.resp.listen),
    },
    Setting {
        key: "resp.unix_socket",
        field: Field::Path(|c| &mut c.resp.unix_socket),
    },
    Setting {
        key: "resp.password",
        field: Field::Secret(|c| &mut c.resp.password),
    },
    Setting {
        key: "resp.users",
        field: Field::Secrets(|c| &mut c.resp.users),
    },
    Setting {
        key: "resp.acl_file",
        field: Field::Path(|c| &mut c.resp.acl_file),
    },
    Setting {
        key: "resp.advertise",
        field: Field::OptionalText(|c| &mut c.resp.advertise),
    },
    Setting {
        key: "resp.tls_certificate",
        field: Field::Path(|c| &mut c.resp.tls_certificate),
    },
    Setting {
        key: "resp.tls_key",
        field: Field::Path(|c| &mut c.resp.tls_key),
    },
    Setting {
        key: "resp.max_connections",
        field: Field::Count(|c| &mut c.resp.max_connections, (1, 1_000_000)),
    },
    Setting {
        key: "resp.max_unread_bytes",
        field: Field::Bytes(|c| &mut c.resp.max_unread_bytes, (64 * KIB, 256 * MIB)),
    },
    Setting {
        key: "resp.idle_timeout",
        field: Field::Duration(|c| &mut c.resp.idle_timeout, Some((0, 30 * 86_400_000))),
    },
    Setting {
        key: "resp.script_timeout",
        field: Field::Duration(|c| &mut c.resp.script_timeout, Some((1, 10_000))),
    },
    Setting {
        key: "resp.liveness_timeout",
        field: Field::Duration(|c| &mut c.resp.liveness_timeout, Some((100, 86_400_000))),
    },
    Setting {
        key: "resp.max_owned_entries",
        field: Field::Count(|c| &mut c.resp.max_owned_entries, (0, 1_000_000)),
    },
    Setting {
        key: "resp.max_presence_subscriptions",
        field: Field::Count(|c| &mut c.resp.max_presence_subscriptions, (0, 1_000_000)),
    },
    Setting {
        key: "backend",
        field: Field::Backend(|c| &mut c.redis.url),
    },
    Setting {
        key: "redis.host",
        field: Field::OptionalText(|c| &mut c.redis.host),
    },
    Setting {
        key: "redis.port",
        field: Field::U16(|c| &mut c.redis.port),
    },
    Setting {
        key: "redis.unix_socket",
        field: Field::OptionalText(|c| &mut c.redis.unix_socket),
    },
    Setting {
        key: "redis.database",
        field: Field::U16(|c| &mut c.redis.database),
    },
    Setting {
        key: "redis.user",
        field: Field::OptionalText(|c| &mut c.redis.user),
    },
    Setting {
        key: "redis.password",
        field: Field::Secret(|c| &mut c.redis.password),
    },
    Setting {
        key: "redis.tls",
        field: Field::Bool(|c| &mut c.redis.tls),
    },
    Setting {
        key: "redis.key_prefix",
        field: Field::Text(|c| &mut c.redis.key_prefix),
    },
    Setting {
        key: "redis.lease",
        field: Field::Duration(|c| &mut c.redis.lease, Some((300, 3_600_000))),
    },
    Setting {
        key: "redis.wait_for_redis",
        field: Field::Duration(|c| &mut c.redis.wait_for_redis, Some((0, 7 * 86_400_000))),
    },
    Setting {
        key: "redis.connect_timeout",
        field: Field::Duration(|c| &mut c.redis.connect_timeout, Some((10, 600_000))),
    },
    Setting {
        key: "redis.command_timeout",
        field: Field::Duration(|c| &mut c.redis.command_timeout, Some((10, 600_000))),
    },
    Setting {
        key: "redis.root_certificates",
        field: Field::OptionalText(|c| &mut c.redis.root_certificates),
    },
    Setting {
        key: "redis.tls_server_name",
        field: Field::OptionalText(|c| &mut c.redis.tls_server_name),
    },
    Setting {
        key: "redis.client_certificate",
        field: Field::OptionalText(|c| &mut c.redis.client_certificate),
    },
    Setting {
        key: "redis.client_key",
        field: Field::OptionalText(|c| &mut c.redis.client_key),
    },
    Setting {
        key: "redis.sentinels",
        field: Field::Secrets(|c| &mut c.redis.sentinels),
    },
    Setting {
        key: "redis.primary_name",
        field: Field::Text(|c| &mut c.redis.primary_name),
    },
    Setting {
        key: "limits.max_key_bytes",
        field: Field::Bytes(|c| &mut c.limits.max_key_bytes, (1, 64 * KIB)),
    },
    Setting {
        key: "limits.max_value_bytes",
        field: Field::Bytes(
            |c| &mut c.limits.max_value_bytes,
            (1, MAX_CONFIGURABLE_VALUE_BYTES),
        ),
    },
    Setting {
        key: "limits.max_arguments",
        field: Field::Count(|c| &mut c.limits.max_arguments, (1, 1_000_000)),
    },
    Setting {
        key: "limits.max_command_bytes",
        field: Field::Bytes(
            |c| &mut c.limits.max_command_bytes,
            (1, MAX_CONFIGURABLE_COMMAND_BYTES),
        ),
    },
    Setting {
        key: "limits.max_topic_bytes",
        field: Field::Bytes(|c| &mut c.limits.max_topic_bytes, (1, 64 * KIB)),
    },
    Setting {
        key: "limits.max_message_bytes",
        field: Field::Bytes(
            |c| &mut c.limits.max_message_bytes,
            (1, MAX_CONFIGURABLE_MESSAGE_BYTES),
        ),
    },
    Setting {
        key: "limits.max_subscriptions",
        field: Field::Count(|c| &mut c.limits.max_subscriptions, (0, 100_000_000)),
    },
    Setting {
        key: "limits.subscriber_queue",
        field: Field::Count(|c| &mut c.limits.subscriber_queue, (1, 1_000_000)),
    },
    Setting {
        key: "limits.max_subscriber_memory_bytes",
        field: Field::Bytes(
            |c| &mut c.limits.max_subscriber_memory_bytes,
            (MIB, 1024 * GIB),
        ),
    },
    Setting {
        key: "limits.max_watches",
        field: Field::Count(|c| &mut c.limits.max_watches, (0, 10_000_000)),
    },
    Setting {
        key: "limits.watcher_queue",
        field: Field::Count(|c| &mut c.limits.watcher_queue, (1, 1_000_000)),
    },
    Setting {
        key: "limits.peer_queue_bytes",
        field: Field::Bytes(|c| &mut c.limits.peer_queue_bytes, (KIB, GIB)),
    },
    Setting {
        key: "limits.max_client_memory_bytes",
        field: Field::Bytes(|c| &mut c.limits.max_client_memory_bytes, (MIB, 1024 * GIB)),
    },
    Setting {
        key: "limits.oplog_bytes",
        field: Field::Bytes(|c| &mut c.limits.oplog_bytes, (KIB, 64 * GIB)),
    },
    Setting {
        key: "limits.max_memory_bytes",
        field: Field::Bytes(|c| &mut c.limits.max_memory_bytes, (MIB, 1024 * GIB)),
    },
    Setting {
        key: "limits.snapshot_bytes",
        field: Field::Bytes(|c| &mut c.limits.snapshot_bytes, (MIB, 1024 * GIB)),
    },
    Setting {
        key: "limits.max_atomic_calls",
        field: Field::Count(|c| &mut c.limits.max_atomic_calls, (1, 10_000_000)),
    },
    Setting {
        key: "limits.max_blocked_pops",
        field: Field::Count(|c| &mut c.limits.max_blocked_pops, (0, 10_000_000)),
    },
    Setting {
        key: "limits.max_open_requests",
        field: Field::Count(|c| &mut c.limits.max_open_requests, (1, 10_000_000)),
    },
    Setting {
        key: "limits.max_handled_requests",
        field: Field::Count(|c| &mut c.limits.max_handled_requests, (1, 10_000_000)),
    },
    Setting {
        key: "limits.home_wait",
        field: Field::Duration(|c| &mut c.limits.home_wait, Some((1, 600_000))),
    },
    Setting {
        key: "limits.max_clock_skew",
        field: Field::Duration(|c| &mut c.limits.max_clock_skew, Some((0, 86_400_000))),
    },
    Setting {
        key: "limits.subscribe_wait",
        field: Field::Duration(|c| &mut c.limits.subscribe_wait, Some((0, 600_000))),
    },
];

/// One setting.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) key: &'static str,
    field: Field,
}

/// The field that stores a value, its type and, if this table bounds it, its minimum and maximum
/// (durations in ms).
#[derive(Debug)]
enum Field {
    Text(fn(&mut Config) -> &mut String),
    OptionalText(fn(&mut Config) -> &mut Option<String>),
    Path(fn(&mut Config) -> &mut Option<PathBuf>),
    /// Cluster keys, which errors never show.
    Keys(fn(&mut Config) -> &mut Vec<ClusterKey>),
    KeyMode(fn(&mut Config) -> &mut KeyMode),
    /// A string that errors never show.
    Secret(fn(&mut Config) -> &mut Option<String>),
    Secrets(fn(&mut Config) -> &mut Vec<String>),
    Texts(fn(&mut Config) -> &mut Vec<String>),
    Bool(fn(&mut Config) -> &mut bool),
    Duration(fn(&mut Config) -> &mut Duration, Option<(u64, u64)>),
    HomeRequires(fn(&mut Config) -> &mut HomeRequires),
    RespMode(fn(&mut Config) -> &mut RespMode),
    Backend(fn(&mut Config) -> &mut Option<String>),
    U16(fn(&mut Config) -> &mut Option<u16>),
    Count(fn(&mut Config) -> &mut usize, (usize, usize)),
    Bytes(fn(&mut Config) -> &mut usize, (usize, usize)),
}

/// A value as it was written.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    /// Untyped text from a variable or a flag.
    Untyped(String),
    /// A TOML string.
    Text(String),
    /// A TOML integer.
    Integer(i64),
    /// A TOML boolean.
    Boolean(bool),
    /// A TOML array of strings.
    Texts(Vec<String>),
    /// Any other value, described for error messages.
    Other(String),
}

impl Value {
    /// Formats the value for an error message.
    fn describe(&self) -> String {
        match self {
            Self::Untyped(text) | Self::Text(text) if text.parse::<ClusterKey>().is_ok() => {
                "a key, which is not shown".to_owned()
            }
            Self::Untyped(text) | Self::Text(text) => {
                let short: String = hide_passwords(text).chars().take(128).collect();
                format!("{short:?}")
            }
            Self::Integer(number) => number.to_string(),
            Self::Boolean(yes) => yes.to_string(),
            Self::Texts(texts) => format!("{texts:?}"),
            Self::Other(what) => what.clone(),
        }
    }
}

impl Setting {
    /// Finds the setting whose key satisfies `is_key`.
    pub(super) fn find(is_key: impl Fn(&str) -> bool) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| is_key(setting.key))
    }

    /// The variable that sets it.
    pub(super) fn variable(&self) -> String {
        variable_for(self.key)
    }

    /// Stores `value` in the setting's field.
    ///
    /// # Errors
    /// [`ConfigError::BadValue`], without a source, if the value has the wrong type. The
    /// configuration is unchanged.
    pub(super) fn set(&self, config: &mut Config, value: &Value) -> Result<(), ConfigError> {
        let invalid = |allowed: &str| ConfigError::bad_value(self.key, value.describe(), allowed);
        match self.field {
            Field::Text(field) => {
                *field(config) = parse_text(value).ok_or_else(|| invalid("a string"))?;
            }
            Field::OptionalText(field) => {
                *field(config) = Some(parse_text(value).ok_or_else(|| invalid("a string"))?);
            }
            Field::Path(field) => {
                *field(config) = Some(parse_path(value).map_err(invalid)?);
            }
            Field::Keys(field) => {
                let redacted = |why: &str| {
                    ConfigError::bad_value(
                        self.key,
                        why,
                        "a list of keys as generated by `headcount keygen`, each 32 bytes in \
                         base64",
                    )
                };
                let texts = parse_list(value).ok_or_else(|| redacted("of the wrong type"))?;
                if texts.is_empty() {
                    return Err(redacted("empty"));
                }
                let keys: Result<Vec<ClusterKey>, _> =
                    texts.iter().map(|text| text.parse()).collect();
                *field(config) = keys.map_err(|_| redacted("malformed"))?;
            }
            Field::KeyMode(field) => {
                let mode = parse_text(value).and_then(|text| text.parse().ok());
                *field(config) =
                    mode.ok_or_else(|| invalid("\"accept\", \"send\" or \"require\""))?;
            }
            Field::Secret(field) => {
                let redacted =
                    || ConfigError::bad_value(self.key, "not a string", "a string in quotes");
                *field(config) = Some(parse_text(value).ok_or_else(redacted)?);
            }
            Field::Secrets(field) => {
                let redacted = || {
                    ConfigError::bad_value(
                        self.key,
                        "of the wrong type",
                        "a list of strings in quotes",
                    )
                };
                *field(config) = parse_list(value).ok_or_else(redacted)?;
            }
            Field::Texts(field) => {
                *field(config) = parse_list(value)
                    .ok_or_else(|| invalid("a list of strings, such as [\"a\", \"b\"]"))?;
            }
            Field::HomeRequires(field) => {
                let requires = parse_text(value).and_then(|text| text.parse().ok());
                *field(config) = requires.ok_or_else(|| invalid("\"any\" or \"majority\""))?;
            }
            Field::RespMode(field) => {
                let mode = parse_text(value).and_then(|text| RespMode::parse(&text));
                *field(config) = mode.ok_or_else(|| invalid("\"local\" or \"primary\""))?;
                config.resp.mark_mode_as_chosen();
            }
            Field::Backend(field) => {
                let given = parse_text(value).ok_or_else(|| invalid(BACKENDS))?;
                *field(config) = match given.trim() {
                    "cluster" => None,
                    "redis" => Some(DESCRIBED.to_owned()),
                    url if is_redis_url(url) => Some(url.to_owned()),
                    quoted if quoted.starts_with(QUOTES) => {
                        let given = "a value that includes quotation marks";
                        let allowed = format!("written without them, as {BACKENDS}");
                        return Err(ConfigError::bad_value(self.key, given, allowed));
                    }
                    other => {
                        return Err(ConfigError::bad_value(
                            self.key,
                            format!("{:?}", redact_url(other)),
                            BACKENDS,
                        ));
                    }
                };
            }
            Field::Bool(field) => {
                *field(config) = parse_bool(value).ok_or_else(|| invalid("true or false"))?;
            }
            Field::Duration(field, _) => {
                *field(config) = parse_duration(value).ok_or_else(|| {
                    invalid("a duration with a unit, such as \"10s\", \"200ms\" or \"10m\"")
                })?;
            }
            Field::U16(field) => {
                let number = parse_count(value).and_then(|number| u16::try_from(number).ok());
                *field(config) =
                    Some(number.ok_or_else(|| invalid("a whole number from 0 to 65535"))?);
            }
            Field::Count(field, _) => {
                *field(config) = parse_count(value).ok_or_else(|| invalid("a whole number"))?;
            }
            Field::Bytes(field, _) => {
                *field(config) = parse_bytes(value).ok_or_else(|| {
                    invalid("a number of bytes, such as 65536 or \"64KiB\" or \"1MiB\"")
                })?;
            }
        }
        Ok(())
    }

    fn check_range(&self, config: &mut Config) -> Result<(), ConfigError> {
        match self.field {
            Field::Duration(field, Some((min, max))) => {
                let given = *field(config);
                let (min, max) = (Duration::from_millis(min), Duration::from_millis(max));
                let fits = (min..=max).contains(&given);
                self.ensure(fits, format!("{given:?}"), format!("{min:?} to {max:?}"))
            }
            Field::Count(field, (min, max)) => {
                let given = *field(config);
                self.ensure(
                    (min..=max).contains(&given),
                    given.to_string(),
                    format!("{min} to {max}"),
                )
            }
            Field::Bytes(field, (min, max)) => {
                let given = *field(config);
                self.ensure(
                    (min..=max).contains(&given),
                    given.to_string(),
                    format!("{min} to {max} bytes"),
                )
            }
            Field::Duration(_, None)
            | Field::Text(_)
            | Field::OptionalText(_)
            | Field::Path(_)
            | Field::Keys(_)
            | Field::KeyMode(_)
            | Field::Secret(_)
            | Field::Secrets(_)
            | Field::U16(_)
            | Field::Texts(_)
            | Field::HomeRequires(_)
            | Field::RespMode(_)
            | Field::Backend(_)
            | Field::Bool(_) => Ok(()),
        }
    }

    fn differs(&self, a: &mut Config, b: &mut Config) -> bool {
        match self.field {
            Field::Text(field) => field(a) != field(b),
            Field::OptionalText(field) | Field::Secret(field) | Field::Backend(field) => {
                field(a) != field(b)
            }
            Field::Path(field) => field(a) != field(b),
            Field::Keys(field) => field(a) != field(b),
            Field::KeyMode(field) => field(a) != field(b),
            Field::Secrets(field) | Field::Texts(field) => field(a) != field(b),
            Field::Bool(field) => field(a) != field(b),
            Field::Duration(field, _) => field(a) != field(b),
            Field::HomeRequires(field) => field(a) != field(b),
            Field::RespMode(field) => field(a) != field(b),
            Field::U16(field) => field(a) != field(b),
            Field::Count(field, _) | Field::Bytes(field, _) => field(a) != field(b),
        }
    }

    fn ensure(&self, fits: bool, given: String, allowed: String) -> Result<(), ConfigError> {
        if fits {
            Ok(())
        } else {
            Err(ConfigError::bad_value(self.key, given, allowed))
        }
    }
}

/// The keys of the settings that `earlier` has changed from their defaults, and that have another
/// value in `later`.
pub(crate) fn discarded_settings(earlier: &Config, later: &Config) -> Vec<&'static str> {
    let (mut earlier, mut later) = (earlier.clone(), later.clone());
    let mut defaults = Config::default();
    SETTINGS
        .iter()
        .filter(|it| {
            it.differs(&mut earlier, &mut defaults) && it.differs(&mut earlier, &mut later)
        })
        .map(|setting| setting.key)
        .collect()
}

/// The environment variable that corresponds to a key.
pub(super) fn variable_for(key: &str) -> String {
    format!(
        "{VARIABLE_PREFIX}{}",
        key.replace('.', "_").to_ascii_uppercase()
    )
}

/// Checks the settings whose range is in the table.
pub(super) fn check_ranges(config: &Config) -> Result<(), ConfigError> {
    let mut config = config.clone();
    SETTINGS
        .iter()
        .try_for_each(|setting| setting.check_range(&mut config))
}

/// The error says what is allowed.
fn parse_path(value: &Value) -> Result<PathBuf, &'static str> {
    let text = parse_text(value).ok_or("a path")?;
    if cfg!(windows) && text.contains(|it| it < ' ') {
        return Err(
            "a path without control characters (between double quotes, a backslash begins an \
             escape sequence; put a Windows path in single quotes, as in 'C:\\games\\data')",
        );
    }
    Ok(text.into())
}

fn parse_text(value: &Value) -> Option<String> {
    match value {
        Value::Untyped(text) | Value::Text(text) => Some(text.clone()),
        Value::Integer(_) | Value::Boolean(_) | Value::Texts(_) | Value::Other(_) => None,
    }
}

/// Reads a list, or splits a single string at commas.
fn parse_list(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Texts(texts) => Some(texts.clone()),
        Value::Untyped(text) => Some(
            text.split(',')
                .map(str::trim)
                .filter(|part| !part.is_empty())
                .map(str::to_owned)
                .collect(),
        ),
        Value::Text(_) | Value::Integer(_) | Value::Boolean(_) | Value::Other(_) => None,
    }
}

fn parse_bool(value: &Value) -> Option<bool> {
    match value {
        Value::Boolean(yes) => Some(*yes),
        Value::Untyped(text) => match text.as_str() {
            "true" | "1" => Some(true),
            "false" | "0" => Some(false),
            _ => None,
        },
        Value::Text(_) | Value::Integer(_) | Value::Texts(_) | Value::Other(_) => None,
    }
}

fn parse_duration(value: &Value) -> Option<Duration> {
    parse_text(value).and_then(|text| humantime::parse_duration(&text).ok())
}

fn parse_count(value: &Value) -> Option<usize> {
    match value {
        Value::Integer(number) => usize::try_from(*number).ok(),
        Value::Untyped(text) => text.parse().ok(),
        Value::Text(_) | Value::Boolean(_) | Value::Texts(_) | Value::Other(_) => None,
    }
}

/// Reads a byte count: a number, or a string with a unit such as `KiB`.
fn parse_bytes(value: &Value) -> Option<usize> {
    let (Value::Untyped(text) | Value::Text(text)) = value else {
        return parse_count(value);
    };
    let size: ByteSize = text.replace(char::is_whitespace, " ").parse().ok()?;
    usize::try_from(size.as_u64()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Interface, Layers};

    fn untyped(text: &str) -> Value {
        Value::Untyped(text.to_owned())
    }

    #[test]
    fn keys_and_variables_are_unique() {
        let mut variables: Vec<String> = SETTINGS.iter().map(Setting::variable).collect();
        variables.sort();
        variables.dedup();
        assert_eq!(variables.len(), SETTINGS.len());
    }

    /// A value other than the default: as a file has it, and as a variable or a flag has it.
    fn other_value(setting: &Setting) -> (String, String) {
        let quoted = |text: &str| (format!("{text:?}"), text.to_owned());
        let list = |text: &str| (format!("[{text:?}]"), text.to_owned());
        let bare = |text: String| (text.clone(), text);
        match setting.field {
            Field::Text(_) | Field::OptionalText(_) | Field::Path(_) | Field::Secret(_) => {
                quoted("other")
            }
            Field::Keys(_) => list("AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA="),
            Field::Texts(_) | Field::Secrets(_) => list("other"),
            Field::KeyMode(_) => quoted("accept"),
            Field::HomeRequires(_) => quoted("any"),
            Field::RespMode(_) => quoted("local"),
            Field::Backend(_) => quoted("redis://127.0.0.1:1"),
            Field::Duration(..) => quoted("777ms"),
            Field::Bool(field) => bare((!*field(&mut Config::default())).to_string()),
            Field::U16(_) | Field::Count(..) | Field::Bytes(..) => bare("7".to_owned()),
        }
    }

    #[test]
    fn every_setting_takes_effect_or_stops_the_start_in_every_way_to_give_it() {
        let defaults = Config::default();
        for setting in SETTINGS {
            let key = setting.key;
            let (toml, text) = other_value(setting);
            let variable = |text: &str| [(setting.variable().into(), text.into())];
            let flag = format!("--{}", key.replace(['.', '_'], "-"));
            let file = Layers::new().text("h.toml", &format!("{key} = {toml}"));
            let file = file.unwrap();
            let config = file.config().clone();
            assert_eq!(discarded_settings(&config, &defaults), [key]);
            for layers in [
                Layers::new().environment(variable(&text)),
                Layers::new().flag(&flag, Some(&text)),
                file.clone()
                    .unread_environment(variable(&text), Interface::Rust),
            ] {
                assert_eq!(*layers.unwrap().config(), config, "{key}");
            }

            let unread = Layers::new().unread_environment(variable(&text), Interface::Rust);
            let is_refused = matches!(unread, Err(ConfigError::UnreadVariables { .. }));
            assert!(is_refused, "{key} in a variable that is not read");
            assert!(file.environment(variable("")).is_err(), "{key} erased");
            let mut replaced = config.clone();
            replaced.replace(defaults.clone());
            let is_refused = matches!(
                replaced.check_nothing_is_discarded(),
                Err(ConfigError::Discarded { keys }) if keys == [key]
            );
            assert!(is_refused || replaced == config, "{key} before `config`");
        }
    }

    #[test]
    fn every_default_is_within_its_range() {
        assert_eq!(check_ranges(&Config::default()), Ok(()));
    }

    #[test]
    fn a_value_at_the_bound_is_accepted_and_one_past_it_is_refused() {
        let mut config = Config::default();
        config.limits.max_topic_bytes = 64 * KIB;
        assert_eq!(check_ranges(&config), Ok(()));
        config.limits.max_topic_bytes += 1;
        assert_eq!(
            check_ranges(&config).unwrap_err().to_string(),
            "setting `limits.max_topic_bytes` is 65537, but must be 1 to 65536 bytes"
        );
    }

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(
            parse_duration(&untyped("10s")),
            Some(Duration::from_secs(10))
        );
        assert_eq!(
            parse_duration(&untyped("200ms")),
            Some(Duration::from_millis(200))
        );
        assert_eq!(
            parse_duration(&untyped("1m 30s")),
            Some(Duration::from_secs(90))
        );
        for bad in ["", "10", "ten seconds", "-1s", "1 parsec"] {
            assert_eq!(parse_duration(&untyped(bad)), None, "{bad}");
        }
        assert_eq!(parse_duration(&Value::Integer(10)), None);
    }

    #[test]
    fn sizes_are_bytes_or_have_a_unit() {
        assert_eq!(parse_bytes(&Value::Integer(65_536)), Some(65_536));
        assert_eq!(parse_bytes(&untyped("64KiB")), Some(65_536));
        assert_eq!(parse_bytes(&Value::Text("2 MiB".into())), Some(2 << 20));
        assert_eq!(parse_bytes(&untyped("2\u{a0}MiB")), Some(2 << 20));
        assert_eq!(parse_bytes(&untyped("64kB")), Some(64_000));
        let huge = Layers::new().flag("--limits-max-memory-bytes", Some("99999999999GiB"));
        assert!(huge.and_then(Layers::finish).is_err());
        for bad in [
            untyped("64 pages"),
            untyped("-1"),
            untyped(""),
            Value::Integer(-1),
            Value::Boolean(true),
        ] {
            assert_eq!(parse_bytes(&bad), None, "{bad:?}");
        }
    }

    #[test]
    fn a_list_in_a_variable_is_separated_by_commas() {
        assert_eq!(
            parse_list(&untyped("a:1, b:2,")),
            Some(vec!["a:1".to_owned(), "b:2".to_owned()])
        );
        assert_eq!(parse_list(&untyped("")), Some(vec![]));
        assert_eq!(
            parse_list(&Value::Text("a:1".into())),
            None,
            "a file must use an array"
        );
    }
}

//! Errors of the Redis backend.
//!
//! Each error tells the caller what happened, whether the command may have been executed anyway,
//! and what to do. Where a node has an equivalent of a Redis error, the node's error is returned.

use std::error::Error as StdError;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::{Error, Type};
use redis::{ErrorKind, RedisError, ServerErrorKind};

/// The backend's name in errors.
pub(super) const BACKEND: &str = "redis";

/// The reason why a command failed.
#[derive(Debug, Clone)]
pub(super) enum RedisFault {
    /// There is no connection; the command was not sent.
    Unreachable { reason: String, waited: Duration },
    /// The connection failed while the command was in flight.
    Disconnected(String),
    /// The command timed out.
    TimedOut { waited: Duration },
    /// Redis returned an error, with this code and message.
    Rejected { code: String, detail: String },
    /// The reply was not understood.
    UnexpectedReply(String),
    /// Another process is using this node's name. Contains the error message.
    NameInUse(String),
}

impl RedisFault {
    pub(super) fn classify(error: &RedisError) -> Self {
        if error.kind() == ErrorKind::Parse || error.kind() == ErrorKind::UnexpectedReturnType {
            return Self::UnexpectedReply(error.to_string());
        }
        match error.code() {
            Some(code) => {
                let detail = error.detail().unwrap_or_default();
                let full_text = format!("{code} {detail}");
                let (code, detail) = parse_script_error(&full_text).unwrap_or((code, detail));
                Self::Rejected {
                    code: code.to_owned(),
                    detail: detail.to_owned(),
                }
            }
            None => Self::Disconnected(error.to_string()),
        }
    }

    /// The fault of a command whose error a script has caught.
    pub(super) fn from_message(message: &str) -> Self {
        let parts = parse_script_error(message).or_else(|| message.split_once(' '));
        let (code, detail) = parts.unwrap_or((message, ""));
        Self::Rejected {
            code: code.to_owned(),
            detail: detail.to_owned(),
        }
    }

    /// Whether Redis returned an error with this code.
    pub(super) fn has_code(&self, expected: &str) -> bool {
        matches!(self, Self::Rejected { code, .. } if code == expected)
    }

    /// Whether a key has another type. A script reports that inside its own error.
    pub(super) fn is_wrong_type(&self) -> bool {
        matches!(self, Self::Rejected { code, detail } if code == "WRONGTYPE" || detail.contains("WRONGTYPE"))
    }

    /// Whether the error came from a replica, with or without a link to its primary.
    pub(super) fn is_from_replica(&self) -> bool {
        self.has_code("READONLY") || self.has_code("MASTERDOWN")
    }

    /// Whether the ACL denies a channel. A refusal of a command names that instead.
    pub(super) fn is_channel_refusal(&self) -> bool {
        matches!(self, Self::Rejected { code, detail } if code == "NOPERM" && detail.contains("channel"))
    }

    /// Whether Redis has not replied, so that only a retry can tell whether it accepts the command.
    pub(super) fn is_unanswered(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Disconnected(_) | Self::TimedOut { .. } => true,
            Self::Rejected { .. } | Self::UnexpectedReply(_) | Self::NameInUse(_) => false,
        }
    }

    /// Whether the command was definitely not executed and may succeed later.
    pub(super) fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Rejected { code, .. } => {
                matches!(
                    &code[..],
                    "OOM"
                        | "MISCONF"
                        | "READONLY"
                        | "LOADING"
                        | "BUSY"
                        | "TRYAGAIN"
                        | "MASTERDOWN"
                        | "NOREPLICAS"
                )
            }
            Self::Disconnected(_)
            | Self::TimedOut { .. }
            | Self::UnexpectedReply(_)
            | Self::NameInUse(_) => false,
        }
    }

    /// Converts the fault to the public error. `description` names the server.
    pub(super) fn into_error(self, description: &str) -> Error {
        let is_outcome_unknown = matches!(
            self,
            Self::Disconnected(_) | Self::TimedOut { .. } | Self::UnexpectedReply(_)
        );
        let message = match self {
            Self::Unreachable { reason, waited } => format!(
                "there was no connection to {description} within {waited:?}, so the command was \
                 not sent: {reason}; this node keeps trying to connect; check that Redis is \
                 running and reachable from this machine"
            ),
            Self::Disconnected(reason) => format!(
                "the connection to {description} was lost ({reason}); Redis may or may not have \
                 executed the command; this node reconnects automatically; check the stored data \
                 before you retry a command that is not idempotent"
            ),
            Self::TimedOut { waited } => format!(
                "{description} did not reply within {waited:?} (command_timeout); it may have \
                 executed the command, or may still do so; look for slow commands (SLOWLOG GET), \
                 or raise the timeout"
            ),
            Self::Rejected { code, detail } => return server_error(&code, &detail, description),
            Self::UnexpectedReply(what) => {
                format!(
                    "{description} sent an unexpected reply: {what}; check that it is Redis 6.2 \
                     or later"
                )
            }
            Self::NameInUse(reason) => reason,
        };
        if is_outcome_unknown {
            Error::unknown_outcome(BACKEND, &message)
        } else {
            backend_error(message)
        }
    }
}

/// Extracts the error of a command inside a script. Redis before 7.0 puts it after the script
/// location: `ERR Error running script (call to f_..): @user_script:1: -OOM command not allowed
/// ..`, or `@user_script: 1: -OOM ..`.
fn parse_script_error(message: &str) -> Option<(&str, &str)> {
    let (_, message) = message.split_once("@user_script")?.1.split_once(" -")?;
    let (code, detail) = message.split_once(' ')?;
    let is_code = !code.is_empty() && code.bytes().all(|byte| byte.is_ascii_uppercase());
    is_code.then_some((code, detail))
}

/// Creates an error of this backend.
pub(super) fn backend_error(message: impl Into<String>) -> Error {
    Error::backend(BACKEND, message)
}

/// A failure to connect whose message already has the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Explained(String);

/// Creates a connection error to which no general advice is added.
pub(super) fn explained(message: impl Into<String>) -> RedisError {
    io::Error::other(Explained(message.into())).into()
}

pub(super) fn is_explained(error: &RedisError) -> bool {
    io_cause::<Explained>(error).is_some()
}

/// The error inside an I/O error, if it has this type.
pub(super) fn io_cause<T: StdError + 'static>(error: &RedisError) -> Option<&T> {
    let source: &Arc<dyn StdError + Send + Sync> = error.source()?.downcast_ref()?;
    source
        .downcast_ref::<io::Error>()?
        .get_ref()?
        .downcast_ref()
}

const REDIS_CLUSTER_ADVICE: &str = "it is a node of a Redis Cluster, which headcount does not \
                                    support; use the address of a primary with cluster mode \
                                    disabled, or Sentinel, or run headcount's own cluster";

fn server_error(code: &str, detail: &str, description: &str) -> Error {
    let mentions = |what: &str| detail.contains(what);
    let advice = match code {
        _ if mentions("hash value is not an integer") => return Error::HashValueNotAnInteger,
        _ if mentions("value is not an integer or out of range") => return Error::NotAnInteger,
        _ if mentions("DB index is out of range") => {
            "it has fewer databases; see its `databases` setting, and check that it is not a node of \
             a Redis Cluster, which headcount does not support"
        }
        _ if mentions("increment or decrement would overflow") => return Error::Overflow,
        _ if mentions("SELECT is not allowed in cluster mode") => REDIS_CLUSTER_ADVICE,
        "MOVED" | "ASK" | "CLUSTERDOWN" | "CROSSSLOT" => REDIS_CLUSTER_ADVICE,
        "OLDRELEASE" => {
            return backend_error(format!(
                "a node of headcount 0.1 has a lease in {description} ({detail}), and this release \
                 cannot run beside it; stop all such nodes, and start this one when that lease has ended"
            ));
        }
        "SENTINEL" => {
            "list it in `sentinels`, and set `primary_name`; for an import or export, use the \
             address of the primary"
        }
        "NOAUTH" | "WRONGPASS" => "check the user and password, and the user's ACL permissions",
        "NOPERM" => {
            "check the user and password, and the user's ACL permissions, whose keys and channels \
             must match `key_prefix`"
        }
        "READONLY" | "MASTERDOWN" => {
            "it is a replica; use the address of the primary. After a failover this node keeps \
             reconnecting until the address points to a primary"
        }
        "OOM" => "it has reached its maxmemory; deletions and reads still work",
        "MISCONF" => "it cannot save to its disk and rejects writes until it can; see its log",
        "LOADING" | "BUSY" | "TRYAGAIN" => "it is temporarily unavailable; try again later",
        _ => "the command was not executed",
    };
    backend_error(format!(
        "{description} returned an error: {code} {detail}; {advice}"
    ))
}

/// Whether a connection error is permanent, so that retrying is useless until the configuration
/// changes.
pub(super) fn is_permanent(error: &RedisError) -> bool {
    let has_no_database = error
        .detail()
        .is_some_and(|it| it.contains("DB index is out of range") || it.contains("cluster mode"));
    let is_refused = match error.kind() {
        ErrorKind::AuthenticationFailed
        | ErrorKind::InvalidClientConfig
        | ErrorKind::RESP3NotSupported => true,
        ErrorKind::Server(kind) => matches!(kind, ServerErrorKind::NoPerm),
        _ => matches!(error.code(), Some("NOAUTH" | "WRONGPASS")),
    };
    has_no_database || is_refused
}

/// Builds the wrong-type error from the result of `TYPE`.
pub(super) fn wrong_type(key: &[u8], found: &str, needed: Type) -> Error {
    let key = Bytes::copy_from_slice(key);
    let found = match found {
        "string" => Type::String,
        "set" => Type::Set,
        "hash" => Type::Hash,
        "list" => Type::List,
        "none" => {
            return Error::ForeignType {
                key,
                found: "value that has since been deleted".into(),
                needed,
            };
        }
        other => {
            return Error::ForeignType {
                key,
                found: other.to_owned(),
                needed,
            };
        }
    };
    Error::WrongType { key, found, needed }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_inner_error_code_is_extracted_from_a_script_error() {
        let full = "ERR Error running script (call to \
                    f_4a2267357833227dd98abdedb8cf24b15a986445): @user_script:1: @user_script: 1: \
                    -OOM command not allowed when used memory > 'maxmemory'.";
        assert_eq!(
            parse_script_error(full),
            Some(("OOM", "command not allowed when used memory > 'maxmemory'."))
        );
        assert_eq!(
            parse_script_error("@user_script: 149: -OOM command"),
            Some(("OOM", "command"))
        );
        let broken = "ERR Error running script (call to f_4a22): @user_script:1: attempt to index \
                      global 'x' - (a nil value)";
        assert_eq!(parse_script_error(broken), None);
        assert_eq!(
            parse_script_error("ERR unknown command `EVAL` -OOM x"),
            None
        );
    }
}
